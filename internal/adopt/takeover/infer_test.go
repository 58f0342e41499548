package takeover

import (
	"crypto/md5"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"outbox-relay/config"
)

func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprintf("%+v", got); !strings.Contains(text, want) {
		t.Errorf("want %s in %s", want, text)
	}
}

func sendsTime(layout string) worker {
	return func(s *sending) { s.header("at", s.at.Format(layout)) }
}

func sendsCloudEvents(s *sending) {
	s.header("ce_specversion", "1.0")
	s.header("ce_id", s.row["id"])
	s.header("ce_source", "/shop")
	s.header("ce_type", fmt.Sprint("com.shop.", s.row["event_type"]))
	s.header("ce_time", s.at.Format(time.RFC3339Nano))
	s.header("ce_partitionkey", s.row["aggregate_id"])
}

func looksUpTopic(s *sending) { s.Topic = []string{"sales", "billing", "sales"}[s.n%3] }

// provable are workers for which a rule exists, each with a part of its inference.
var provable = map[string]struct {
	want   string
	worker worker
}{
	"a constant topic": {"Topic:orders Key:{aggregate_id} Value:{payload}", func(*sending) {}},
	"a topic of the only type": {`both topic: "{aggregate_type}.events" and topic: "order.events"`, func(s *sending) {
		s.Topic = "order.events"
	}},
	"a topic of two columns": {"Topic:shop.{aggregate_type}.{event_type|lower}.v1 ", func(s *sending) {
		s.Topic = strings.ToLower(fmt.Sprint("shop.order.", s.row["event_type"], ".v1"))
	}},
	"a topic from a list": {"When:map[event_type:[Placed Shipped]]", looksUpTopic},
	"a default topic": {"Topic:{topic|or:'orders'}", func(s *sending) {
		s.row["topic"] = nil
		if s.n%2 == 0 {
			s.row["topic"], s.Topic = "bills", "bills"
		}
	}},

	"no key":               {"Key: Value:", func(s *sending) { s.Key = nil }},
	"a key in the payload": {"Key:{payload->>$.customer}", func(s *sending) { s.Key = fmt.Append(nil, "c", s.n%17) }},
	"a key with the type": {`both "{aggregate_type}:{aggregate_id}" and "order:{aggregate_id}"`, func(s *sending) {
		s.Key = fmt.Appendf(nil, "order:%s", s.Key)
	}},
	"some keys": {"NullKey:allow", func(s *sending) {
		if s.n%5 == 0 {
			s.row["aggregate_id"], s.Key = nil, nil
		}
	}},
	"the id for a missing key": {"Key:{aggregate_id|or:id}", func(s *sending) {
		if s.n%5 == 0 {
			s.row["aggregate_id"], s.Key = nil, fmt.Append(nil, s.row["id"])
		}
	}},
	"a swapped UUID": {"Proved:[topic key value ref|uuid_swapped]", func(s *sending) {
		id := uuid.UUID(md5.Sum(s.Key))
		s.row["ref"], s.Key = slices.Concat(id[6:8], id[4:6], id[:4], id[8:]), []byte(id.String())
	}},

	"a UUID without dashes in a wide column": {"Key:{ref|replace:", func(s *sending) {
		id := md5.Sum(s.Key)
		s.row["ref"], s.Key = fmt.Sprintf("%x", id), []byte(uuid.UUID(id).String())
	}},
	"a class for each type of a topic": {"{Name:__TypeId__ Value:Parcel}", func(s *sending) {
		looksUpTopic(s)
		s.header("__TypeId__", []string{"Basket", "Settlement", "Parcel"}[s.n%3])
	}},
	"tombstones": {"Tombstone:true", func(s *sending) {
		if s.n%5 == 0 {
			s.row["payload"], s.Value = nil, nil
		}
	}},
	"an envelope": {
		`{{"meta":{{"type":{event_type|json},"v":2}},"at":{created_at|epoch_ms},"data":{payload}}}`,
		func(s *sending) {
			const envelope = `{"meta": {"type": %q, "v": 2}, "at": %d, "data": %s}`
			s.Value = fmt.Appendf(nil, envelope, s.row["event_type"], s.at.UnixMilli(), s.Value)
		},
	},
	"a payload as a string": {`{{"body":{payload|json}}}`, func(s *sending) {
		s.Value = fmt.Appendf(nil, `{"body":%q}`, s.Value)
	}},

	"a header": {"Headers:[{Name:eventType Value:{event_type}} {Name:id Value:{id}}]", func(s *sending) {
		s.header("eventType", s.row["event_type"])
		s.header("baggage", "env=production")
	}},
	"another id": {"Headers:[{Name:id Value:e{id}}]", func(s *sending) { s.header("id", fmt.Sprint("e", s.row["id"])) }},
	"a number by chance": {"{Name:version Value:1} {Name:X-Shard Value:{shard}}", func(s *sending) {
		s.row["shard"] = 1
		s.header("version", 1)
		s.header("X-Shard", 1)
	}},
	"headers in a column": {"Headers:[{Name:* Value:{extra}} {Name:id", func(s *sending) {
		s.row["extra"] = fmt.Sprintf(`{"h%d": "x"}`, s.n%3)
		s.header(fmt.Sprint("h", s.n%3), "x")
	}},
	"a text like a template": {"Value:{{payload}} é {event_type}}}", func(s *sending) {
		s.header("note", fmt.Sprint("{payload} é ", s.row["event_type"], "}"))
	}},
	"a member like a template": {`Key:{extra->>$."a|b}'{c"}`, func(s *sending) {
		s.Key = fmt.Append(nil, "k", s.n*7)
		s.row["extra"] = fmt.Sprintf(`{"a|b}'{c": %q}`, s.Key)
	}},

	"seconds":           {"{created_at|iso8601:0}", sendsTime(time.RFC3339)},
	"milliseconds":      {"{created_at|iso8601:3}", sendsTime("2006-01-02T15:04:05.000Z")},
	"no trailing zeros": {"{created_at|iso8601}", sendsTime(time.RFC3339Nano)},
	"no zone":           {"{created_at|iso8601:6|replace:/Z//}", sendsTime("2006-01-02T15:04:05.000000")},
	"an offset of zero": {"{created_at|iso8601:0|replace:/Z/+00:00/}", sendsTime("2006-01-02T15:04:05-07:00")},
	"Java's digits": {"{created_at|iso8601:6|replace:", func(s *sending) {
		sendsTime("2006-01-02T15:04:05" + []string{"Z", ".000000Z", ".000Z", ".000000Z"}[s.n%4])(s)
	}},
	"a local time": {"Steps:[the header at has a local time", func(s *sending) {
		s.header("at", s.at.Add(-330*time.Minute).UnixMilli())
	}},

	"CloudEvents":             {"ID:{id} Source:/shop Type:com.shop.{event_type} Subject: ", sendsCloudEvents},
	"the time of CloudEvents": {"Timestamp:created_at", sendsCloudEvents},
	"CloudEvents without a key": {"{Name:ce_time Value:{created_at|iso8601}}", func(s *sending) {
		sendsCloudEvents(s)
		s.Key = nil
	}},

	"a partition key": {"PartitionKey:{payload->>$.customer}", func(s *sending) { s.hashed = fmt.Sprint("c", s.n%17) }},
	"some partition keys": {"When:map[tenant:[]]", func(s *sending) {
		if s.n%2 == 0 {
			s.hashed = fmt.Sprint("t", s.n)
		}
		s.row["tenant"] = s.hashed
	}},
	"a partition": {"Partition:shard", func(s *sending) { s.row["shard"], s.Partition = s.n%5, int32(s.n%5) }},
}

