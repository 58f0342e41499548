package verify

import (
	"io"
	"testing"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

func TestOnlyAPlainRangeNarrowsItsTables(t *testing.T) {
	for name, change := range map[string]func(*run){
		"no --since":           func(r *run) { r.request.Since = time.Time{} },
		"--strict":             func(r *run) { r.request.Strict = true },
		"--from table":         func(r *run) { r.request.From = FromTable },
		"--where":              func(r *run) { r.request.Where = "TRUE" },
		"--debezium":           func(r *run) { r.request.Debezium = true },
		"--ids":                func(r *run) { r.named = true },
		"a trace":              func(r *run) { r.request.ID = "1" },
		"pending rows":         func(r *run) { r.request.OnlyUnmarked = true },
		"poll mode":            func(r *run) { r.Rows.Binlog = nil },
		"a relay that polls":   func(r *run) { r.polled = new(checkpoint.Checkpoint) },
		"a possible loss":      func(r *run) { r.losses = loss.List{{}} },
		"an unread checkpoint": func(r *run) { r.lossesErr = io.EOF },
	} {
		r := &run{Verifier: &Verifier{Rows: &outboxread.Reader{Binlog: new(outboxread.Binlog)}}}
		r.request.Since, r.request.From = time.Now(), FromAuto
		if !r.mayNarrowTables() {
			t.Fatal("a plain range reads its whole tables")
		}

		change(r)
		if r.mayNarrowTables() {
			t.Errorf("%s: the tables are narrowed", name)
		}
	}
}
