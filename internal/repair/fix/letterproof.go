package fix

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/router"
)

// A dead letter may be an event's only copy. It ends only if its own row is in Kafka, and ids are used again.

type rowID struct{ table, id string }

// tableRows are the rows that have the ids of some dead letters now.
type tableRows map[rowID]*tableRow

// tableRow is one of them. A nil one is absent.
type tableRow struct {
	key, valueHash, idempotencyKey string // of its record

	finding  verify.Finding
	findings int // more than 1 if several rows share the id
}

func (t tableRows) of(id rowID) *tableRow {
	if t[id] == nil {
		t[id] = new(tableRow)
	}
	return t[id]
}

func (t tableRows) addRecord(table, id string, rec *router.Record) {
	row := t.of(rowID{table, id})
	row.key, row.idempotencyKey = string(rec.Key), redrive.IdempotencyKey(rec)
	if rec.Value != nil {
		row.valueHash = fmt.Sprintf("%x", sha256.Sum256(rec.Value))
	}
}

// addFinding keeps the finding that proves least.
func (t tableRows) addFinding(f verify.Finding) error {
	row := t.of(rowID{f.Table, f.ID})
	row.findings++
	if row.findings == 1 || f.Status != verify.Delivered || f.Relayed && row.finding.Status == verify.Delivered {
		row.finding = f
	}
	if row.findings > 1 { // the record may be another row's
		row.valueHash, row.idempotencyKey = "", ""
	}
	return nil
}

// delivery says what a row proves about a dead letter with its id.
type delivery int

const (
	undelivered delivery = iota // Kafka lacks the row too
	delivered                   // Kafka has the dead letter's event
	ofOtherRow                  // the row is a newer one
	byIDAlone                   // Kafka has the row, which may be the corrected one or a newer one
)

// deliveryOf compares a dead letter with the row. latest is the last dead letter with that id.
func (r *tableRow) deliveryOf(e, latest *redrive.Entry) delivery {
	if r == nil || r.findings == 0 || r.finding.Status != verify.Delivered {
		return undelivered
	}
	transaction, _, _ := strings.Cut(e.Position, "#")
	_, err := gtid.Parse(transaction)
	logged := err == nil // the position of a row that was read from its table is only its key
	hasKeys := r.idempotencyKey != "" && e.IdempotencyKey != ""
	switch {
	case hasKeys && r.idempotencyKey == e.IdempotencyKey:
		return delivered
	case hasKeys:
		return ofOtherRow
	case logged && r.finding.Relayed && r.finding.Origin == verify.OriginOf(e.Position):
		return delivered
	case logged && (r.finding.Relayed || latest.Position != e.Position):
		return ofOtherRow
	case e.Hash != "" && r.valueHash == e.Hash && (r.key == e.Key || e.Key == ""):
		return delivered
	case !r.finding.Relayed && latest.Hash == e.Hash: // the relay has not published the row, so it is the one that failed
		return delivered
	}
	return byIDAlone
}
