package relay

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
)

// Room is the part of a session that bounds the transactions in flight.
type Room struct {
	progress *progress
	limit    int
	sink     sink.Sink
}

// NewRoom makes a Room for at most limit transactions.
func NewRoom(limit int, sink sink.Sink) *Room {
	return &Room{newProgress(checkpoint.NewTracker(&gtid.Set{})), limit, sink}
}

// Begin waits for room and opens a transaction with one record.
func (r *Room) Begin(ctx context.Context, id gtid.Range) (seq uint64, err error) {
	if err := r.progress.waitRoom(ctx, r.limit, r.sink); err != nil {
		return 0, err
	}
	seq = r.progress.tracker.Begin(checkpoint.Transaction{Ranges: []gtid.Range{id}})
	r.progress.tracker.Published(seq, 1)
	return seq, nil
}

// Close closes it, and Acked acknowledges its record from another goroutine.
func (r *Room) Close(seq uint64)    { r.progress.wakeIfAdvanced(r.progress.tracker.Close(seq)) }
func (r *Room) Acked(seqs []uint64) { r.progress.acked(seqs) }

// Done returns how many rows of a transaction b counts as published.
func Done(b checkpoint.Begun, gtid string, commitMicros int64) int {
	return partialTransactions{{Begun: b}}.publishedRowCount([]byte(gtid), commitMicros, slog.New(slog.DiscardHandler))
}

// SkipApplies reports whether a stored skip passes a poison row.
func SkipApplies(stored, row checkpoint.Skip) bool {
	skips := newRowSkips([]checkpoint.Skip{stored})
	name, _ := poison.CutPosition(row.Position)
	skips.dropStale([]byte(name), row.CommitMicros)
	return skips.find(row.Position, row.Table, string(row.ID)) != nil
}

// OpenPump opens a session without running it. It returns the publish method of its pump, set to a transaction's row.
func OpenPump(
	o Options, transaction string, row binlog.Row, alone bool,
) (func(context.Context, int64) (bool, error), error) {
	r, err := New(o)
	if err != nil {
		return nil, err
	}
	s, err := newSession(r, nil, &checkpoint.Checkpoint{GTIDSet: &gtid.Set{}}, 1)
	if err != nil {
		return nil, err
	}
	if err := s.open(prometheus.NewRegistry()); err != nil {
		return nil, err
	}
	id, err := gtid.Parse(transaction)
	if err != nil {
		return nil, err
	}
	ranges := []gtid.Range{{UUID: id.UUID, First: id.Number, Last: id.Number}}
	s.pump.from = origin{seq: s.tracker.Begin(checkpoint.Transaction{Ranges: ranges}), name: []byte(transaction)}
	s.pump.row, s.pump.from.fromBinlog, s.pump.from.countsAlone = row, true, alone
	return s.pump.publishRow, nil
}
