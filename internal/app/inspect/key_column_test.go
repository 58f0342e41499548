package inspect

import (
	"fmt"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/readback/verify"
)

func TestTraceSearchesTheColumnsThatARuleTakesIDsFrom(t *testing.T) {
	t.Parallel()
	renamed := map[string]string{"idempotency_key": "uuid", "aggregate_id": "order_id"}
	for want, rule := range map[string]config.Table{
		"[idempotency_key] [aggregate_id]":     {},
		"[uuid] [order_id]":                    {Columns: renamed},
		"[idempotency_key] [customer]":         {Key: "{customer|uuid}"},
		"[idempotency_key] [payload->$.order]": {Key: "{payload->$.order}"},
		"[idempotency_key] []":                 {Key: "{tenant}:{order}"},
		"[idempotency_key event] []": {
			Preset: config.PresetNone, Headers: []config.Header{{Name: "id", Value: "{event}"}},
		},
		"[uid idempotency_key] [aggregateid]": {
			Preset: config.PresetDebezium, Debezium: config.Debezium{ID: "uid", Key: "aggregateid"},
		},
	} {
		var q verify.TraceRequest
		addColumnsOfRule(&q, rule)
		if got := fmt.Sprint(q.EventIDColumns, q.KeyColumns); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
