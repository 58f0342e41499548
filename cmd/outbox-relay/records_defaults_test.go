package main

import (
	"fmt"
	"slices"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

//tier:long
func TestEveryWayToStartPublishesTheSameRecords(t *testing.T) {
	t.Parallel()
	r := newTrial(t, sandbox.SharedMySQL(t))
	mysqlExec(t, r.m, "USE "+r.db, r.types(0, "outbox-relay schema"),
		"INSERT INTO outbox_events (aggregate_type, aggregate_id, event_type, payload, idempotency_key, headers) "+
			"VALUES ('"+r.kind+`', '42', 'Placed', '{"total": 99}', 'order-42', '{"source": "shop"}')`)

	byHand := fmt.Sprintf("source: {address: %q, user: relay, password: relay, start: snapshot}\n"+
		"kafka: {brokers: [%q]}\ntables: [{table: %s.outbox_events}]", r.m.Addr(), r.k.Addrs()[0], r.db)
	r.types(0, "echo '"+byHand+"' > outbox-relay.yaml && exec outbox-relay "+runOnce+" --set name="+relayName(t))

	withInit := r.elsewhere()
	withInit.types(0, r.line("init", "outbox_events")+" > outbox-relay.yaml")
	withInit.types(0, "MYSQL_PASSWORD=relay exec outbox-relay "+runOnce)
	r.elsewhere().types(0, r.line(runOnce, "outbox_events"))

	var got []string
	from := relaytest.ConsumeOptions{Brokers: r.k.Addrs(), Topics: []string{"outbox.event." + r.kind}}
	sandbox.Require(t, relaytest.Consume(t.Context(), from, func(m relaytest.Message) error {
		record := fmt.Sprintf("%s %s", m.Key, m.Value)
		for _, h := range m.Headers {
			record += fmt.Sprintf(" %s=%s", h.Key, h.Value)
		}
		got = append(got, record)
		return nil
	}))
	want := `42 {"total": 99} id=1 event_type=Placed aggregate_type=` + r.kind + " idempotency_key=order-42 source=shop " +
		"outbox-relay-position=snapshot:" + r.db + ".outbox_events:1#0"
	if !slices.Equal(got, []string{want, want, want}) {
		t.Errorf("got %q\nwant three times %q", got, want)
	}
}
