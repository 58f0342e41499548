//tier:long

package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// hasResolved reports whether the relay has logged a problem with that code as resolved. An empty code means any.
func hasResolved(r *e2e.Relay, code problem.Code) bool {
	return logLine(r, `msg="problem resolved"`, "code="+string(code)) != ""
}

// logLine returns the first line of the relay's log that has all the texts, or "".
func logLine(r *e2e.Relay, texts ...string) string {
	for line := range strings.Lines(r.Log()) {
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) }) {
			return line
		}
	}
	return ""
}

func awaitLogLine(t *testing.T, r *e2e.Relay, texts ...string) (line string) {
	t.Helper()
	sandbox.Eventually(t, "the log has "+strings.Join(texts, " and "), func() bool {
		line = logLine(r, texts...)
		return line != ""
	})
	return line
}

func TestLeftoverRowsStayOpenUntilTheyAreMeasuredAgain(t *testing.T) {
	t.Parallel()
	for name, action := range map[string]string{"mark": "action: mark", "delete": deleteSoon} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMarkSite(t, e2e.SiteOptions{})
			s.drain(0, action)
			s.exec("SET sql_log_bin = 0; " + e2e.InsertStatement(goodRow("unlogged")))
			if name == "mark" {
				s.exec("SET sql_log_bin = 0; UPDATE orders_outbox SET created_at = NOW() - INTERVAL 3 HOUR")
			}
			r := s.start(action, "--set=source.heartbeat=2s")
			awaitLogLine(t, r, "problem opened", "code=rows_pending")

			expectListedAgain := func(after string) {
				t.Helper()
				waitStatus(t, r, "the rows are listed again", func(st status.Status) bool {
					if st.Problems != nil && len(st.Problems) == 0 {
						t.Fatalf("status lists no problem after %s", after)
					}
					return st.Ready && len(st.Problems) == 1 && st.Problems[0].Code == problem.RowsPending
				})
			}
			reload(t, r, strings.Replace(configOf(t, r), "preset: outbox", `preset: outbox, key: "k{id}"`, 1), true)
			expectListedAgain("a reload")
			expectCommand(t, r, 0, "paused", "pause")
			expectCommand(t, r, 0, "resumed", "resume")
			expectCommand(t, r, 0, "publishing. 1 problem", "status", "--wait=2m")
			if hasResolved(r, problem.RowsPending) {
				t.Fatal("the log calls the rows resolved")
			}

			stop(t, r)
			r = s.start(action, "--set=source.heartbeat=2s")
			expectListedAgain("a restart")
			awaitLogLine(t, r, "problem opened", "code=rows_pending")

			s.exec("DELETE FROM orders_outbox")
			awaitLogLine(t, r, "problem resolved", "code=rows_pending")
			noProblem(t, r)
		})
	}
}

func TestTheLogTellsHowDeadLettersEnded(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ command, want string }{
		"redriven":  {"dead-letter redrive", `"problem resolved" problem=ID code=dead_letters published=1 discarded=0`},
		"discarded": {"dead-letter discard 0:0", `"problem resolved" problem=ID code=dead_letters published=0 discarded=1`},
		"expired":   {"", "code=rows_skipped rows=1 previous=ID"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixSite(t, e2e.SiteOptions{}, false, ", poison: {policy: dead_letter, topic: <dead>}")
			setLimit(t, s.kafka, s.topic, 80)
			s.write(rowsOf("b"))
			var p problem.Problem
			sandbox.Eventually(t, "the dead letter is counted", func() bool {
				p = s.listed(problem.DeadLetters)
				return !p.Since.IsZero()
			})
			awaitLogLine(t, s.relay, "problem="+p.ID)

			if c.command == "" {
				withKafkaAdmin(t, s.kafka, func(admin sarama.ClusterAdmin) error {
					return admin.DeleteRecords(p.Topic, map[int32]int64{0: sarama.OffsetNewest})
				})
				awaitLogLine(t, s.relay, "code=rows_skipped", "dead_letter_expired")
			} else {
				setLimit(t, s.kafka, s.topic, 1<<20)
				expectCommand(t, s.relay, 0, "1 dead letter", strings.Fields(c.command)...)
			}

			// The first line that ends the problem must be the expected one.
			sandbox.Eventually(t, "the problem ends", func() bool {
				return hasResolved(s.relay, problem.DeadLetters) || logLine(s.relay, "previous="+p.ID) != ""
			})
			if want := strings.Replace(c.want, "ID", p.ID, 1); logLine(s.relay, want) == "" {
				t.Errorf("the log has no line with %s", want)
			}
		})
	}
}
