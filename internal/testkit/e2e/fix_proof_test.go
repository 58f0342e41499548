//tier:slow

package e2e_test

import (
	"bufio"
	"cmp"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// The row "b" is the problem's. After a TRUNCATE, the row "c" takes its id.
func TestFixDoesNotTakeANewerRowForTheOneThatHadItsID(t *testing.T) {
	t.Parallel()
	const (
		skips   = marks + ", poison: {policy: skip}"
		letters = marks + ", poison: {policy: dead_letter, topic: <dead>}"
	)
	for name, c := range map[string]struct {
		polls, tooLarge bool
		settings, cause string
		code            problem.Code
		says, want      string // says is empty if it is closed
	}{
		"a dead letter": {settings: letters, tooLarge: true, code: problem.DeadLetters, want: "acb"},
		"a dead letter in poll mode": {
			polls: true, settings: letters, tooLarge: true, code: problem.DeadLetters, want: "acb",
		},
		"a dead letter without a record": {
			settings: letters, cause: rowsOf("B"), code: problem.DeadLetters, says: "has reused the id", want: "ac",
		},
		"a skipped row that the binlog has": {settings: skips, tooLarge: true, code: problem.RowsSkipped, want: "acb"},
		"a skipped poison row": {
			settings: skips, cause: rowsOf("B"), code: problem.RowsSkipped, says: "1 row may be missing from Kafka",
			want: "ac",
		},
		"a skipped row in poll mode": {
			polls: true, settings: skips, cause: rowsOf("B"), code: problem.RowsSkipped, says: "reused", want: "ac",
		},
		"a filled placeholder": {
			settings: marks, cause: rowsOf("-") + "UPDATE plain_1 SET v = 'b' WHERE v = '-'", code: problem.RowsFilled,
			says: "reused", want: "a-c",
		},
		"a row that bypassed the binlog": {
			settings: marks, cause: fmt.Sprintf(lostRow, 1, "b"), code: problem.PossibleLoss, says: "match no row", want: "ac",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixSite(t, e2e.SiteOptions{}, c.polls, c.settings)
			if c.tooLarge {
				setLimit(t, s.kafka, s.topic, 80)
			}
			s.write(cmp.Or(c.cause, rowsOf("b")))
			s.listed(c.code)
			if c.code == problem.RowsSkipped || c.code == problem.DeadLetters {
				s.await("SELECT status FROM plain_1 WHERE v = 'b'", "FAILED")
			}
			s.audited()
			s.audited()
			setLimit(t, s.kafka, s.topic, 1<<20)
			stop(t, s.relay)
			s.exec("TRUNCATE plain_1;" + rollBack + rollBack)
			s.write(rowsOf("c"))
			s.run()
			s.await("SELECT CONCAT(id, status) FROM plain_1", "4PUBLISHED")
			if id := s.listed(c.code).ID; c.says == "" {
				s.fix(0, "is resolved", id, "--yes")
			} else {
				s.fix(exitOpen, c.says, id, "--yes")
			}
			s.expectValues(c.want)
		})
	}
}

func TestFixSendsOnlyTheRowsThatTheAuditCouldNotCheck(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		polls    bool
		settings string
		code     problem.Code
	}{
		"retention": {settings: retains, code: problem.PossibleLoss},
		"retention in poll mode": {
			polls: true, settings: retains + ", poll: {time_zone: Etc/GMT+8}", code: problem.PossibleLoss,
		},
		"no cleanup": {code: problem.AuditUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFixSite(t, e2e.SiteOptions{}, c.polls, c.settings)
			s.write(rowsOf("b"))
			s.exec(rowsOf("c") + "SET time_zone = '+09:00';" + rowsOf("x"))
			for range 4 { // until they are clearly older than the loss
				s.audited()
			}
			stop(t, s.relay)
			s.run(auditWaits)
			s.write(rowsOf("de"))
			sandbox.Eventually(t, "they are published", func() bool { return len(s.values()) == 6 })
			stop(t, s.relay)
			s.deleteRecords()
			s.run()
			s.listed(c.code)
			s.audited()
			args := []string{s.listed(c.code).ID, "--yes"}
			if c.polls { // no binlog shows deleted rows
				args = append(args, "--nothing-deleted")
			}
			s.fix(0, "Published 2 rows", args...)
			s.expectValues("de")
		})
	}
}

// The rule finds the row without a key before Kafka has refused the large one.
func TestFixKeepsTheOrderOfALargeRowAndALaterOneWithoutAKey(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	setLimit(t, s.kafka, s.topic, 3000)
	s.exec("ALTER TABLE plain_1 MODIFY v TEXT")
	s.write("BEGIN;" + fmt.Sprintf(plainRow, 1, noise[:8000]) + rowsOf("cDe") + "COMMIT")
	waitStatus(t, s.relay, "it halts at the earlier row", func(st status.Status) bool {
		return st.Halt != nil && st.Halt.PoisonReason == "too_large"
	})
	s.write("UPDATE plain_1 SET v = 'b' WHERE LENGTH(v) > 1;" + correct)
	s.fix(0, "is resolved", "--yes")
	s.expectEnd("abcde")
}

func TestFixStopsAtTheFirstRowThatIsNotCorrected(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	s.write(rowsOf("BcDe"))
	id := s.listed(problem.PoisonRow).ID
	s.write(correct + " AND v = 'b'")
	if text := s.fix(exitOpen, "halted at another row", "--yes"); !strings.Contains(text, id+" is resolved") {
		t.Errorf("it says: %s", text)
	}
	onlyProblem(t, s.relay, problem.PoisonRow) // the published row is not listed as skipped
	s.write(correct)
	s.fix(0, "is resolved", "--yes")
	s.expectEnd("abcde")
}

func TestFixMarksTheRowsThatCheckNames(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, ", after_publish: {action: none}")
	s.exec("ALTER TABLE plain_1 DROP KEY status")
	commandSays(t, s.relay, 0, "outbox-relay fix", "check", "--set=tables.3.after_publish.action=mark")
	s.restartWith("action: none", "action: mark")
	noProblem(t, s.relay)
	s.fix(0, "Marked 1 delivered row", "--yes")
	s.fix(0, "No problems")
	s.expectEnd("a")
}

func TestAProblemThatGainsRowsDoesNotFailTheRun(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	s.write(fmt.Sprintf(lostRow, 1, "b"))
	id := s.listed(problem.PossibleLoss).ID
	cmd, err := s.relay.Prepare(testContext(t), "fix", id, "--yes")
	sandbox.Require(t, err)
	out, err := cmd.StdoutPipe()
	sandbox.Require(t, err)
	sandbox.Require(t, cmd.Start())
	var said string
	for lines, grown := bufio.NewScanner(out), false; lines.Scan(); {
		said += lines.Text() + "\n"
		if grown || !strings.HasPrefix(lines.Text(), "Published") {
			continue
		}
		sandbox.Require(t, cmd.Process.Signal(syscall.SIGSTOP))
		s.write(fmt.Sprintf(lostRow, 1, "c"))
		waitStatus(t, s.relay, "the loss grows", func(st status.Status) bool { return st.PossibleLosses[0].ID != id })
		sandbox.Require(t, cmd.Process.Signal(syscall.SIGCONT))
		grown = true
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("%v:\n%s", err, said)
	}
	s.expectEnd("abc")
}
