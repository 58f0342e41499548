package scaffold

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
)

func TestAColumnSuchAsOrderIDIsNotOverlookedAsTheKey(t *testing.T) {
	const plain = "event_id key, payload json, "
	for name, c := range map[string]struct {
		columns, payload string
		unique           []string
		key, step        string
	}{
		"one column":          {columns: plain + "order_id char", key: "{order_id}"},
		"camel case":          {columns: plain + "orderId int", key: "{orderId}"},
		"no id":               {columns: "payload json, order_id char", key: "{order_id}"},
		"a usual name first":  {columns: plain + "order_id char, aggregate_id char", key: "{aggregate_id}"},
		"the row's own id":    {columns: "order_id key, payload json, cart_id char", key: "{cart_id}"},
		"a unique column":     {columns: plain + "order_id char", unique: []string{"order_id"}, key: "{event_id}"},
		"in a unique pair":    {columns: plain + "order_id char", unique: []string{"order_id", "n"}, key: "{order_id}"},
		"ids of other things": {columns: plain + "trace_id char, worker_id int, type_id int", key: "{event_id}"},
		"also in the payload": {columns: plain + "order_id char", payload: `{"orderId":1,"userId":2}`, key: "{order_id}"},
		"two columns": {
			columns: plain + "order_id char, user_id int", key: "{order_id}",
			step: "any of order_id, user_id; the rule takes order_id; if that is right, use the printed file as it is",
		},
		"the payload repeats the second": {
			columns: plain + "tenant_id int, order_id char", payload: `{"orderId":1}`,
			key: "{order_id}", step: "any of tenant_id, order_id;",
		},
		"the payload has another": {
			columns: plain + "tenant_id int", payload: `{"orderId":1}`,
			key: "{tenant_id}", step: "any of tenant_id, or the payload's orderId;",
		},
	} {
		t.Run(name, func(t *testing.T) {
			outbox := newTable("a.outbox", c.columns)
			outbox.described.Indexes = []catalog.Index{{Columns: c.unique, Unique: true}}
			if c.payload != "" {
				outbox.with("payload", c.payload)
			}

			p := propose(t, config.ModeBinlog, "", outbox)
			if got := p.Config.Tables[0].Key; got != c.key {
				t.Errorf("the key is %s, want %s", got, c.key)
			}
			wantLine(t, p.Steps, c.step)
		})
	}
}
