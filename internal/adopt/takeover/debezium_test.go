package takeover

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/config"
)

func sendsContext(s *sending) {
	s.header("__debezium.context.connectorName", "mysql")
	s.header("__debezium.context.taskId", 0)
	s.header("__debezium.context.runId", "0193a5f2-7c1e-7d42-9a55-3f1b6c0de7a1")
}

func sendsThroughRouter(s *sending) {
	s.header("id", s.row["id"])
	sendsContext(s)
}

// sendsUnrouted imitates a connector without the router, for a table with a JSON column and a DATETIME(6). The layout
// of the value has a verb for the row.
func sendsUnrouted(layout string) worker {
	return func(s *sending) {
		row := fmt.Sprintf(`{"id":%d,"aggregate_id":%q,"payload":%q,"created_at":%d}`,
			s.row["id"], s.Key, s.Value, s.at.UnixMicro())
		s.row["payload"] = strings.NewReplacer(":", ": ", ",", ", ").Replace(string(s.Value))
		s.Topic, s.Key, s.Value = "p.shop.outbox", fmt.Appendf(nil, `{"id":%d}`, s.row["id"]), fmt.Appendf(nil, layout, row)
		sendsContext(s)
	}
}

func debeziumRule() config.Table {
	return config.Table{
		Table: guessedRule().Table, Preset: config.PresetDebezium,
		Debezium: config.Debezium{Key: "aggregate_id", Route: "aggregate_type"},
	}
}

func TestAConnectorWithoutTheRouterGetsARule(t *testing.T) {
	const (
		row = `{{"id":{id},"aggregate_id":{aggregate_id|json},"payload":{payload|json},` +
			`"created_at":{created_at|epoch_us}}}`
		event = `{"after":%s,"source":{"connector":"mysql","ts_ms":7,"file":"binlog.000002"},"op":"c"}`
	)
	for name, c := range map[string]struct{ layout, value, unfit string }{
		"flat rows":     {"%s", row, ""},
		"change events": {event, `{{"after":` + row + `,"op":"c"}}`, "$.source"},
		"change events with schemas": {
			`{"schema":{"type":"struct","fields":[],"optional":false},"payload":` + event + "}",
			`{{"payload":{{"after":` + row + `,"op":"c"}}}}`, "$.payload.source, $.schema",
		},
	} {
		for _, guess := range []config.Table{guessedRule(), debeziumRule()} {
			t.Run(name+" from preset "+guess.Preset, func(t *testing.T) {
				w := sendsUnrouted(c.layout)
				in := w.infer(t, guess)
				wantText(t, in.Rules, `Topic:p.shop.outbox Key:{{"id":{id}}} Value:`+c.value+" ")
				wantText(t, in.Rules, "Headers:[{Name:id Value:{id}}]")

				r := w.compare(t, in.Rules...)
				wantText(t, r.Notes, "__debezium.context.runId")
				if c.unfit != "" {
					wantText(t, in.Steps, "no column matches "+c.unfit+" in")
					wantText(t, r.Differences, ", in "+c.unfit+";")
				} else if r.Same != sentRows || len(in.Steps) > 0 {
					t.Errorf("%+v, %q", r.Differences, in.Steps)
				}

				if all := fmt.Sprint(in, r.Differences, w.compare(t, guess).Differences); strings.Contains(all, "from-debezium") {
					t.Errorf("the advice leads to a command that refuses this connector: %s", all)
				}
			})
		}
	}
}

func TestTheRoutersRecordsStillNeedTheirContextHeaders(t *testing.T) {
	w := worker(sendsThroughRouter)
	wantText(t, w.compare(t, guessedRule()).Differences, "Part:header __debezium.context.taskId")
	if in := w.infer(t, guessedRule()); len(in.Rules) > 0 || !strings.Contains(fmt.Sprint(in.Warnings), "from-debezium") {
		t.Errorf("%+v", in)
	}
}

func TestOnlyTheFormattingOfJSONInAStringMayDiffer(t *testing.T) {
	const own = `{"a":{"p":"{\"n\": 1}"},"b":2}`
	for other, want := range map[string]bool{
		`{"b":2,"a":{"p":"{\"n\":1}"}}`:       true,
		`{"a":{"p":"{\"n\":2}"},"b":2}`:       false,
		`{"a":{"p":{"n":1}},"b":2}`:           false,
		`{"a":{"p":"{\"n\":1}"},"b":"2"}`:     false,
		`{"a":{"p":"{\"n\":1}"}}`:             false,
		`{"a":{"p":"{\"n\":1}"},"b":2,"c":3}`: false,
		`{"a":{"p":"{\"n\":1}"},"b":2} x`:     false,
		`text`:                                false,
	} {
		if got := sameMembers(texts{[]byte(own), []byte(other)}, 0); got != want {
			t.Errorf("%s: got %t", other, got)
		}
	}
}
