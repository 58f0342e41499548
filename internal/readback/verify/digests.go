package verify

import (
	"context"

	"outbox-relay/internal/readback/prefilter"
)

// A Window's first look compares digests, and joins only the rows that those do not clear. A row is cleared only if
// the joins would call it delivered, and no other row could use its records. See DESIGN.md.

// harmlessFacts are the facts that do not matter once a row has an equal record, packed.
var harmlessFacts = (&facts{
	ids:     hasID | hasRowID | hasUniqueID,
	routing: hasNullValue | hasEmptyKey,
	inexact: headersMayDiffer | valueMayDiffer | mayShareIDAndKey,
	timing:  isInInsertOrder | timeZoneIsAssumed | markingChangedTime,
	state:   awaitsPolling | isUnmarked | hasUnpolledStatus,
	history: coverageIsCertain,
}).pack()

// digestFilter keeps a Window's entries until its first look has read Kafka.
type digestFilter struct {
	*runParams
	topics *topicSet

	prefilter      *prefilter.Filter
	hasRows        bool           // it has a row
	tablesWithRows map[int32]bool // the tables of which a row was added
	expected       []entry
	buf            []byte
}

func newDigestFilter(q *runParams, topics *topicSet) *digestFilter {
	return &digestFilter{runParams: q, topics: topics, prefilter: prefilter.New(q.TempDir, windowBufferSize()), tablesWithRows: map[int32]bool{}}
}

// offerRow reports whether d keeps a row. pair is what it shares with its other origin. d may be nil.
func (d *digestFilter) offerRow(e *entry, pair uint64) (taken bool, err error) {
	if d == nil {
		return false, nil
	}
	side := prefilter.Row
	switch {
	case d.Rows.Binlog == nil:
	case e.kind == kindTableRow:
		side, d.tablesWithRows[e.table] = prefilter.TableRow, true
	case d.tablesWithRows[e.table] && !d.window.insertHasNoRow: // otherwise its rows are deleted at once, or are not read
		side = prefilter.Insert
	}
	if e.ids.has(hasID) && e.pack()&^harmlessFacts == 0 && len(e.packedAlternatives) == 0 && !d.topics.list[e.topic].Compacted {
		if taken, err = d.add(side, e, pair); taken || err != nil {
			d.hasRows = true
			return taken, err
		}
	}
	d.expected = e.appendAllExpected(d.expected[:0])
	for i := range d.expected {
		if err := d.forceFullComparison(&d.expected[i]); err != nil {
			return false, err
		}
	}
	return false, nil
}

// offerRecord reports whether d keeps a record or a dead letter. d may be nil.
func (d *digestFilter) offerRecord(e *entry) (taken bool, err error) {
	if d == nil || !d.hasRows {
		return false, nil
	}
	// A polled row shares its group only with the records that name it, but can use an equal one that names no row.
	grouped := e.owner == 0
	if d.Rows.Binlog == nil {
		grouped = e.owner != 0 || e.ids.has(hasUniqueID) || d.window.positionsAreAmbiguous
	}
	if e.kind == kindRecord && e.ids.has(hasID) && grouped && !d.topics.list[e.topic].Compacted {
		if taken, err = d.add(prefilter.Record, e, 0); taken || err != nil {
			return taken, err
		}
	}
	return false, d.forceFullComparison(e)
}

func (d *digestFilter) add(side prefilter.Side, e *entry, pair uint64) (taken bool, err error) {
	if d.buf = e.encode(d.buf[:0]); len(d.buf) > prefilter.MaxData {
		return false, nil
	}
	return true, d.prefilter.Add(side, prefilter.Digest{Group: e.identity, Content: e.content, Row: pair}, d.buf)
}

// forceFullComparison leaves to the joins all that has the identity of e.
func (d *digestFilter) forceFullComparison(e *entry) error {
	return d.prefilter.Add(prefilter.NeedsComparison, prefilter.Digest{Group: e.identity}, nil)
}

// forwardUnmatched passes on what it cannot clear, and returns the number of the other rows. d may be nil.
func (d *digestFilter) forwardUnmatched(ctx context.Context, to *entryStore) (cleared int64, err error) {
	if d == nil || !d.hasRows {
		return 0, nil
	}
	var e entry
	return d.prefilter.Match(ctx, func(digest prefilter.Digest, data []byte) error {
		if e.decode(data); e.isRow() {
			return to.forwardRow(ctx, &e, digest.Row)
		}
		return to.add(ctx, &e)
	})
}

// close releases the temporary files. d may be nil.
func (d *digestFilter) close() {
	if d != nil {
		d.prefilter.Close()
	}
}
