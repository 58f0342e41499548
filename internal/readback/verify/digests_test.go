package verify

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

const (
	trafficRows   = 300
	trafficServer = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
)

// sample is a version of a row. Its record is in the topic with that name.
type sample struct {
	table, transaction        int
	id, topic, key, value, ik string
}

// traffic is what the tables, the binlog and Kafka have for one pass.
type traffic struct {
	polls   bool
	headers []router.HeaderRule
	topics  []string

	rows, inserts, records []sample
}

var idHeaderRules = map[string][]router.HeaderRule{
	"id":   {{Name: "id", Value: "{id}"}},
	"key":  {{Name: "idempotency_key", Value: "{ik}"}},
	"both": {{Name: "id", Value: "{id}"}, {Name: "idempotency_key", Value: "{ik}"}},
	"none": nil,
}

// newTraffic returns a clean pass: with gaps in the ids, repeats, and the records of the passes before and after it.
func newTraffic(random *rand.Rand, polls bool, headers string, topics []string) *traffic {
	x := &traffic{polls: polls, headers: idHeaderRules[headers], topics: topics}
	uuids, id := random.IntN(2) == 0, 0
	for n := range trafficRows + 40 {
		id += 1 + random.IntN(100)/99
		s := sample{
			table: random.IntN(2), transaction: n + 1, id: strconv.Itoa(id), topic: topics[random.IntN(len(topics))],
			key: strconv.Itoa(random.IntN(20)), value: strconv.Itoa(random.IntN(50)), ik: fmt.Sprint("ik-", n),
		}
		if uuids {
			s.id = fmt.Sprintf("%016x-%016x", random.Uint64(), random.Uint64())
		}
		if x.records = append(x.records, s); random.IntN(50) == 0 {
			x.records = append(x.records, s)
		}
		if n >= 20 && n < trafficRows+20 {
			x.rows = append(x.rows, s)
		}
	}
	x.inserts = slices.Clone(x.rows)
	return x
}

// change applies a change to each version of a row in a list.
func change(list []sample, of sample, do func(*sample)) {
	for i := range list {
		if list[i].transaction == of.transaction {
			do(&list[i])
		}
	}
}

func without(list []sample, row sample) []sample {
	return slices.DeleteFunc(list, func(s sample) bool { return s.transaction == row.transaction })
}

func (x *traffic) otherTopic(s *sample) {
	s.topic = x.topics[(slices.Index(x.topics, s.topic)+1)%len(x.topics)]
}

// damages change one row, with the help of another. The first five are certain to be reported if the rule has an id.
var damages = []func(x *traffic, a, b sample){
	func(x *traffic, a, _ sample) { x.records = without(x.records, a) },
	func(x *traffic, a, b sample) { x.records = append(without(x.records, a), b) },
	func(x *traffic, a, _ sample) { change(x.records, a, func(s *sample) { s.value += "!" }) },
	func(x *traffic, a, _ sample) { change(x.records, a, x.otherTopic) },
	func(x *traffic, a, b sample) { // the values are exchanged
		for _, list := range [][]sample{x.rows, x.inserts} {
			change(list, a, func(s *sample) { s.value = "a" })
			change(list, b, func(s *sample) { s.value = "b" })
		}
		change(x.records, a, func(s *sample) { s.value = "b" })
		change(x.records, b, func(s *sample) { s.value = "a" })
	},
	func(x *traffic, a, _ sample) { x.records = append(x.records, a, a) },
	func(x *traffic, a, _ sample) { change(x.records, a, func(s *sample) { s.key += "!" }) },
	func(x *traffic, a, b sample) { change(x.records, a, func(s *sample) { s.transaction = b.transaction }) },
	func(x *traffic, a, _ sample) { change(x.rows, a, func(s *sample) { s.value += " updated" }) },
	func(x *traffic, a, _ sample) { change(x.rows, a, x.otherTopic) },
	func(x *traffic, a, _ sample) { x.rows = without(x.rows, a) },
	func(x *traffic, a, _ sample) { x.inserts = without(x.inserts, a) },
	func(x *traffic, a, _ sample) { x.inserts, x.records = without(x.inserts, a), without(x.records, a) },
	func(x *traffic, a, _ sample) { // an equal row of the other table has no record of its own
		a.table, a.transaction = 1-a.table, a.transaction+1000
		x.rows, x.inserts = append(x.rows, a), append(x.inserts, a)
	},
	func(x *traffic, a, _ sample) { // it has bypassed the binlog, and an equal row of the other table is deleted
		x.inserts = without(x.inserts, a)
		a.table = 1 - a.table
		x.inserts = append(x.inserts, a)
	},
}

