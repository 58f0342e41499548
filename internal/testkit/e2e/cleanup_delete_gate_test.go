package e2e_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const runningDeletes = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = DATABASE() " +
	"AND info LIKE 'DELETE %'"

// lockRows makes each DELETE of the table's present rows wait, until release is called.
func (s markSite) lockRows() (release func()) {
	s.t.Helper()
	tx, err := s.DB.BeginTx(s.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	sandbox.Require(s.t, err)
	_, err = tx.Exec("SELECT * FROM orders_outbox LOCK IN SHARE MODE")
	sandbox.Require(s.t, err)
	return func() { sandbox.Require(s.t, tx.Rollback()) }
}

// A lock puts the loss between a row's evidence and its DELETE, where only the gate can see it.
//
//tier:core
func TestTheChecklistsCleanupDeletesNoRowThatKafkaHasLost(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"follower", "retry", "sweeper"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			s := newDeletingSite(t, e2e.SiteOptions{MySQLStore: true}, checklist.Cleanup(2*time.Second))
			if path == "sweeper" {
				s.First = "snapshot"
			}
			s.add("order", "lost")
			release := s.lockRows()
			s.run()
			s.await(runningDeletes, "1")
			if path == "retry" {
				onlyProblem(t, s.relay, problem.TableFailing)
			}

			s.recreateTopic()
			s.add("order", "later")
			waitStatus(t, s.relay, "a possible loss", func(st status.Status) bool { return len(st.PossibleLosses) > 0 })
			s.keeps("lost,later", time.Second) // a statement from before the loss may still be on its way
			s.await(runningDeletes, "0")
			release()
			s.keeps("lost,later", 4*time.Second)

			p := onlyProblem(t, s.relay, problem.PossibleLoss)
			expectCommand(t, s.relay, 0, "is resolved", "fix", p.ID, "--nothing-deleted", "--yes")
			s.await(keptKeys, "")
			noProblem(t, s.relay)
			if n, _ := deliveriesOf(t, s.Site, "lost"); n != 1 {
				t.Errorf("Kafka has the row %d times", n)
			}
		})
	}
}

// routedSite has one table, whose rule can get another topic.
type routedSite struct {
	markSite

	kafka *sandbox.Kafka
	relay *e2e.Relay
}

func newRoutedSite(t *testing.T, kafka *sandbox.Kafka) *routedSite {
	t.Helper()
	return &routedSite{markSite: newMarkSite(t, e2e.SiteOptions{Kafka: kafka}), kafka: kafka}
}

// run starts a relay. topic is what follows the site's name.
func (s *routedSite) run(topic, afterPublish string) {
	s.t.Helper()
	o := e2e.RelayOptions{OrdersTopic: topic, RuleConfig: ", after_publish: {" + afterPublish + "}"}
	s.relay = start(s.t, s.Site, o)
	waitActive(s.t, s.relay)
}

// publish leaves the rows in their table, and the relay stopped.
func (s *routedSite) publish(topic, action string) {
	s.t.Helper()
	s.run(topic, "retention: 24h, action: "+action)
	waitRelayed(s.t, s.Site, s.relay)
	if action == "mark" {
		s.await("SELECT COUNT(*) FROM orders_outbox WHERE status = 'PENDING'", "0")
	}
	stop(s.t, s.relay)
}

func (s *routedSite) deleteOrders() {
	s.t.Helper()
	withKafkaAdmin(s.t, s.kafka, func(a sarama.ClusterAdmin) error { return a.DeleteTopic(s.Name + ".order") })
	sandbox.Require(s.t, s.kafka.Settle(testContext(s.t)))
}

func (s *routedSite) createOrders() {
	sandbox.Eventually(s.t, "the topic is back", func() bool {
		return s.CreateTopic(s.t.Context(), s.Name+".order") == nil
	})
}

// keepLostRow deletes one of two topics before a retention ends. It returns the problem of the row that must stay.
func (s *routedSite) keepLostRow(action, laterTopic string) problem.Problem {
	s.t.Helper()
	s.add("order", "lost")
	s.add("payment", "delivered")
	s.publish("{aggregate_type}", action)
	s.deleteOrders()

	s.run(laterTopic, "retention: 2s, action: "+action)
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE aggregate_id = 'delivered'", "0")
	s.keeps("lost", time.Second)
	if action == "mark" {
		return onlyProblem(s.t, s.relay, problem.RetentionFailing)
	}

	p := onlyProblem(s.t, s.relay, problem.RowsPending)
	if !strings.HasPrefix(p.Steps[0].Text, "create topic "+s.Name+".order") {
		s.t.Errorf("the steps are %s", p.Steps.Line())
	}
	return p
}

