package fix

import (
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// A dead letter may be an event's only copy. It ends only if its own row is in Kafka, and ids are used again.

// rowID has the table in lower case, because a dead letter has its rule's spelling.
type rowID struct{ table, id string }

func newRowID(table, id string) rowID   { return rowID{strings.ToLower(table), id} }
func rowIDOf(e *deadletter.Entry) rowID { return newRowID(e.Table, e.ID) }

// tableRows are the rows that have the ids of some dead letters now.
type tableRows map[rowID]*tableRow

// tableRow is one of them. A nil one is absent.
type tableRow struct {
	topic, key, valueHash, idempotencyKey string // of its record

	finding      verify.Finding
	findingCount int // more than 1 if several rows share the id

	tableVersion *router.Record // what a repair would publish; may be nil
}

func (t tableRows) getOrAdd(id rowID) *tableRow {
	if t[id] == nil {
		t[id] = new(tableRow)
	}
	return t[id]
}

func (t tableRows) addRecord(table, id string, rec *router.Record) {
	row := t.getOrAdd(newRowID(table, id))
	row.topic, row.key, row.idempotencyKey = rec.Topic, string(rec.Key), deadletter.IdempotencyKey(rec)
	row.valueHash = deadletter.HashOf(rec.Value)
}

// addFinding keeps the finding that proves least.
func (t tableRows) addFinding(f verify.Finding) error {
	row := t.getOrAdd(newRowID(f.Table, f.ID))
	row.findingCount++
	provesLess := f.Status != verify.Delivered || f.PublishedByRelay && row.finding.Status == verify.Delivered
	if row.findingCount == 1 || provesLess {
		row.finding = f
	}
	if row.findingCount > 1 { // the record may be another row's
		row.valueHash, row.idempotencyKey = "", ""
	}
	return nil
}

// rowMatch says whether a row is that of a dead letter with its id.
type rowMatch int

const (
	sameRow    rowMatch = iota
	otherRow            // a newer one
	sameIDOnly          // it may be the corrected one or a newer one
)

// match compares a dead letter with the row. latest is the last dead letter with that id.
func (r *tableRow) match(e, latest *deadletter.Entry) rowMatch {
	_, logged := transactionOf(e)
	hasKeys := r.idempotencyKey != "" && e.IdempotencyKey != ""
	switch {
	case hasKeys && r.idempotencyKey == e.IdempotencyKey:
		return sameRow
	case hasKeys:
		return otherRow
	case logged && r.finding.PublishedByRelay && r.finding.Origin == verify.OriginOf(e.Position):
		return sameRow
	case logged && (r.finding.PublishedByRelay || latest.Position != e.Position):
		return otherRow
	case e.Hash != "" && r.valueHash == e.Hash && (r.key == e.Key || e.Key == ""):
		return sameRow
	case !r.finding.PublishedByRelay && latest.Hash == e.Hash: // the relay has not published the row, so it is the one that failed
		return sameRow
	}
	return sameIDOnly
}

// transactionOf returns false for a row that was read from its table, whose position is only its key.
func transactionOf(e *deadletter.Entry) (gtid.GTID, bool) {
	text, _, _ := strings.Cut(e.Position, "#")
	transaction, err := gtid.Parse(text)
	return transaction, err == nil
}
