package verify

import (
	"context"

	"outbox-relay/internal/readback/prefilter"
)

// A Window's first look compares digests, and joins only the rows that those do not clear. A row is cleared only if
// the joins would call it delivered, and no other row could use its records. See DESIGN.md.

// clearable are the facts that do not matter once a row has an equal record, packed.
var clearable = (&facts{
	ids:     hasID | rowID | uniqueID,
	shape:   nullValue | emptyKey,
	loose:   looseHeaders | looseValue | ambiguous,
	timing:  ordered | assumedZone | restamped,
	state:   waiting | unmarked | foreignStatus,
	history: eraProved,
}).pack()

// digests keeps a Window's entries until its first look has read Kafka.
type digests struct {
	*question
	topics *topicSet

	sieve     *prefilter.Filter
	used      bool           // it has a row
	tableRows map[int32]bool // the tables of which a row was added
	forms     []entry
	buf       []byte
}

func newDigests(q *question, topics *topicSet) *digests {
	return &digests{question: q, topics: topics, sieve: prefilter.New(q.TempDir, smallMemory()), tableRows: map[int32]bool{}}
}

// takeRow reports whether d keeps a row. pair is what it shares with its other origin. d may be nil.
func (d *digests) takeRow(e *entry, pair uint64) (taken bool, err error) {
	if d == nil {
		return false, nil
	}
	side := prefilter.Row
	switch {
	case d.Rows.Binlog == nil:
	case e.kind == kindTableRow:
		side, d.tableRows[e.table] = prefilter.TableRow, true
	case d.tableRows[e.table] && !d.window.alone: // otherwise its rows are deleted at once, or are not read
		side = prefilter.Insert
	}
	if e.ids.has(hasID) && e.pack()&^clearable == 0 && len(e.forms) == 0 && !d.topics.list[e.topic].Compacted {
		if taken, err = d.add(side, e, pair); taken || err != nil {
			d.used = true
			return taken, err
		}
	}
	d.forms = e.appendForms(d.forms[:0])
	for i := range d.forms {
		if err := d.obstruct(&d.forms[i]); err != nil {
			return false, err
		}
	}
	return false, nil
}

// takeRecord reports whether d keeps a record or a dead letter. d may be nil.
func (d *digests) takeRecord(e *entry) (taken bool, err error) {
	if d == nil || !d.used {
		return false, nil
	}
	// A polled row shares its group only with the records that name it, but can use an equal one that names no row.
	grouped := e.owner == 0
	if d.Rows.Binlog == nil {
		grouped = e.owner != 0 || e.ids.has(uniqueID) || d.window.unplaced
	}
	if e.kind == kindRecord && e.ids.has(hasID) && grouped && !d.topics.list[e.topic].Compacted {
		if taken, err = d.add(prefilter.Record, e, 0); taken || err != nil {
			return taken, err
		}
	}
	return false, d.obstruct(e)
}

func (d *digests) add(side prefilter.Side, e *entry, pair uint64) (taken bool, err error) {
	if d.buf = e.encode(d.buf[:0]); len(d.buf) > prefilter.MaxData {
		return false, nil
	}
	return true, d.sieve.Add(side, prefilter.Digest{Group: e.identity, Content: e.content, Row: pair}, d.buf)
}

// obstruct leaves to the joins all that has the identity of e.
func (d *digests) obstruct(e *entry) error {
	return d.sieve.Add(prefilter.NeedsComparison, prefilter.Digest{Group: e.identity}, nil)
}

// sift passes on what it cannot clear, and returns the number of the other rows. d may be nil.
func (d *digests) sift(ctx context.Context, to *ledger) (cleared int64, err error) {
	if d == nil || !d.used {
		return 0, nil
	}
	var e entry
	return d.sieve.Match(ctx, func(digest prefilter.Digest, data []byte) error {
		if e.decode(data); e.isRow() {
			return to.joinRow(ctx, &e, digest.Row)
		}
		return to.add(ctx, &e)
	})
}

// close releases the temporary files. d may be nil.
func (d *digests) close() {
	if d != nil {
		d.sieve.Close()
	}
}
