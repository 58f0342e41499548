package e2e_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// addedHeaders are those of a rule that adds one to the old sender's.
const addedHeaders = `, headers: [{name: id, value: "{id}"}, {name: kind, value: "{k}"}]`

// sendAsWorker publishes a row of plain_1 as another sender would.
func (s *auditSite) sendAsWorker(topic string, id int, value string, withID bool) {
	s.t.Helper()
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	producer, err := sarama.NewSyncProducer(s.kafka.Addrs(), config)
	sandbox.Require(s.t, err)
	defer producer.Close()
	m := &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder("k"), Value: sarama.StringEncoder(value)}
	if withID {
		m.Headers = []sarama.RecordHeader{{Key: []byte("id"), Value: []byte(strconv.Itoa(id))}}
	}
	_, _, err = producer.SendMessage(m)
	sandbox.Require(s.t, err)
}

// The worker has sent row 1 and lost row 2.
func TestFixDoesNotRepeatWhatTheOldSenderPublished(t *testing.T) {
	t.Parallel()
	const unproved = "the previous publisher may have published the row"
	for name, c := range map[string]struct {
		headers, value string
		withID         bool
		stay           string
	}{
		"with fewer headers": {addedHeaders, "sent", true, "lost"},
		"in an envelope":     {addedHeaders, "[sent]", true, "sent,lost"},
		"without an id":      {addedHeaders, "sent", false, "sent,lost"},
		"with one of two ids": {
			`, headers: [{name: id, value: "{id}"}, {name: idempotency_key, value: "{v}"}]`, "sent", true, "sent,lost",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey,
				c.headers+", after_publish: {"+deleteNow+"}")
			s.exec("ALTER TABLE plain_1 ADD created_at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6); " + yesterday +
				fmt.Sprintf(plainRow, 1, "sent") + fmt.Sprintf(plainRow, 1, "lost") + "SET TIMESTAMP = DEFAULT")
			s.sendAsWorker(topic, 1, c.value, c.withID)
			executed, err := s.Executed(t.Context())
			sandbox.Require(t, err)
			s.run("--set=source.start=" + executed.String())

			p := onlyProblem(t, s.relay, problem.RowsPending)
			expectCommand(t, s.relay, 7, unproved, "fix", p.ID, "--yes")
			expectPlainValues(t, topic, c.value)
			s.expect("SELECT GROUP_CONCAT(v ORDER BY id) FROM plain_1", c.stay)

			s.command(s.relay, "verify", "--table", p.Rows.Table, "--ids", "2", "--strict", "--repair", "--yes")
			expectPlainValues(t, topic, c.value, "lost")
		})
	}
}

// Without the audit and a delay, pending rows are found by SQL alone.
//
//tier:long
func TestSentRowsAreNotPendingUnderAPromptDelete(t *testing.T) {
	t.Parallel()
	s := newWorkerSite(t, manualsWorker(manySent, false))
	s.draft()
	s.rule()["after_publish"] = map[string]any{"action": "delete"}
	s.config["audit"] = map[string]any{"enabled": false}
	s.relay = start(t, s.Site, e2e.RelayOptions{Config: s.configText()})
	noProblem(t, s.relay)

	s.command(s.relay, "fix", "--yes")
	s.deleteSentRows()
	s.expect("SELECT COUNT(*) FROM outbox", "0")
	s.expectEachEventOnce()
}

func TestCheckTellsAWorkersSentRowsFromItsOthers(t *testing.T) {
	t.Parallel()
	for name, columns := range map[string]*strings.Replacer{
		"an indexed status":         strings.NewReplacer("state", "status", "NEW", "PENDING", "ERROR", "FAILED"),
		"a time in failed rows too": strings.NewReplacer("sent_at", "published_at"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := manualsWorker(manySent+string(abandonedEvent), false)
			w.columns, w.send = columns.Replace(w.columns), columns.Replace(w.send)
			w.fail = columns.Replace(w.fail + ", sent_at = @at")
			s := newWorkerSite(t, w)
			cleanup := s.draft()
			s.rule()["after_publish"] = cleanup
			s.relay = start(t, s.Site, e2e.RelayOptions{Config: s.configText()})
			waitActive(t, s.relay)

			if out := s.cli([]int{0}, "check"); strings.Contains(out, "neither pending nor finished") {
				t.Errorf("sent rows are called unknown:\n%s", out)
			}
			s.deleteSentRows()
			s.expect("SELECT COUNT(*) FROM outbox", "1")
		})
	}
}

// A poller's first start has no position that divides the worker's rows from its own.
func TestVerifyAcceptsTheOldSendersRowsAfterASwitchFromPolling(t *testing.T) {
	t.Parallel()
	for name, withID := range map[string]bool{"with an id": true, "without an id": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, topic := newPlainSite(t, e2e.SiteOptions{}, true, serialKey, addedHeaders+", after_publish: {action: mark}")
			since := time.Now().Format(time.RFC3339)
			s.exec(fmt.Sprintf(plainRow, 1, "pending") + fmt.Sprintf(plainRow, 1, "sent") +
				"UPDATE plain_1 SET status = 'PUBLISHED', published_at = NOW(6) WHERE id = 2")
			s.sendAsWorker(topic, 2, "sent", withID)
			s.run()
			s.await("SELECT COUNT(*) FROM plain_1 WHERE status = 'PUBLISHED'", "2")
			stop(t, s.relay)
			s.exec("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO <user>")
			s.command(s.relay, "switch-mode", "binlog")
			const binlogMode = "--set=source.mode=binlog"
			s.run(binlogMode)
			waitRelayed(t, s.Site, s.relay)

			expectCommand(t, s.relay, 0, "covered: the binlog", "verify", binlogMode, "--since", since, "--repair", "--yes")
			expectPlainValues(t, topic, "sent", "pending")
		})
	}
}
