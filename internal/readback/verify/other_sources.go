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

// Two sources can publish equal records to one topic. If each source has an equal row and Kafka has only one record,
// comparing the sources separately would report both rows as delivered. This file prevents that in two ways.
//
// If the record's position header has a GTID, sourceGTIDs finds out which source executed that transaction, and the
// record counts only for that source. For records without a GTID, the verify command adds each source's report to a
// CrossSourceTally, which checks that Kafka has at least as many equal records as all the sources have rows.

// sourceGTIDs distinguishes the records of the compared source from the records of other sources.
type sourceGTIDs struct {
	own    *gtid.Set          // the transactions that this source has executed
	others map[gtid.UUID]bool // the server UUIDs in the other sources' transactions; nil if a source did not respond

	// lastPosition and lastIsOtherSource cache the last result of isFromOtherSource, because consecutive records often
	// share a transaction.
	lastPosition      []byte
	lastIsOtherSource bool
}

// loadSourceGTIDs sets id.sourceGTIDs if the configuration has other sources. It does nothing in poll mode, where
// Rows.Binlog is nil, or if there are no rows to compare. scanned is when the last row was read. The recordIdentifier
// uses the result to decide which row a record may count for.
func (id *recordIdentifier) loadSourceGTIDs(ctx context.Context, scanned time.Time) error {
	if id.OtherSources == nil || id.Rows.Binlog == nil || id.store.rowCount == 0 {
		return nil
	}

	// MySQL shows a committed row a moment before it lists the transaction as executed, so wait for that.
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

// isFromOtherSource reports whether the GTID in a record's position belongs to another source. A GTID that no source
// has does not count as another source's, because the record may be from before this source moved to a new server. If
// another source did not respond, however, every GTID that this source has not executed counts. o may be nil.
func (o *sourceGTIDs) isFromOtherSource(rec *router.Record) bool {
	if o == nil {
		return false
	}

	if text := transactionOf(rec); !bytes.Equal(text, o.lastPosition) {
		g, err := gtid.Parse(string(text))
		o.lastPosition = append(o.lastPosition[:0], text...)
		// KindFile is a binlog file and offset in the form of a GTID. Only real GTIDs are attributed to a source.
		isGTID := err == nil && g.UUID.Kind() != gtid.KindFile
		o.lastIsOtherSource = isGTID && !o.own.Contains(g) && (o.others == nil || o.others[g.UUID])
	}

	return o.lastIsOtherSource
}

// transactionOf returns a record's position header without the row number, such as "uuid:413" for "uuid:413#0". It
// returns nil if there is no such header. If the row was read from its table, the result is not a GTID.
func transactionOf(rec *router.Record) []byte {
	for _, h := range rec.Headers {
		if h.Key == router.PositionHeader {
			return h.Value[:max(bytes.LastIndexByte(h.Value, '#'), 0)]
		}
	}
	return nil
}

// CrossSourceTally detects records that were counted as delivered for more than one source. The zero value is ready to
// use, and the caller must close it.
type CrossSourceTally struct{ deliveredCounts *entrySorter }

// Add adds the delivered rows of one source's report.
func (t *CrossSourceTally) Add(ctx context.Context, r *Report) error {
	if t.deliveredCounts == nil {
		t.deliveredCounts = newSorter(r.run.TempDir)
	}
	return r.deliveredCounts.each(ctx, func(e *entry) error { return t.deliveredCounts.add(ctx, e.content, 0, e) }, nil)
}

// Shortfall returns a message if the sources together have more equal rows than Kafka has records for them. Otherwise
// it returns "".
func (t *CrossSourceTally) Shortfall(ctx context.Context) (string, error) {
	if t.deliveredCounts == nil {
		return "", nil
	}

	// The entries are grouped by content, with one entry for each source. In these entries, seq is the number of rows that
	// the source counted as delivered, copies is the number of equal records that it saw in Kafka, and detail names one of
	// the rows. All sources saw the same records, so rows are summed but records are not.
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
