package verify

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

const (
	sceneRows, scenePartitions = 1200, 3
	sceneBatch                 = 30 // records of one request or transaction
	// scenePadding keeps all records within one response. kfake omits the aborted transactions from a full one.
	scenePadding = 220
)

// sceneRow is a version of a row, in its table or in Kafka.
type sceneRow struct {
	sample

	at time.Time // zero for none

	// Only in the table:
	failed bool
	era    rulehistory.Coverage

	// Only in Kafka:
	partitions                                int32 // of its topic then, if that had fewer
	fromTable, repaired, dead, aborted, alien bool
}

// scene is a table with a row for each minute, and its records in a Kafka within the process.
type scene struct {
	rows, records []sceneRow
	headers       string // see idHeaderRules
	compacted     bool
	transactions  bool
	expired       int64 // offsets of each partition

	t        *testing.T
	verifier *Verifier
}

// newScene returns one whose rows are all delivered, to the topics a and b.
func newScene(t *testing.T) *scene {
	s := &scene{t: t, headers: "both"}
	first := time.Now().Add(-sceneRows * time.Minute)
	for n := range sceneRows {
		id := strconv.Itoa(n + 1)
		s.rows = append(s.rows, sceneRow{
			at:          first.Add(time.Duration(n) * time.Minute),
			transaction: n + 1, id: id, ik: id, topic: []string{"a", "b"}[n%2], key: strconv.Itoa(n % 500),
			value: id + strings.Repeat(".", scenePadding),
		})
	}
	for n := range sceneBatch { // unlike Kafka, kfake moves a partition's start past compacted records
		s.rows[n].key += " once"
	}
	s.records = slices.Clone(s.rows)
	return s
}

// edit changes the records of a row.
func (s *scene) edit(n int, do func(*sceneRow)) {
	for i := range s.records {
		if s.records[i].transaction == n+1 {
			do(&s.records[i])
		}
	}
}

func (s *scene) lose(n int) {
	s.records = slices.DeleteFunc(s.records, func(r sceneRow) bool { return r.transaction == n+1 })
}

func (s *scene) correct(n int) { s.rows[n].value += " corrected" }

func (s *scene) repair(n int) {
	s.records = append(s.records, sceneRow{sample: s.rows[n].sample, at: time.Now(), fromTable: true, repaired: true})
}

func (s *scene) deadLetter(n int) {
	s.rows[n].failed = true
	s.edit(n, func(r *sceneRow) { r.dead = true })
}

func (s *scene) abort(n int) {
	s.transactions = true
	s.edit(n, func(r *sceneRow) { r.aborted = true })
}

func (s *scene) shiftZone(by time.Duration) {
	for n := range s.rows {
		s.rows[n].at = s.rows[n].at.Add(by)
	}
}

// addPartitionAt lets the topics have one partition less before a record.
func (s *scene) addPartitionAt(n int) {
	for i := range s.records[:n] {
		s.records[i].partitions = scenePartitions - 1
	}
}

func (s *scene) snapshot() {
	for i := range s.records {
		s.records[i].at, s.records[i].fromTable = time.Now(), true
	}
}

// publish starts Kafka with the records.
func (s *scene) publish() {
	t := s.t
	fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(scenePartitions, "b", "dead"))
	sandbox.Require(t, err)
	t.Cleanup(fake.Close)
	settings := map[string]string{"retention.bytes": "1000000000"}
	if s.compacted {
		settings = map[string]string{"cleanup.policy": "compact"}
	}
	sandbox.Require(t, fake.CreateTopic("a", scenePartitions, settings))

	s.connect(fake.ListenAddrs())
	s.produce(fake.ListenAddrs())
	fake.Compact()
	for _, p := range fake.PartitionInfos("a") {
		sandbox.Require(t, fake.DeleteRecords("a", p.Partition, min(max(s.expired, p.LogStartOffset), p.HighWatermark)))
	}
}

func (s *scene) connect(brokers []string) {
	cluster, err := kafkaread.Connect(s.t.Context(), brokers, conn.Options{ClientID: "test"})
	sandbox.Require(s.t, err)
	s.t.Cleanup(func() { cluster.Close() })
	rules, err := router.New(router.Options{Rules: []router.Rule{{
		Table: "shop.outbox_0", Preset: "none", Topic: "{topic}", Key: "{k}", Value: "{v}",
		Headers: idHeaderRules[s.headers],
	}}})
	sandbox.Require(s.t, err)

	never := func(int) bool { return false }
	tables := []outboxread.Table{{Name: catalog.TableName{Schema: "shop", Name: "outbox_0"}}}
	s.verifier = &Verifier{
		Rows:    &outboxread.Reader{Router: rules, Tables: tables, Binlog: new(outboxread.Binlog)},
		Cluster: cluster, Progress: new(outboxread.Progress), IDHeaders: []string{"id"}, DeadLetterTopics: []string{"dead"},
		SkipsPoison: never, HaltsOnPoison: never, TempDir: s.t.TempDir(),
	}
}

