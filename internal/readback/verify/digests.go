package verify

import (
	"context"

	"outbox-relay/internal/readback/prefilter"
)

// Nearly every pass of the audit finds that all rows are delivered, and sorting all rows and records on disk to learn
// that is wasteful. So the first comparison of a Window, which is the audit's set of rows, goes through a digestFilter.
// The filter groups rows and records by their identity hash (usually topic and id), and package prefilter compares
// their content hashes. A group that has one row and only equal records counts as delivered. All other groups go on to
// the full comparison in join.go.
//
// The shortcut must never change a result. A row may count as delivered here only if the full comparison would agree,
// and if no other row could use the row's records. So whenever the filter declines a row or a record, it also sends the
// affected groups to the full comparison (forceFullComparison).

// harmlessFacts is the packed set of flags that cannot change the status of a row that has an equal record. A row with
// any other flag needs the full comparison.
var harmlessFacts = (&facts{
	ids:     hasID | hasRowID | hasUniqueID,
	routing: hasNullValue | hasEmptyKey,
	inexact: headersMayDiffer | valueMayDiffer | mayShareIDAndKey,
	timing:  isInInsertOrder | timeZoneIsAssumed | markingChangedTime,
	state:   awaitsPolling | isUnmarked | hasUnpolledStatus,
	history: coverageIsCertain,
}).pack()

// digestFilter keeps the rows and records of a Window until Kafka has been read for the first time. Other comparisons
// have a nil *digestFilter, which takes nothing.
//
// The Window offers all rows (offerRow), then all records (offerRecord), and then calls forwardUnmatched. "Taken" means
// only that the prefilter stores the item. If the item's group does not match, forwardUnmatched hands its rows and
// records to the full comparison after all. A group of only taken records is dropped, because no row can use them.
type digestFilter struct {
	*runParams
	topics *topicSet

	prefilter      *prefilter.Filter
	hasRows        bool           // the prefilter has taken at least one row
	tablesWithRows map[int32]bool // the tables from which a row was offered, by number
	expected       []entry        // a buffer that offerRow reuses
	buf            []byte         // a buffer that add reuses
}

func newDigestFilter(q *runParams, topics *topicSet) *digestFilter {
	return &digestFilter{
		runParams: q, topics: topics, prefilter: prefilter.New(q.TempDir, windowBufferSize()),
		tablesWithRows: map[int32]bool{},
	}
}

// offerRow reports whether the filter has taken a row. If not, the caller must add the row to the full comparison. pair
// is the hash that a table's row shares with its INSERT. It differs from e.identity, which a row shares with its
// records. d may be nil.
func (d *digestFilter) offerRow(e *entry, pair uint64) (taken bool, err error) {
	if d == nil {
		return false, nil
	}

	// side tells the prefilter whether the row comes once or twice:
	//   - TableRow and Insert are the two versions of a row in binlog mode. A group matches only if it has both, with the
	//     same pair hash. A missing version therefore only costs a full comparison.
	//   - Row is a row that comes once, as every row does in poll mode. An INSERT comes alone if no row of its table has
	//     been offered, or if the audit has read only the key of this row from the table (insertHasNoRow).
	side := prefilter.Row
	switch {
	case d.Rows.Binlog == nil:
	case e.kind == kindTableRow:
		side, d.tablesWithRows[e.table] = prefilter.TableRow, true
	case d.tablesWithRows[e.table] && !d.audit.insertHasNoRow:
		side = prefilter.Insert
	}

	// The filter takes a row that has an id to group by, only harmless flags, and only one expected record. It takes
	// nothing from a compacted topic, where the row's record may be needed to explain the absence of an older row of its
	// key.
	if e.ids.has(hasID) && e.pack()&^harmlessFacts == 0 && len(e.packedAlternatives) == 0 &&
		!d.topics.list[e.topic].Compacted {
		if taken, err = d.add(side, e, pair); taken || err != nil {
			d.hasRows = true
			return taken, err
		}
	}

	// This row needs the full comparison. So does every group that has a record which the row could use.
	d.expected = e.appendAllExpected(d.expected[:0])
	for i := range d.expected {
		if err := d.forceFullComparison(&d.expected[i]); err != nil {
			return false, err
		}
	}
	return false, nil
}

// offerRecord reports whether the filter has taken a record. If not, the caller must add the record to the full
// comparison. The filter never takes a dead letter, which sends its whole group to the full comparison. d may be nil.
//
// If the filter has taken no row, no group can match, so it takes no records either.
func (d *digestFilter) offerRecord(e *entry) (taken bool, err error) {
	if d == nil || !d.hasRows {
		return false, nil
	}

	// grouped is true if the record's group is enough to decide which row may use the record.
	//   - In binlog mode, groups ignore the owner. So a record with an owner needs the full comparison.
	//   - In poll mode, rows are grouped by owner where they have one. A record without an owner is then outside the group
	//     of a row that may use it, and needs the full comparison. The exceptions are the two cases in which the rows have
	//     no owners either: the id is unique, or position headers do not identify rows in this pass.
	grouped := e.owner == 0
	if d.Rows.Binlog == nil {
		grouped = e.owner != 0 || e.ids.has(hasUniqueID) || d.audit.positionsAreAmbiguous
	}

	if e.kind == kindRecord && e.ids.has(hasID) && grouped && !d.topics.list[e.topic].Compacted {
		// Only rows have a pair hash, so a record passes 0.
		if taken, err = d.add(prefilter.Record, e, 0); taken || err != nil {
			return taken, err
		}
	}
	return false, d.forceFullComparison(e)
}

// add stores an entry in the prefilter, and reports false if the entry is too large for that. The whole entry is
// encoded, so that forwardUnmatched can restore it for the full comparison.
func (d *digestFilter) add(side prefilter.Side, e *entry, pair uint64) (taken bool, err error) {
	if d.buf = e.encode(d.buf[:0]); len(d.buf) > prefilter.MaxData {
		return false, nil
	}
	return true, d.prefilter.Add(side, prefilter.Digest{Group: e.identity, Content: e.content, Row: pair}, d.buf)
}

// forceFullComparison makes all rows and records that have the identity hash of e go to the full comparison.
func (d *digestFilter) forceFullComparison(e *entry) error {
	return d.prefilter.Add(prefilter.NeedsComparison, prefilter.Digest{Group: e.identity}, nil)
}

// forwardUnmatched compares the digests, and returns how many rows they show to be delivered. It hands the remaining
// rows and records to the store for the full comparison. d may be nil.
func (d *digestFilter) forwardUnmatched(ctx context.Context, to *entryStore) (matched int64, err error) {
	if d == nil || !d.hasRows {
		return 0, nil
	}

	var e entry
	return d.prefilter.Match(ctx, func(digest prefilter.Digest, data []byte) error {
		if e.decode(data); e.isRow() {
			// digest.Row is the pair hash, by which the store merges a table's row with its INSERT.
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
