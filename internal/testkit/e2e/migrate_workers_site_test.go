package e2e_test

import (
	"cmp"
	"database/sql"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// workerSite plays a worker, its application and its consumers.
// migrate_workers_steps_test.go plays the operator.
type workerSite struct {
	markSite

	w       worker
	brokers []string
	topics  []string
	session *sql.Conn                 // has the variables of the last event
	records []*sarama.ProducerMessage // that the worker would make of each event

	config map[string]any
	relay  *e2e.Relay
	said   string // by the last command, on standard error
}

// newWorkerSite creates a worker's table, and plays its history.
func newWorkerSite(t *testing.T, w worker) *workerSite {
	t.Helper()
	s := &workerSite{
		markSite: markSite{site(t, e2e.SiteOptions{NoTopics: true, Partitions: 3}), t},
		w:        w, brokers: sandbox.SharedKafka(t).Addrs(),
	}
	s.exec("CREATE TABLE outbox (" + w.columns + "); GRANT SELECT, UPDATE, DELETE ON outbox TO <user>")

	var err error
	s.session, err = s.DB.Conn(t.Context())
	sandbox.Require(t, err)
	t.Cleanup(func() { s.session.Close() })

	s.play(w.history)
	return s
}

// play adds a row for each letter, and does the worker's part.
func (s *workerSite) play(history string) {
	s.t.Helper()
	w := s.w
	marks := map[rune]string{
		sentEvent: w.send, lostEvent: w.send, pendingEvent: "",
		claimedEvent: w.claim, retriedEvent: w.fail, abandonedEvent: w.fail, waitingEvent: w.fail,
	}
	var sent []*sarama.ProducerMessage
	for _, letter := range history {
		n := len(s.records)
		s.addEvent("NOW(6) - INTERVAL 2 MINUTE")
		s.mark(n, marks[letter])
		if letter == sentEvent {
			sent = append(sent, s.records[n])
		}
	}
	s.produce(sent)
}

func (s *workerSite) inSession(statement string) {
	s.t.Helper()
	_, err := s.session.ExecContext(s.t.Context(), statement)
	sandbox.Require(s.t, err)
}

// addEvent inserts the next row, and notes its record.
func (s *workerSite) addEvent(at string) {
	s.t.Helper()
	n := len(s.records)
	s.inSession(fmt.Sprintf("SET @n = %d, @site = '%s', @at = %s", n, s.Name, at))
	s.inSession(`SET @key = CONCAT('agg-', @n % 23 * 37), @kind = ELT(1 + @n % 23 % 2, 'order', 'invoice'),
		@type = IF(@n % 3, 'Created', 'Paid'),
		@uuid = INSERT(INSERT(BIN_TO_UUID(UNHEX(LEFT(SHA2(@n, 256), 32))), 15, 1, '4'), 20, 1, '8')`)
	s.inSession(`SET @payload = CONCAT('{"note": "event ', @n, '.", "orderId": "', @key, '"}')`)
	s.inSession("INSERT INTO outbox SET " + s.w.insert)

	part := func(expression string) (text []byte) {
		row := s.session.QueryRowContext(s.t.Context(), "SELECT "+expression+" FROM outbox"+s.whereEvent(n))
		sandbox.Require(s.t, row.Scan(&text))
		return text
	}
	m := &sarama.ProducerMessage{Topic: string(part(s.w.topic)), Value: sarama.ByteEncoder(part(s.w.value))}
	if key := part(s.w.key); key != nil {
		m.Key = sarama.ByteEncoder(key)
	}
	for header := range slices.Chunk(s.w.headers, 2) {
		m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte(header[0]), Value: part(header[1])})
	}
	s.records = append(s.records, m)
}

func (s *workerSite) whereEvent(n int) string {
	return fmt.Sprintf(" WHERE %s LIKE '%%event %d.%%'", cmp.Or(s.w.payload, "payload"), n)
}

func (s *workerSite) mark(n int, assignments string) {
	s.t.Helper()
	if assignments == deleteRow {
		s.inSession("DELETE FROM outbox" + s.whereEvent(n))
	} else if assignments != "" {
		s.inSession("UPDATE outbox SET " + assignments + s.whereEvent(n))
	}
}

func (s *workerSite) produce(records []*sarama.ProducerMessage) {
	s.t.Helper()
	for _, m := range records {
		if !slices.Contains(s.topics, m.Topic) {
			s.topics = append(s.topics, m.Topic)
			sandbox.Require(s.t, s.CreateTopic(s.t.Context(), m.Topic))
		}
	}

	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Producer.Retry.Max = true, 100
	if s.w.partitioner != nil {
		config.Producer.Partitioner = s.w.partitioner
	}
	producer, err := sarama.NewSyncProducer(s.brokers, config)
	sandbox.Require(s.t, err)
	defer producer.Close()

	for _, m := range records {
		_, _, err := producer.SendMessage(m)
		sandbox.Require(s.t, err)
	}
}

var eventNumber = regexp.MustCompile(`event (\d+)\.`)

// expectEachEventOnce also demands that each record is as the worker would have made it, apart from added headers.
// The rows that the worker has left must be in order.
func (s *workerSite) expectEachEventOnce() {
	s.t.Helper()
	copies, partitions := make([]int, len(s.records)), map[string]int32{}
	letters, latest := s.w.history+s.w.later, map[string]int{}
	o := relaytest.ConsumeOptions{Brokers: s.brokers, Topics: s.topics}
	sandbox.Require(s.t, relaytest.Consume(testContext(s.t), o, func(m relaytest.Message) error {
		found := eventNumber.FindSubmatch(m.Value)
		if found == nil {
			return fmt.Errorf("no event has the value %q", m.Value)
		}
		n, err := strconv.Atoi(string(found[1]))
		copies[n]++
		if !isRecord(m, s.records[n]) {
			s.t.Errorf("event %d has the record %s %q %q %q", n, m.Topic, m.Key, m.Value, m.Headers)
		}

		key := m.Topic + " " + string(m.Key)
		if earlier, seen := partitions[key]; seen && m.Key != nil && earlier != m.Partition {
			s.t.Errorf("%s is in partitions %d and %d", key, earlier, m.Partition)
		}
		partitions[key] = m.Partition

		wasLeft := n >= len(letters) || letters[n] != sentEvent && letters[n] != lostEvent
		if wasLeft && m.Key != nil {
			if n < latest[key] {
				s.t.Errorf("%s has event %d after %d", key, n, latest[key])
			}
			latest[key] = n
		}
		return err
	}))

	want := slices.Repeat([]int{1}, len(copies))
	for n, letter := range s.w.history {
		if letter == abandonedEvent {
			want[n] = 0
		}
	}
	if !slices.Equal(copies, want) {
		s.t.Fatalf("after the history %s, the events have\n%v records, want\n%v", s.w.history, copies, want)
	}
}

func isRecord(got relaytest.Message, want *sarama.ProducerMessage) bool {
	headers := map[string]string{}
	for _, h := range got.Headers {
		headers[h.Key] = string(h.Value)
	}
	differs := func(h sarama.RecordHeader) bool { return headers[string(h.Key)] != string(h.Value) }

	key, _ := want.Key.(sarama.ByteEncoder)
	value, _ := want.Value.(sarama.ByteEncoder)
	return got.Topic == want.Topic && string(got.Key) == string(key) && string(got.Value) == string(value) &&
		!slices.ContainsFunc(want.Headers, differs)
}