func TestTheInferredRuleYieldsEveryRecord(t *testing.T) {
	for name, c := range provable {
		t.Run(name, func(t *testing.T) {
			in := c.worker.infer(t, guessedRule())

			wantText(t, in, c.want)
			if r := c.worker.compare(t, in.Rules...); r.Same != sentRows {
				t.Errorf("%+v", r.Differences)
			}
		})
	}
}

func TestWhatTheRecordsDoNotProveStaysADifference(t *testing.T) {
	processID := uuid.MustParse("6ba7b810-9dad-11d1-80b4-00c04fd430c8")
	for name, c := range map[string]struct {
		part   string
		worker worker
	}{
		"the time of a batch":  {"header at", func(s *sending) { s.header("at", "2026-03-04T06:01:02Z") }},
		"a seasonal offset":    {"header at", sendsTime("2006-01-02T15:04:05+09:00")},
		"the id of a process":  {"header run", func(s *sending) { s.header("run", processID) }},
		"a control character":  {"header h", func(s *sending) { s.header("h", "a\nb") }},
		"the name of a spread": {"header *", func(s *sending) { s.header("*", s.row["payload"]) }},
		"a reserved name":      {"header dead-letter-x", func(s *sending) { s.header("dead-letter-x", "y") }},
		"the worker's own mark": {"header at", func(s *sending) {
			s.row["sent_at"] = s.at.Add(time.Minute)
			s.header("at", s.at.Add(time.Minute).UnixMilli())
		}},
		"a constant in some records": {"header urgent", func(s *sending) {
			if s.n%7 == 0 {
				s.header("urgent", "yes")
			}
		}},
		"a part of the payload": {"value", func(s *sending) { s.Value = fmt.Appendf(nil, `{"total":%d.5}`, s.n) }},
		"partitions in turn":    {"partition", func(s *sending) { s.Partition = int32(s.n % 5) }},
		"topics in turn":        {"topic", func(s *sending) { s.Topic = []string{"a", "b"}[s.n%2] }},
	} {
		t.Run(name, func(t *testing.T) {
			r := c.worker.compare(t, c.worker.infer(t, guessedRule()).Rules...)

			if len(r.Differences) != 1 || r.Differences[0].Part != c.part {
				t.Errorf("%+v", r.Differences)
			}
		})
	}
}

