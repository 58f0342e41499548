package binlog

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
)

// SetBuffers makes the buffers of the stream and of the events inside a payload smaller, so that small events are taken the way of large ones. It
// is called before the first Next.
func SetBuffers(r *Reader, stream, inner int) {
	r.buf.size = stream
	r.buf.inflate = wire.NewInflater(inner)
}

// SetMoveInterval replaces MoveInterval. It is called before the first Next.
func SetMoveInterval(r *Reader, d time.Duration) { r.health.moveInterval = d }

// HasMoved runs one round of an AddressWatch.
func HasMoved(ctx context.Context, l mysqlconn.Login, instance string) bool {
	moved, _ := mysqlconn.FindInstance(ctx, l, instance)
	return moved
}

// LiesBetweenTransactions probes an offset as a start from a file position does.
func LiesBetweenTransactions(ctx context.Context, o Options, file string, offset uint64) (bool, error) {
	o.Login.Address = o.Addresses[0]
	c, err := Dial(ctx, o.Login)
	if err != nil {
		return false, err
	}
	defer c.Close()
	s, err := c.Server(o.Login.Address)
	if err != nil {
		return false, err
	}
	between, _, err := c.inspectOffset(ctx, s, file, offset)
	return between, err
}

// Held gives the bytes that open transactions hold in memory and on disk.
func Held(r *Reader) (memory, disk int64) { return r.buf.mem.Used, r.buf.spool.Used }

// Explained reports whether an error that ended a connection counts as damage or is the server's own word. Any other one is taken for a failure of
// the network, after which the reader tries for ever.
func Explained(err error) bool {
	var s *wire.ServerError
	var lasting *SourceError
	return errors.Is(err, wire.ErrCorrupt) || errors.Is(err, io.EOF) || errors.Is(err, ErrFenced) ||
		errors.As(err, &s) || errors.As(err, &lasting)
}

// Events gives a Reader's way of taking events, apart from cutting packets and comparing checksums: each is handed to take as it stands in a
// binlog file. steps are the transactions of the steps so far.
func Events(tables ...catalog.TableName) (take func(whole []byte) error, steps func() int, err error) {
	r, err := newReader(Options{Name: "events", Addresses: []string{"none"}, Tables: tables, Start: new(gtid.Set), Memory: 1 << 20, RowLimit: 1 << 20})
	if err != nil {
		return nil, nil, err
	}
	r.dump.server, r.gtids.target = &Server{RowMetadata: "FULL"}, new(gtid.Set)
	r.dump.packets = wire.NewPackets(nil, 64, nil)
	count := 0
	take = func(whole []byte) error {
		ev := &r.buf.event
		if err := ev.Header.Parse(whole); err != nil {
			return err
		}
		ev.Body = whole[event.HeaderSize : len(whole)-event.ChecksumSize]
		r.dump.advance(&ev.Header)
		tx, err := r.handle(ev)
		if tx == nil && !r.current.open && r.pending.count >= maxPending {
			tx = r.emitPending()
		}
		if tx != nil {
			count += tx.Transactions
		}
		return err
	}
	return take, func() int { return count + r.pending.count }, nil
}

// SearchForRivals returns a function that runs one round of that search for the server that r reads now.
func SearchForRivals(t *testing.T, r *Reader) func() *servercheck.Finding {
	dump, err := Dial(t.Context(), r.Status().Login)
	if err != nil {
		t.Fatal(err)
	}
	dump.Socket().Close() // the search needs only its login
	m, known := &monitor{opts: &r.opts, health: &r.health, dump: dump, ctx: t.Context()}, suspects{}
	return func() *servercheck.Finding {
		ours, report, err := m.health.inspectAt(m.ctx, m.dump.Login())
		if err != nil {
			t.Fatal(err)
		}
		report.Delay = 0
		return m.findRival(known, ours, report)
	}
}
