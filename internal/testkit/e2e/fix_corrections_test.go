//tier:long

package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// shownCommand returns the arguments of the first step on the screen whose text has some words.
func shownCommand(t *testing.T, p problem.Problem, words string) []string {
	t.Helper()
	for _, step := range p.Steps.Shown() {
		if strings.Contains(step.Text, words) {
			args := strings.Fields(step.Command)[1:]
			if args[0] == "fix" {
				args = append(args, "--yes")
			}
			return args
		}
	}
	t.Fatalf("no step says %q: %s", words, p.Line())
	return nil
}

// expectCodes compares the problems that are listed now.
func expectCodes(t *testing.T, r *e2e.Relay, want ...problem.Code) {
	t.Helper()
	waitStatus(t, r, "it responds", func(st status.Status) bool {
		if !slices.EqualFunc(st.Problems, want, func(p problem.Problem, c problem.Code) bool { return p.Code == c }) {
			t.Fatalf("want %q, got %q", want, problem.Lines(st.Problems))
		}
		return true
	})
}

func awaitChangedRows(t *testing.T, r *e2e.Relay) {
	t.Helper()
	sandbox.Eventually(t, "the UPDATE is stored", func() bool {
		c := checkpointOf(t, r)
		return c != nil && len(c.Filled) > 0
	})
}

func TestTheShownWayOfGivingUpLeavesNoProblem(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("no topic!", "bad")
	r := s.start("action: mark")
	halt := onlyProblem(t, r, problem.PoisonRow)
	waitHalted(t, r, "outbox-relay fix "+halt.ID+" --give-up")

	expectCommand(t, r, 0, "is resolved", shownCommand(t, halt, "discard only this row")...)
	noProblem(t, r)
}

func TestTheAdviceForAnErasedRowLeadsToItsDeletion(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "personal")
	s.drain(0, deleteLate)
	s.exec(`UPDATE orders_outbox SET payload = '"erased"'`)
	r := s.start(deleteSoon)

	expectCommand(t, r, 0, "Published 1 row", shownCommand(t, onlyProblem(t, r, problem.RowsFilled), "eras")...)
	s.await("SELECT COUNT(*) FROM orders_outbox", "0")
	noProblem(t, r)
}

func TestThousandsOfCorrectedRowsAreListedOnce(t *testing.T) {
	t.Parallel()
	for code, flags := range map[problem.Code][]string{
		problem.RowsSkipped: nil, problem.DeadLetters: {"--dead-letter"},
	} {
		t.Run(string(code), func(t *testing.T) {
			t.Parallel()
			s := newMarkSite(t, e2e.SiteOptions{})
			s.add("order", "delivered")
			s.drain(0, "action: mark") // so that the ids place the other rows after the first start, whatever their times
			for range 5 {
				s.fill(3, "'oder'")
			}
			r := s.start("action: mark", "--set=poison.topic="+sandbox.SharedKafka(t).NewTopic(t, 1, nil))
			stall := onlyProblem(t, r, problem.TopicStalled, "5000 rows")

			s.exec("UPDATE orders_outbox SET aggregate_type = 'order'")
			awaitChangedRows(t, r)
			expectCodes(t, r, problem.TopicStalled)

			expectCommand(t, r, 0, "skipped", append([]string{"skip", "--topic", stall.Topic}, flags...)...)
			sandbox.Eventually(t, "all are listed", func() bool { return onlyProblem(t, r, code).Rows.Count == 5000 })
			expectCommand(t, r, 0, "is resolved", "fix", onlyProblem(t, r, code).ID, "--yes")
			expectCodes(t, r)
		})
	}
}

func TestACorrectionIsAnEditOnceTheInsertIsDelivered(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("oder", "waits")
	r := s.start("action: mark")
	stall := onlyProblem(t, r, problem.TopicStalled, "1 row")
	s.exec("UPDATE orders_outbox SET aggregate_type = 'order'")
	awaitChangedRows(t, r)
	expectCodes(t, r, problem.TopicStalled)

	sandbox.Require(t, s.CreateTopic(testContext(t), stall.Topic))
	onlyProblem(t, r, problem.RowsFilled)
}

func TestACorrectedDeadLetterHidesNoEdit(t *testing.T) {
	t.Parallel()
	dead := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
	s := newMarkSite(t, e2e.SiteOptions{Config: "poison: {policy: dead_letter, topic: " + dead + "}"})
	s.add("order", "delivered")
	setLimit(t, sandbox.SharedKafka(t), s.Name+".order", 4000)
	s.exec("INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) " +
		"VALUES ('order', 'large', 'Made', JSON_QUOTE(REPEAT('x', 20000)), 'large')")
	r := s.start("action: mark", "--set=kafka.compression=none")
	onlyProblem(t, r, problem.DeadLetters)

	s.exec(`UPDATE orders_outbox SET payload = '"small"'`)
	waitStatus(t, r, "only the delivered row is listed as changed", func(st status.Status) bool {
		return len(st.Problems) == 2 && slices.Equal(st.Problems[1].Rows.FirstIDs, []string{"1"})
	})
}