func TestNoTopicIsProvedWhileOthersMayBeUnread(t *testing.T) {
	for _, w := range []worker{func(*sending) {}, looksUpTopic} {
		in := Infer(guessedRule(), []*Result{w.compare(t, guessedRule())}, false)

		wantText(t, in, "Topic:outbox ")
		wantText(t, in, "Proved:[key value]")
	}
}

func TestThePatternsTablesMayEachHaveATopic(t *testing.T) {
	var results []*Result
	for _, tenant := range []string{"t1", "t2"} {
		r := worker(func(s *sending) { s.Topic = tenant + ".events" }).compare(t, guessedRule())
		for _, p := range r.pairs {
			p.table.Schema = tenant
		}
		results = append(results, r)
	}
	guess := guessedRule()
	guess.Table.Schema = "t%"

	wantText(t, Infer(guess, results, true), "Topic:{@database}.events ")
}

func TestAColumnThatTheOldSenderKeepsToItselfIsNotSpread(t *testing.T) {
	guess := guessedRule()
	guess.Headers = []config.Header{{Name: "*", Value: "{metadata}"}}
	for metadata, want := range map[string]string{`{"ip": "a"}`: "Headers:[]", "{}": "Value:{metadata}"} {
		w := worker(func(s *sending) { s.row["metadata"] = metadata })
		wantText(t, w.infer(t, guess), want)
	}
}

func TestAnEmptyPartitionKeyIsHashed(t *testing.T) {
	w, rule := worker(func(s *sending) { s.row["partition_key"] = "" }), guessedRule()
	rule.Topic, rule.Key, rule.PartitionKey = "orders", "{aggregate_id}", "{partition_key}"

	wantText(t, w.compare(t, rule).Differences, "remove partition_key, and set kafka.partitioner: fnv1a")
	if in := w.infer(t, rule); len(in.Rules) != 1 || in.Rules[0].PartitionKey != "" || !in.Partitioners.Proved() {
		t.Errorf("%+v", in)
	}
}

func TestTheFixNamesWhatTheRecordsShow(t *testing.T) {
	for want, w := range map[string]worker{
		`{name: "at", value: "{created_at|iso8601:0}"}`: sendsTime(time.RFC3339),
		"set preset: cloudevents":                       sendsCloudEvents,
		"put a copy of all of tables[0] before it":      looksUpTopic,
		`the records also fit "order.events"`:           provable["a topic of the only type"].worker,
		`set partition_key: "{payload->>$.customer}"`:   provable["a partition key"].worker,
		"builds the value from several columns":         provable["an envelope"].worker,
		"config from-debezium":                          sendsThroughRouter,

		"you can switch despite": func(s *sending) { s.header("at", "2026-03-04T06:01:02Z") },
		`name: "$${env:A}"`:      func(s *sending) { s.header("${env:A}", "b") },
		"mode: structured": func(s *sending) {
			s.Value = fmt.Appendf(nil, `{"specversion": "1.0", "id": "%x", "data": %s}`, md5.Sum(s.Value), s.Value)
		},
	} {
		wantText(t, w.compare(t, guessedRule()).Differences, want)
	}
}

func TestFailedRowsSuggestNoOtherTopic(t *testing.T) {
	c := comparison{kinds: kinds{"state": {"SENT", "ERROR"}}}
	c.Table.Pending = "`state` <> 'SENT'"
	marked := listedRow{name: "marked", values: map[string]uint16{"state": 0}}
	failed := listedRow{name: "failed", values: map[string]uint16{"state": 1}}

	if got := c.markedAlike([]listedRow{failed, marked}, []listedRow{marked}); len(got) != 1 || got[0].name != "marked" {
		t.Errorf("%+v", got)
	}
}

func TestACutTraceFailsTheComparisonWithDebezium(t *testing.T) {
	const trace = "00-0af7651916cd43dd8448eb211c80319c-"
	w := worker(func(s *sending) {
		s.row["ctx"] = "#Tue\ntraceparent=" + trace + "1111111111111111-01\n"
		s.header("traceparent", trace+"2222222222222222-01")
	})
	rule := config.Table{
		Table: guessedRule().Table, Preset: config.PresetDebezium,
		Debezium: config.Debezium{Key: "aggregate_id", Route: "aggregate_type", TopicReplacement: "orders"},
	}
	wantText(t, w.compare(t, rule).Differences, `set trace_column: "ctx"`)

	rule.Debezium.TraceColumn = "ctx"
	if r := w.compare(t, rule); r.Same != sentRows {
		t.Errorf("%+v", r.Differences)
	}
}