// follow runs the printed commands that give up the rows of a problem, or the others.
func (s *routedSite) follow(p problem.Problem, givesUp bool) {
	s.t.Helper()
	for _, step := range p.Steps {
		command, ours := strings.CutPrefix(step.Command, "outbox-relay ")
		switch {
		case (step.Kind == problem.GiveUp) != givesUp:
		case !ours:
			s.exec(command)
		case step.Kind == problem.Publish:
			s.createOrders()
			s.command(s.relay, strings.Fields(command+" --yes")...)
		case strings.HasPrefix(command, "fix"):
			s.command(s.relay, strings.Fields(command+" --yes")...)
		default:
			s.command(s.relay, strings.Fields(command)...)
		}
	}
}

func TestRowsOfADeletedTopicStayUntilTheyAreGivenUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ action, laterTopic string }{
		"marks":                              {"mark", "{aggregate_type}"},
		"marks, of an earlier rule":          {"mark", "payment"},
		"delayed delete, of an earlier rule": {"delete", "payment"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRoutedSite(t, sandbox.SharedKafka(t))
			s.follow(s.keepLostRow(c.action, c.laterTopic), true)
			s.expect(keptKeys, "")
			noProblem(t, s.relay)
		})
	}
}

//tier:slow
func TestRowsOfADeletedTopicStayWithoutTopicIDs(t *testing.T) {
	t.Parallel()
	kafka := sandbox.RunKafka(t, sandbox.KafkaWithoutTopicIDs())
	newRoutedSite(t, kafka).keepLostRow("delete", "{aggregate_type}")

	s := newRoutedSite(t, kafka)
	s.publish("{aggregate_type}", "mark") // verify repairs no row that may be older than the first start
	s.follow(s.keepLostRow("mark", "{aggregate_type}"), false)
	s.await(keptKeys, "")
	noProblem(t, s.relay)
	if n, _ := deliveriesOf(t, s.Site, "lost"); n != 1 {
		t.Errorf("Kafka has the row %d times", n)
	}
}

func TestTheReturnOfARetiredTopicIsQuiet(t *testing.T) {
	t.Parallel()
	s := newRoutedSite(t, sandbox.SharedKafka(t))
	s.add("order", "old")
	s.publish("order", "delete")
	s.run("payment", checklist.Cleanup(2*time.Second))
	s.await(keptKeys, "")
	s.add("order", "new")
	s.await(keptKeys, "")
	stop(t, s.relay)

	s.deleteOrders()
	s.createOrders()
	s.run("payment", checklist.Cleanup(2*time.Second))
	s.add("order", "last")
	waitStatus(t, s.relay, "a possible loss, or no rows", func(st status.Status) bool {
		return len(st.PossibleLosses) > 0 || s.value(keptKeys) == ""
	})
	s.expect(keptKeys, "")
	noProblem(t, s.relay)
}

func TestBinlogsCanBePurgedWhileRowsWait(t *testing.T) {
	t.Parallel()
	for name, retention := range map[string]time.Duration{"by itself": checklist.Retention, "paused": 10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{}), MySQLStore: true}
			s := newDeletingSite(t, o, checklist.Cleanup(retention))
			s.run()
			s.add("order", "a")
			// More than the sockets hold, so that the server stays in the follower's file.
			s.exec("CREATE TABLE files (body LONGBLOB); " +
				strings.Repeat("INSERT INTO files VALUES (REPEAT('x', 1000000)); ", 40) + "FLUSH BINARY LOGS")
			s.add("order", "b")
			s.audited()

			if name == "paused" {
				waitStatus(t, s.relay, "the cleanup's file", func(st status.Status) bool { return st.Cleanup.BinlogFile != "" })
				expectCommand(t, s.relay, 0, "pause the relay first", "status")
				s.command(s.relay, "pause")
			}
			sandbox.Eventually(t, "only the newest binlog is left", func() bool {
				s.exec("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 HOUR")
				files, err := s.DB.Query("SHOW BINARY LOGS")
				sandbox.Require(t, err)
				defer files.Close()
				return files.Next() && !files.Next() && files.Err() == nil
			})
			s.command(s.relay, "resume")
			noProblem(t, s.relay)
			stop(t, s.relay)

			s.options.RuleConfig = checklist.RuleConfig(2 * time.Second)
			s.run()
			s.await(keptKeys, "")
			noProblem(t, s.relay)
		})
	}
}

// init writes such a condition for a table with a status.
func TestTheRowsOfASnapshotWithAConditionAreDeleted(t *testing.T) {
	t.Parallel()
	s := newDeletingSite(t, e2e.SiteOptions{}, checklist.Cleanup(2*time.Second))
	s.options.RuleConfig += `, snapshot: {where: "status = 'PENDING'"}`
	s.exec(yesterday + e2e.InsertStatement(goodRow("old")))
	s.First = "snapshot"
	s.run()

	waitStatus(t, s.relay, "listed rows, or none", func(st status.Status) bool {
		return len(st.Problems) > 0 && st.Problems[0].Code == problem.RowsPending || s.value(keptKeys) == ""
	})
	s.expect(keptKeys, "")
	noProblem(t, s.relay)
}