func (s *scene) produce(brokers []string) {
	options := []kgo.Opt{
		kgo.SeedBrokers(brokers...), kgo.ManualFlushing(), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(10 * time.Millisecond),
	}
	if s.transactions {
		options = append(options, kgo.TransactionalID("relay"))
	}
	producer, err := kgo.NewClient(options...)
	sandbox.Require(s.t, err)
	defer producer.Close()

	ctx := s.t.Context()
	for batch := range slices.Chunk(s.records, sceneBatch) {
		for _, aborted := range []bool{true, false} {
			if s.transactions {
				sandbox.Require(s.t, producer.BeginTransaction())
			}
			sent := kgo.AbortingFirstErrPromise(producer)
			for _, r := range batch {
				if r.aborted == aborted && r.topic != "absent" {
					producer.Produce(ctx, s.recordOf(r), sent.Promise())
				}
			}
			sandbox.Require(s.t, cmp.Or(producer.Flush(ctx), sent.Err()))
			if s.transactions {
				sandbox.Require(s.t, producer.EndTransaction(ctx, kgo.TransactionEndTry(!aborted)))
			}
		}
	}
}

func (s *scene) recordOf(r sceneRow) *kgo.Record {
	var rec router.Record
	_, err := s.verifier.Rows.Route(r.row(!r.fromTable), r.at.UnixMicro(), &rec)
	sandbox.Require(s.t, err)
	sent := &kgo.Record{
		Topic: rec.Topic, Key: rec.Key, Value: rec.Value, Timestamp: r.at,
		Partition: s.verifier.Kafka.PartitionOf(&rec, cmp.Or(r.partitions, scenePartitions)),
	}
	if r.alien {
		return sent
	}

	header := func(key, value string) {
		sent.Headers = append(sent.Headers, kgo.RecordHeader{Key: key, Value: []byte(value)})
	}
	for _, h := range rec.Headers {
		header(h.Key, string(h.Value))
	}
	if r.repaired {
		header(republish.Header, "1")
	}
	if r.dead {
		sent.Topic = "dead"
		header("dead-letter-reason", "too_large")
		header("dead-letter-topic", rec.Topic)
	}
	return sent
}

// newRun returns a comparison that has read some rows of the table.
func (s *scene) newRun(q Request, rows ...int) *run {
	q.From, q.ListedStatuses = FromTable, Statuses()
	r := s.verifier.newRun(q)
	s.t.Cleanup(r.store.entries.Close)

	add := r.rowAdder(s.t.Context())
	for _, n := range rows {
		row := s.rows[n].row(false)
		row.Micros, row.Ordered = max(s.rows[n].at.UnixMicro(), 0), true
		if s.rows[n].failed {
			row.State = outboxread.Failed
		}
		r.onRow = func(_ *outboxread.Row, d *expectedSet) error {
			d.historyCoverage = s.rows[n].era
			return nil
		}
		sandbox.Require(s.t, add(row))
	}

	name := r.tables.list[0].parsed
	history := &rulehistory.History{Starts: []rulehistory.Start{{Tables: []string{name.String()}}}}
	r.builder.ruleHistory.hasRowBeforeSnapshot = true
	r.builder.ruleHistory.byTable = map[router.TableName]*tableRuleHistory{name: {TableHistory: history.Table(name)}}
	return r
}

// readKafkaAndJoin compares as the commands do.
func (s *scene) lookUp(r *run) []Finding {
	return s.findings(r.readKafkaAndJoin(s.t.Context(), func() error { return nil }))
}

// readAll compares without a search and a filter: it joins all records of all topics.
func (s *scene) readAll(r *run) []Finding {
	ctx := s.t.Context()
	r.store.filter.rows = fullFilterRows + 1
	sandbox.Require(s.t, r.records.readTopics(ctx, func(topics []*topic) rangeChooser {
		all := r.offsetsSince(ctx, partitionCounts(topics), 0)
		return func(t *topic) ([]partition, error) { return all(t.name) }
	}))
	return s.findings(r.join(ctx))
}

func (s *scene) findings(report *Report, err error) (all []Finding) {
	sandbox.Require(s.t, err)
	defer report.Close()
	sandbox.Require(s.t, report.Each(s.t.Context(), func(f Finding) error {
		all = append(all, f)
		return nil
	}))
	return all
}

func statusesOf(findings []Finding) (lines []string) {
	for _, f := range findings {
		lines = append(lines, fmt.Sprintf("%s %s: %s", f.ID, f.Status, f.Detail))
	}
	return lines
}

// recordsRead counts those of some topics.
func recordsRead(r *run, topics ...string) (n int64) {
	for _, t := range r.topics.list {
		for _, p := range t.partitions {
			if slices.Contains(topics, t.name) {
				n += p.recordCount
			}
		}
	}
	return n
}
