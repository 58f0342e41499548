package verify

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// Two sources can have rows with equal records, and one record must not count for both. Its GTID may show whose it is.
// Where it has none, a Tally compares the numbers of rows and records.

// origins tells this source's records from those of other sources.
type origins struct {
	own    *gtid.Set
	others map[gtid.UUID]bool // nil if a source did not respond

	last    []byte // position, and whether it is another source's
	foreign bool
}

// loadOrigins sets id.origins, if there are other sources. scanned is when the last row was read.
func (id *identifier) loadOrigins(ctx context.Context, scanned time.Time) error {
	if id.OtherSources == nil || id.Rows.Binlog == nil || id.ledger.rows == 0 {
		return nil
	}
	if err := backoff.Sleep(ctx, outboxread.CommitDelay-time.Since(scanned)); err != nil {
		return err
	}
	own, err := id.Rows.Executed(ctx)
	id.origins = &origins{own: own}
	if others := id.OtherSources(ctx); others != nil {
		id.origins.others = map[gtid.UUID]bool{}
		for g := range others.Ranges() {
			id.origins.others[g.UUID] = true
		}
	}
	return err
}

// ofOtherSource reports whether a record's GTID is another source's. One that no source has may be from before this one
// was moved to another server. o may be nil.
func (o *origins) ofOtherSource(rec *router.Record) bool {
	if o == nil {
		return false
	}
	if text := transactionOf(rec); !bytes.Equal(text, o.last) {
		g, err := gtid.Parse(string(text))
		o.last = append(o.last[:0], text...)
		isGTID := err == nil && g.UUID.Kind() != gtid.KindFile
		o.foreign = isGTID && !o.own.Contains(g) && (o.others == nil || o.others[g.UUID])
	}
	return o.foreign
}

// transactionOf returns a record's position without the number of the row, or nil. That of a record which was read from
// a table is no GTID.
func transactionOf(rec *router.Record) []byte {
	for _, h := range rec.Headers {
		if h.Key == router.PositionHeader {
			return h.Value[:max(bytes.LastIndexByte(h.Value, '#'), 0)]
		}
	}
	return nil
}

// Tally finds records that were counted as delivered for more than one source. The zero value is ready.
type Tally struct{ claims *sorter }

// Add takes the delivered rows of one source.
func (t *Tally) Add(ctx context.Context, r *Report) error {
	if t.claims == nil {
		t.claims = newSorter(r.run.TempDir)
	}
	return r.claims.each(ctx, func(e *entry) error { return t.claims.add(ctx, e.content, 0, e) }, nil)
}

// Shortfall describes the rows that have no record of their own, or returns "".
func (t *Tally) Shortfall(ctx context.Context) (string, error) {
	if t.claims == nil {
		return "", nil
	}
	var rows, records, short int64
	var last, example string
	err := t.claims.each(ctx, func(e *entry) error {
		rows += e.seq
		records = max(records, e.copies)
		last = e.detail
		return nil
	}, func() error {
		if rows > records {
			short, example = short+rows-records, last
		}
		rows, records = 0, 0
		return nil
	})
	if err != nil || short == 0 {
		return "", err
	}
	return fmt.Sprintf("several sources have identical rows, such as %s, and Kafka has %d too few records for them; "+
		"verify cannot tell which source's rows are missing", example, short), nil
}

// Close releases the temporary file.
func (t *Tally) Close() {
	if t.claims != nil {
		t.claims.Close()
	}
}
