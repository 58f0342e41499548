package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
)

func TestRetentionKeepsTheOnlyCopyDuringALossInKafka(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: mark")
	s.add("order", "lost")
	s.awaitAllPublished()
	s.deleteKind("order")
	s.createKind("order", 1)
	s.add("order", "later")
	s.awaitAllPublished()
	var losses []status.PossibleLoss
	waitStatus(t, r, "a possible loss", func(st status.Status) bool {
		losses = st.PossibleLosses
		return len(losses) > 0
	})
	stop(t, r)

	s.exec("UPDATE orders_outbox SET published_at = published_at - INTERVAL 2 DAY")
	r = s.start("action: mark, retention: 1d")
	waitActive(t, r)
	time.Sleep(2 * time.Second) // no event shows that a pass was left out
	s.expect(rowStatuses, "lost=PUBLISHED later=PUBLISHED")
	s.awaitWarning(r, "retention is not deleting rows, because")
	s.command(r, "dismiss", losses[0].ID)
	s.await(rowStatuses, "")
}

// No record follows the loss, so only a question to Kafka shows it.
func TestRowsOfAQuietTopicThatIsRecreatedAreKept(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		afterPublish string
		audit, stop  bool
	}{
		"delayed delete":                   {"action: delete, retention: 12s", true, false},
		"delayed delete, after a stop":     {deleteSoon, true, true},
		"delayed delete without the audit": {deleteSoon, false, true},
		"marks":                            {"action: mark, retention: 3s", false, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newDeletingSite(t, e2e.SiteOptions{}, c.afterPublish)
			run := func(afterPublish string) {
				s.options.RuleConfig = ", after_publish: {" + afterPublish + "}"
				s.options.Args = []string{fmt.Sprint("--set=audit.enabled=", c.audit)}
				s.relay = start(t, s.Site, s.options)
				waitActive(t, s.relay)
			}
			if c.stop {
				run(strings.Replace(c.afterPublish, "3s", "24h", 1))
			} else {
				run(c.afterPublish)
			}
			s.add("order", "a", "b")
			waitRelayed(t, s.Site, s.relay)
			if c.audit {
				s.expectVerified(2) // the count alone does not show that the audit is done with them
			}
			if c.stop {
				stop(t, s.relay)
				s.keeps("a,b", 3*time.Second) // they are due at the next start
			}
			s.recreateTopic()
			if c.stop {
				run(c.afterPublish)
			}
			waitStatus(t, s.relay, "a possible loss, or no rows", func(st status.Status) bool {
				return len(st.PossibleLosses) > 0 || s.value(keptKeys) == ""
			})
			s.keeps("a,b", 2*time.Second)

			expectCommand(t, s.relay, 0, "Published 2 rows", "fix", "--yes")
			s.await(keptKeys, "")
			noProblem(t, s.relay)
		})
	}
}

// A topic may be deleted because it is obsolete. That is a problem only if rows still wait for it.
func TestTheDelayedDeleteKeepsTheRowsOfADeletedTopic(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("payment", "obsolete")
	r := s.start(deleteSoon)
	s.await(keptKeys, "")
	stop(t, r)
	s.deleteKind("payment")
	s.add("order", "a")
	r = s.start(deleteSoon)
	s.await(keptKeys, "")
	noProblem(t, r)
	stop(t, r)

	s.add("order", "lost")
	s.drain(0, deleteLate)
	s.deleteKind("order")
	r = s.start(deleteSoon)
	p := onlyProblem(t, r, problem.RowsPending)
	noTopic := "topic " + s.Topics()[0] + " does not exist"
	expectCommand(t, r, 0, noTopic, "status")
	expectCommand(t, r, 7, noTopic, "fix", p.ID, "--yes")
	s.expect(keptKeys, "lost")

	// The new topic also lacks the row that is only in the binlog by now.
	s.createKind("order", 1)
	p = onlyProblem(t, r, problem.PossibleLoss)
	s.expect(keptKeys, "lost")
	expectCommand(t, r, 0, "Published 2 rows", "fix", p.ID, "--nothing-deleted", "--yes")
	s.await(keptKeys, "")
	noProblem(t, r)
}

func TestALossWithRowsOfADeletedTopicCanBeGivenUp(t *testing.T) {
	t.Parallel()
	s := newDeletingSite(t, e2e.SiteOptions{}, deleteLate)
	s.run()
	s.deleteKind("payment")
	s.exec("SET sql_log_bin = 0; BEGIN; " + e2e.InsertStatement(goodRow("wanted")) + "; " +
		e2e.InsertStatement(e2e.Row{Kind: "payment", Key: "obsolete"}) + "; COMMIT")
	onlyProblem(t, s.relay, problem.PossibleLoss)
	expectCommand(t, s.relay, 7, "Published 1 row.", "fix", "--yes")
	p := onlyProblem(t, s.relay, problem.PossibleLoss)
	expectCommand(t, s.relay, 0, "is resolved", "fix", p.ID, "--give-up", "--yes")
	noProblem(t, s.relay)
}
