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
	for name, change := range map[string]func(*runParams){
		"no --since":           func(r *runParams) { r.request.Since = time.Time{} },
		"--strict":             func(r *runParams) { r.request.Strict = true },
		"--from table":         func(r *runParams) { r.request.From = FromTable },
		"--where":              func(r *runParams) { r.request.Where = "TRUE" },
		"--debezium":           func(r *runParams) { r.request.Debezium = true },
		"--ids":                func(r *runParams) { r.selectsByID = true },
		"a trace":              func(r *runParams) { r.request.ID = "1" },
		"pending rows":         func(r *runParams) { r.request.OnlyUnmarked = true },
		"poll mode":            func(r *runParams) { r.Rows.Binlog = nil },
		"a relay that polls":   func(r *runParams) { r.pollingCheckpoint = new(checkpoint.Checkpoint) },
		"a possible loss":      func(r *runParams) { r.losses = loss.List{{}} },
		"an unread checkpoint": func(r *runParams) { r.lossesErr = io.EOF },
	} {
		r := &runParams{Verifier: &Verifier{Rows: &outboxread.Reader{Binlog: new(outboxread.Binlog)}}}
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
