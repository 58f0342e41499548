package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// ruleEdits returns the site's configuration without the rule of a table, and with that rule as status advises to
// restore it.
func (s fixSite) ruleEdits(table string, polls bool) (removed, restored string) {
	config, rule := configOf(s.t, s.relay), "  - {table: "+s.Database()+"."+table+","
	if removed = strings.Replace(config, rule, "#", 1); polls {
		return removed, config
	}
	return removed, strings.Replace(config, rule, rule+" from: latest,", 1)
}

// expectLossOfRemovedRule waits until the removal is the only problem, and checks that the log has resolved nothing.
func (s fixSite) expectLossOfRemovedRule() problem.Problem {
	s.t.Helper()
	p := onlyProblem(s.t, s.relay, problem.PossibleLoss)
	if p.Reason != string(loss.UnwatchedTable) || !p.Steps[0].Restarts || hasResolved(s.relay, "") {
		s.t.Fatalf("status lists %+v, and the log is:\n%s", p, s.relay.Log())
	}
	return p
}

//tier:long
func TestRemovingARuleReportsItsWaitingRows(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		for _, behind := range []string{"a halt", "a backlog", "nothing"} {
			t.Run(behind, func(t *testing.T) {
				t.Parallel()
				s := newFixSite(t, e2e.SiteOptions{}, polls, marks)
				removed, restored := s.ruleEdits("plain_%", polls)

				switch behind {
				case "a halt":
					s.write(rowsOf("Bc"))
					s.listed(problem.PoisonRow)
					reload(t, s.relay, removed, true)
				case "a backlog":
					stop(t, s.relay)
					s.write(rowsOf("bc"))
					s.options.Config = removed
					s.run()
				default:
					reload(t, s.relay, removed, true)
					s.audited()
					noProblem(t, s.relay)
					return
				}

				id := s.expectLossOfRemovedRule().ID
				s.fix(exitOpen, "has no rule", id, "--yes", "--nothing-deleted")
				s.exec(correct)
				reload(t, s.relay, restored, true)
				args := []string{id, "--yes"}
				if polls { // the relay publishes the pending rows itself, and fix has no binlog to explain the gap in the ids
					s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PENDING'", "0")
					args = append(args, "--nothing-deleted")
				}
				s.fix(0, "is resolved", args...)
				s.expectValues("abc")
				noProblem(t, s.relay)
			})
		}
	})
}

//tier:long
func TestRemovingTheRuleOfAStalledTopicKeepsItsRows(t *testing.T) {
	t.Parallel()
	s := newIncidentSite(t, false, serialKey)
	removed, restored := s.ruleEdits("events", false)
	// The loss begins at the last transaction that the relay has passed. Without one, fix must ask about deleted rows.
	s.exec(e2e.InsertStatement(goodRow("k")))
	sandbox.Eventually(t, "the checkpoint has a last transaction", func() bool {
		c := checkpointOf(t, s.relay)
		return c != nil && c.Last != nil
	})
	s.exec("INSERT INTO events (n, k, v, typo) VALUES (1, 1, 'v', 'x'), (2, 1, 'v', 'x')")
	s.listed(problem.TopicStalled)

	reload(t, s.relay, removed, true)
	id := s.expectLossOfRemovedRule().ID

	s.topic += "x"
	sandbox.Require(t, s.kafka.CreateTopic(t.Context(), s.topic, 1, 0, nil))
	reload(t, s.relay, restored, true)
	s.audited()
	s.expect("SELECT COUNT(*) FROM events", "2")
	s.fix(0, "is resolved", id, "--yes")
	s.expectValues("1 v2 v")
	noProblem(t, s.relay)
}

//tier:long
func TestRemovingARuleReportsAnInsertInStatementFormat(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{Rules: "  - {table: <database>.removed}\n"})
	addTable(t, s, "removed")
	r := start(t, s, e2e.RelayOptions{Args: []string{"--set=source.allow_statement_writes=" + s.Database() + ".removed"}})
	waitActive(t, r)
	sandbox.Require(t, s.ExecMany(t.Context(), "SET binlog_format = STATEMENT; "+
		strings.Replace(e2e.InsertStatement(goodRow("k")), "orders_outbox", "removed", 1)))
	waitStatus(t, r, "it halts", func(st status.Status) bool { return st.Halt != nil })

	reload(t, r, strings.Replace(configOf(t, r), "  - {table: "+s.Database()+".removed", "#", 1), true)
	onlyLoss(t, r, loss.UnwatchedTable)
}