const certainDamages = 5

var trafficTables = func() (tables [2]*event.Table) {
	for i := range tables {
		tables[i] = &event.Table{Schema: "shop", Name: fmt.Sprint("outbox_", i), HasNames: true, HasSigns: true}
		for _, name := range []string{"id", "topic", "k", "v", "ik"} {
			tables[i].Columns = append(tables[i].Columns,
				event.Column{Name: name, Type: event.ColumnVarchar, Meta: 200, Collation: 255, Visible: true})
		}
	}
	return tables
}()

func (s sample) row(logged bool) *outboxread.Row {
	row := &outboxread.Row{ID: []byte(s.id), FromBinlog: logged, Micros: time.Now().UnixMicro()}
	row.Table = trafficTables[s.table]
	for _, text := range []string{s.id, s.topic, s.key, s.value, s.ik} {
		row.Cells = append(row.Cells, event.Cell{State: event.CellValue, Raw: []byte(text)})
	}
	if row.Position = fmt.Appendf(nil, "snapshot:shop.%s:%s", row.Table.Name, s.id); logged {
		row.Position = fmt.Appendf(nil, "%s:%d", trafficServer, s.transaction)
	}
	return row
}

// verifier returns one for the traffic's rules, and publishes the records.
func (x *traffic) verifier(t *testing.T, cluster *kafkaread.Cluster, producer *kgo.Client) *Verifier {
	t.Helper()
	rules, err := router.New(router.Options{Rules: []router.Rule{
		{Table: "shop.outbox_%", Preset: "none", Topic: "{topic}", Key: "{k}", Value: "{v}", Headers: x.headers},
	}})
	sandbox.Require(t, err)
	rows := &outboxread.Reader{Router: rules}
	for _, table := range trafficTables {
		rows.Tables = append(rows.Tables, outboxread.Table{Name: catalog.TableName{Schema: table.Schema, Name: table.Name}})
	}
	if !x.polls {
		rows.Binlog = new(outboxread.Binlog)
	}
	var records []*kgo.Record
	for _, s := range x.records {
		var rec router.Record
		row := s.row(!x.polls)
		_, err := rows.Route(row, row.Micros, &rec)
		sandbox.Require(t, err)
		sent := &kgo.Record{Topic: rec.Topic, Key: rec.Key, Value: rec.Value}
		for _, h := range rec.Headers {
			sent.Headers = append(sent.Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
		}
		records = append(records, sent)
	}
	sandbox.Require(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	never := func(int) bool { return false }
	return &Verifier{
		Rows: rows, Cluster: cluster, Progress: new(outboxread.Progress), IDHeaders: []string{"id"}, SharedIDs: true,
		SkipsPoison: never, HaltsOnPoison: never, TempDir: t.TempDir(),
	}
}

type verdict struct {
	rows, cleared int64
	findings      []string
}

// judge looks twice, as the audit does before an alarm.
func (x *traffic) judge(t *testing.T, v *Verifier, from Offsets, withDigests bool) (got verdict) {
	t.Helper()
	w := v.NewWindow(t.Context(), false, nil)
	defer w.Close()
	if !withDigests {
		w.run.store.digests = nil
	}
	for _, s := range x.rows {
		sandbox.Require(t, w.Add(s.row(false), AddOptions{}))
	}
	if !x.polls {
		var err error
		w.Transactions, err = gtid.ParseSet(fmt.Sprintf("%s:21-%d:1000-2000", trafficServer, trafficRows+20))
		sandbox.Require(t, err)
		for _, s := range x.inserts {
			sandbox.Require(t, w.Add(s.row(true), AddOptions{}))
		}
	}
	for look := range 2 {
		report, err := w.Compare(t.Context(), ReadBounds{From: from, Since: time.Now()})
		sandbox.Require(t, err)
		got.rows, got.cleared = report.Rows, report.MatchedByDigest
		sandbox.Require(t, report.Each(t.Context(), func(f Finding) error {
			got.findings = append(got.findings,
				fmt.Sprint(look, f.Table, f.ID, f.Status, f.Detail, f.HasNoInsert, f.TopicOrKeyChanged))
			return nil
		}))
		report.Close()
	}
	return got
}

func TestDigestsChangeNoVerdict(t *testing.T) {
	t.Parallel()
	topics := []string{"a", "b", "c"}
	fake, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(2, topics...))
	sandbox.Require(t, err)
	defer fake.Close()
	producer, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...), kgo.ProducerLinger(0))
	sandbox.Require(t, err)
	defer producer.Close()
	cluster, err := kafkaread.Connect(t.Context(), fake.ListenAddrs(), conn.Options{ClientID: "test"})
	sandbox.Require(t, err)
	defer cluster.Close()

	plans := [][]int{nil} // no damage, each alone, and each pair
	for a := range damages {
		plans = append(plans, []int{a})
		for b := range a + 1 {
			plans = append(plans, []int{a, b})
		}
	}
	for seed, plan := range plans {
		for n, headers := range []string{"id", "key", "both", "none"} {
			random := rand.New(rand.NewPCG(uint64(seed), uint64(n)))
			for _, polls := range []bool{false, true} {
				if len(plan) == 2 && random.IntN(4) > 0 {
					continue
				}
				x := newTraffic(random, polls, headers, topics)
				a, b := x.rows[random.IntN(trafficRows/2)], x.rows[trafficRows/2+random.IntN(trafficRows/2)]
				for _, damage := range plan {
					if damages[damage](x, a, b); random.IntN(2) == 0 { // otherwise both are of the same row
						a, b = b, a
					}
				}
				from := endsOf(t.Context(), t, cluster, topics)
				v := x.verifier(t, cluster, producer)
				fast, exact := x.judge(t, v, from, true), x.judge(t, v, from, false)
				name := fmt.Sprintf("damages %v, headers %s, polling %t", plan, headers, polls)
				expectVerdicts(t, name, plan, headers != "none", fast, exact)
			}
		}
	}
}

