package binlog

import (
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
)

// With an archive, the Reader passes the reset first and finds the purged range on a later connect.
func TestAPurgeFoundAfterAResetHasAStartTime(t *testing.T) {
	own, other := gtid.UUID{1}, gtid.UUID{2}
	span := func(server gtid.UUID, first, last int64) *gtid.Set {
		s := new(gtid.Set)
		s.AddRange(gtid.Range{UUID: server, First: first, Last: last})
		return s
	}
	read := time.Unix(1_700_000_000, 0)
	r := &Reader{}
	r.opts.Lost = func(loss.Loss) {}
	r.gtids.seen = span(own, 1, 9)
	r.continueAfterReset(&loss.Loss{Reason: loss.BinlogReset, From: read})
	for server, want := range map[gtid.UUID]time.Time{own: read, other: {}} {
		got := r.gapStartTime(t.Context(), nil, &Server{UUID: own}, span(server, 10, 12))
		if !got.Equal(want) {
			t.Errorf("the purged transactions of %s begin at %v, want %v", server, got, want)
		}
	}
}
