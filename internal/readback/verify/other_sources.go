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

// sourceGTIDs tells this source's records from those of other sources.
type sourceGTIDs struct {
	own    *gtid.Set
	others map[gtid.UUID]bool // nil if a source did not respond

	lastPosition      []byte // position, and whether it is another source's
	lastIsOtherSource bool
}

// loadSourceGTIDs sets id.origins, if there are other sources. scanned is when the last row was read.
func (id *recordIdentifier) loadSourceGTIDs(ctx context.Context, scanned time.Time) error {
	if id.OtherSources == nil || id.Rows.Binlog == nil || id.store.rowCount == 0 {
		return nil
	}
	if err := backoff.Sleep(ctx, outboxread.CommitDelay-time.Since(scanned)); err != nil {
		return err
	}
	own, err := id.Rows.Executed(ctx)
	id.sourceGTIDs = &sourceGTIDs{own: own}
	if others := id.OtherSources(ctx); others != nil {
		id.sourceGTIDs.others = map[gtid.UUID]bool{}
		for g := range others.Ranges() {
			id.sourceGTIDs.others[g.UUID] = true
		}
	}
	return err
}

// isFromOtherSource reports whether a record's GTID is another source's. One that no source has may be from before this one
// was moved to another server. o may be nil.
func (o *sourceGTIDs) isFromOtherSource(rec *router.Record) bool {
	if o == nil {
		return false
	}
	if text := transactionOf(rec); !bytes.Equal(text, o.lastPosition) {
		g, err := gtid.Parse(string(text))
		o.lastPosition = append(o.lastPosition[:0], text...)
		isGTID := err == nil && g.UUID.Kind() != gtid.KindFile
		o.lastIsOtherSource = isGTID && !o.own.Contains(g) && (o.others == nil || o.others[g.UUID])
	}
	return o.lastIsOtherSource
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

// CrossSourceTally finds records that were counted as delivered for more than one source. The zero value is ready.
type CrossSourceTally struct{ deliveredCounts *entrySorter }

// Add takes the delivered rows of one source.
func (t *CrossSourceTally) Add(ctx context.Context, r *Report) error {
	if t.deliveredCounts == nil {
		t.deliveredCounts = newSorter(r.run.TempDir)
	}
	return r.deliveredCounts.each(ctx, func(e *entry) error { return t.deliveredCounts.add(ctx, e.content, 0, e) }, nil)
}

// Shortfall describes the rows that have no record of their own, or returns "".
func (t *CrossSourceTally) Shortfall(ctx context.Context) (string, error) {
	if t.deliveredCounts == nil {
		return "", nil
	}
	var rows, records, shortfall int64
	var last, example string
	err := t.deliveredCounts.each(ctx, func(e *entry) error {
		rows += e.seq
		records = max(records, e.copies)
		last = e.detail
		return nil
	}, func() error {
		if rows > records {
			shortfall, example = shortfall+rows-records, last
		}
		rows, records = 0, 0
		return nil
	})
	if err != nil || shortfall == 0 {
		return "", err
	}
	return fmt.Sprintf("several sources have identical rows, such as %s, and Kafka has %d too few records for them; "+
		"verify cannot tell which source's rows are missing", example, shortfall), nil
}

// Close releases the temporary file.
func (t *CrossSourceTally) Close() {
	if t.deliveredCounts != nil {
		t.deliveredCounts.Close()
	}
}
