package fix

import (
	"strings"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// A dead letter may be the only copy of an event, so fix may close it as delivered only if its own row is in Kafka. The
// row's id is not enough to show that, because ids can be reused. For example, row 7 gets a dead letter, the table is
// truncated, and the relay publishes a new row 7. Kafka then has a row 7, but not the dead letter's event.
//
// This file decides whether the row that has a dead letter's id today is the dead letter's own row.
// dead_letters_lookup.go fills tableRows from a comparison with Kafka, and tableRow.classify calls match. Only the
// result sameRow lets fix close the dead letter because the row is in Kafka, or send the row in the dead letter's
// place. A wrong sameRow can therefore lose an event.

// rowID identifies a row by its table and id. The table name is in lower case, because a dead letter spells the name as
// its rule does, which may differ from MySQL's spelling.
type rowID struct{ table, id string }

func newRowID(table, id string) rowID   { return rowID{strings.ToLower(table), id} }
func rowIDOf(e *deadletter.Entry) rowID { return newRowID(e.Table, e.ID) }

// tableRows has the rows that currently have the ids of some dead letters.
type tableRows map[rowID]*tableRow

// tableRow describes one row and its state in Kafka. A nil *tableRow means that no row with the id was found.
type tableRow struct {
	topic, key, valueHash, idempotencyKey string // from the record that the rules build for the row now

	finding      verify.Finding // the result of comparing the row with Kafka
	findingCount int            // more than 1 if several rows share the id

	// tableVersion is the record that a repair would publish, or nil if it was not built. A batch keeps these records only
	// up to maxTableVersionBytes, so tableVersion can be nil although the row can be published.
	tableVersion *router.Record
}

func (t tableRows) getOrAdd(id rowID) *tableRow {
	if t[id] == nil {
		t[id] = new(tableRow)
	}
	return t[id]
}

// addRecord stores the parts of a row's record that match compares with a dead letter.
func (t tableRows) addRecord(table, id string, rec *router.Record) {
	row := t.getOrAdd(newRowID(table, id))
	row.topic, row.key, row.idempotencyKey = rec.Topic, string(rec.Key), deadletter.IdempotencyKey(rec)
	row.valueHash = deadletter.HashOf(rec.Value)
}

// addFinding stores a row's finding. If several rows share the id, it keeps the finding that is least favorable to
// closing the dead letter: a row that is not delivered comes first, and then a row that the relay has published by
// itself.
func (t tableRows) addFinding(f verify.Finding) error {
	row := t.getOrAdd(newRowID(f.Table, f.ID))
	row.findingCount++
	// A row that the relay has published by itself proves less than one that a repair has published, because it may be a
	// newer row. It replaces the stored finding only if that finding is "delivered" too.
	provesLess := f.Status != verify.Delivered || f.PublishedByRelay && row.finding.Status == verify.Delivered
	if row.findingCount == 1 || provesLess {
		row.finding = f
	}

	// With several rows, the stored record may belong to the wrong row, so it must not be used for matching.
	if row.findingCount > 1 {
		row.valueHash, row.idempotencyKey = "", ""
	}
	return nil
}

// rowMatch says whether a row is the one for which a dead letter with the same id was written.
type rowMatch int

const (
	sameRow    rowMatch = iota // the dead letter's own row
	otherRow                   // a newer row that has reused the id
	sameIDOnly                 // either the dead letter's row after a correction, or a newer row
)

// match decides whether r is the row of the dead letter e. latest is the newest dead letter with the same row id, which
// may be e itself.
//
// The first test that applies decides. Idempotency keys and positions come first, because they identify an event,
// whereas two events can have equal values. For example, e is for row 7 at A:10#0, and the relay has published a row 7
// from A:25#0. Without idempotency keys, the result is otherRow even if the values are equal.
func (r *tableRow) match(e, latest *deadletter.Entry) rowMatch {
	_, _, logged := poison.ParsePosition(e.Position)
	hasKeys := r.idempotencyKey != "" && e.IdempotencyKey != ""
	switch {
	// If both have an idempotency key, the keys decide.
	case hasKeys && r.idempotencyKey == e.IdempotencyKey:
		return sameRow
	case hasKeys:
		return otherRow

	// If the dead letter's row came from the binlog (logged), positions decide. A record or a newer dead letter from
	// another position belongs to a second INSERT with the same id.
	case logged && r.finding.PublishedByRelay && r.finding.Origin == verify.OriginOf(e.Position):
		return sameRow
	case logged && (r.finding.PublishedByRelay || latest.Position != e.Position):
		return otherRow

	// The row still has the dead letter's value and key. Hash is empty if the dead letter's value was null or could not be
	// built, and then proves nothing. The key is not compared if the dead letter has none.
	case e.Hash != "" && r.valueHash == e.Hash && (r.key == e.Key || e.Key == ""):
		return sameRow

	// A newer row with this id would have been published by the relay, or would have a newer dead letter with another
	// value. Neither has happened, so this is the row that failed, although the operator may have corrected it since.
	case !r.finding.PublishedByRelay && latest.Hash == e.Hash:
		return sameRow
	}
	return sameIDOnly
}
