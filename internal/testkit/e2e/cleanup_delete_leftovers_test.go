//tier:long

package e2e_test

import (
	"database/sql"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// giveUpPending takes the last step of a problem with too many rows for a statement.
func (s markSite) giveUpPending(r *e2e.Relay, why string) {
	s.t.Helper()
	s.awaitGauge(r, "pending_rows", 100)
	p := onlyProblem(s.t, r, problem.RowsPending)
	expectWords(s.t, p, why)
	expectCommand(s.t, r, 0, p.ID+" --give-up", "status")
	expectCommand(s.t, r, 7, p.ID+" --give-up", "fix", p.ID, "--yes")
	s.expect("SELECT COUNT(*) FROM orders_outbox", "100")

	expectCommand(s.t, r, 0, "Deleted 100 rows", "fix", p.ID, "--give-up", "--yes")
	s.expect(keptKeys, "")
	noProblem(s.t, r)
}

func TestRowsWhoseRecordsHaveExpiredCanBeGivenUp(t *testing.T) {
	t.Parallel()
	s, k := newMarkSite(t, e2e.SiteOptions{Partitions: 1}), sandbox.SharedKafka(t)
	s.exec(randomIDs)
	s.fill(2, "'order'")
	s.drain(0, "action: none")
	alterTopics(t, k, map[string]string{"retention.ms": "1000"}, s.Topics()[0])
	withKafkaAdmin(t, k, func(admin sarama.ClusterAdmin) error {
		return admin.DeleteRecords(s.Topics()[0], map[int32]int64{0: sarama.OffsetNewest})
	})

	r := s.start(deleteSoon)
	expectCommand(t, r, 0, "retention.ms=6000", "check")
	s.giveUpPending(r, "expired")
}

func TestTheRowsOfADeletedTopicCanBeGivenUp(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.fill(2, "'order'")
	s.drain(0, deleteLate)
	s.deleteKind("order")

	s.giveUpPending(s.start(deleteSoon), "does not exist")
}

// The table cannot record a failure. The sweeper must list only the unlogged row, which it reads after the other.
func TestAGivenUpRowDoesNotReturnAsPending(t *testing.T) {
	t.Parallel()
	for _, code := range []problem.Code{problem.RowsSkipped, problem.DeadLetters, problem.RowsFilled} {
		t.Run(string(code), func(t *testing.T) {
			t.Parallel()
			const noStatus = ", columns: {status: none, last_error: none}"
			policy := "skip"
			if code == problem.DeadLetters {
				policy = "dead_letter, topic: " + sandbox.SharedKafka(t).NewTopic(t, 1, nil)
			}
			s := newMarkSite(t, e2e.SiteOptions{Config: "poison: {policy: " + policy + "}"})
			s.drain(0, deleteLate+noStatus)
			if code == problem.RowsFilled {
				s.add("order", "given up")
				s.exec(`UPDATE orders_outbox SET payload = '"erased"'`)
			} else {
				s.add("no topic!", "given up")
			}
			r := s.start(deleteSoon + noStatus)
			expectCommand(t, r, 0, "is resolved", "fix", onlyProblem(t, r, code).ID, "--give-up", "--yes")

			s.exec("SET sql_log_bin = 0; " + e2e.InsertStatement(goodRow("unlogged")))
			p := onlyProblem(t, r, problem.RowsPending)
			statement := fmt.Sprintf("DELETE FROM `%s`.`orders_outbox` WHERE `id` IN (2);", s.Database())
			expectCommand(t, r, 0, statement, "status")
			expectCommand(t, r, 0, "Published 1 row.", "fix", p.ID, "--yes")
			s.await(keptKeys, "given up")
			noProblem(t, r)
		})
	}
}

// The row was published without an action, so only the sweeper sees it.
func TestARowIsDeletedAfterTheColumnOfAHeaderWasDropped(t *testing.T) {
	t.Parallel()
	const tenant = `, {name: tenant, value: "{tenant}"}`
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", tenant INT DEFAULT 7",
		`, headers: [{name: id, value: "{id}"}`+tenant+"]")
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "a"))
	s.audited()
	stop(t, s.relay)

	s.exec("ALTER TABLE plain_1 DROP tenant")
	s.run("--set=tables.3.headers.1.value=constant",
		"--set=tables.3.after_publish.action=delete", "--set=tables.3.after_publish.retention=1s")
	s.awaitPlain(0, "TRUE")
	noProblem(t, s.relay)
}

func TestACommitMarkerIsNotTakenForCompaction(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{ExactlyOnce: true, Partitions: 1})
	alterTopics(t, sandbox.SharedKafka(t), map[string]string{"cleanup.policy": "compact"}, s.Topics()[0])
	s.drain(0, deleteLate)
	s.exec("SET sql_log_bin = 0; " + e2e.InsertStatement(goodRow("k")))
	s.add("order", "k")

	r := s.start(deleteSoon)
	s.await("SELECT COUNT(*) FROM orders_outbox WHERE id = 2", "0")
	expectWords(t, onlyProblem(t, r, problem.RowsPending), "id 1 (missing)")
	expectCommand(t, r, 7, "stays open", "fix", "--yes")
	s.expect("SELECT id FROM orders_outbox", "1")
}

func TestThePrintedDeleteBlocksNoInsert(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "marked")
	s.drain(0, "action: mark")
	out, err := s.drain(0, deleteNow).Command(t.Context(), "check")
	sandbox.Require(t, err)

	// Without autocommit, the statement keeps its locks.
	operator, err := sql.Open("mysql", sandbox.SharedMySQL(t).RootDSN(s.Database()))
	sandbox.Require(t, err)
	defer operator.Close()
	operator.SetMaxOpenConns(1)
	printed := regexp.MustCompile(`(SET .*)?DELETE FROM [^;]*`).FindString(out.Stdout)
	for statement := range strings.SplitSeq("SET autocommit = 0;"+printed, ";") {
		_, err := operator.ExecContext(t.Context(), statement)
		sandbox.Require(t, err)
	}

	s.exec("SET innodb_lock_wait_timeout = 1; " + e2e.InsertStatement(goodRow("new")))
	_, err = operator.ExecContext(t.Context(), "COMMIT")
	sandbox.Require(t, err)
	s.expect(keptKeys, "new")
}