func endsOf(ctx context.Context, t *testing.T, cluster *kafkaread.Cluster, topics []string) Offsets {
	t.Helper()
	ends := Offsets{}
	for _, topic := range topics {
		var err error
		ends[topic], err = cluster.Offsets(ctx, topic, 2, sarama.OffsetNewest)
		sandbox.Require(t, err)
	}
	return ends
}

func expectVerdicts(t *testing.T, name string, plan []int, hasID bool, fast, exact verdict) {
	t.Helper()
	switch {
	case fast.rows != exact.rows || !slices.Equal(fast.findings, exact.findings):
		t.Errorf("%s:\nwith digests %+v\nwithout %+v", name, fast, exact)
	case !hasID && fast.cleared > 0, exact.cleared > 0:
		t.Errorf("%s: %d and %d rows are cleared", name, fast.cleared, exact.cleared)
	case hasID && fast.cleared < trafficRows-int64(2*len(plan)):
		t.Errorf("%s: only %d of %d rows are cleared", name, fast.cleared, trafficRows)
	case len(plan) == 0 && len(fast.findings) > 0:
		t.Errorf("%s: a clean pass has %q", name, fast.findings)
	case hasID && len(plan) == 1 && plan[0] < certainDamages && len(fast.findings) == 0:
		t.Errorf("%s: nothing is found", name)
	}
}
