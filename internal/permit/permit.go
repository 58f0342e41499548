package permit

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/poison"
)

// This file builds the permit that fix sends to a halted relay, and carries it from the HTTP request to the relay. The
// relay can move past a lost row (State.IsLost) only by discarding it, and the operator must ask for that.
//
// For example, a count has the rows 1 (corrected), 2 (corrected), 3 (still poison) and 4 (corrected). The permit
// normally lists only 1 and 2, so the relay publishes those and halts again at 3. If the operator has chosen to discard
// rows, the permit lists all four, and the relay discards 3.

const (
	// MaxRows is the largest number of rows in a count. It bounds the memory that a permit takes.
	MaxRows = 50_000
	// MaxPermitBytes is the largest size of a permit's JSON that Read accepts.
	MaxPermitBytes = 32 << 20
)

// Count is the result of searching the binlog after a checkpoint for poison rows.
type Count struct {
	// Rows are the rows at which the relay would halt, in commit order. HasMore is set if there are more than MaxRows.
	Rows    Rows
	HasMore bool
	// Through is the server's set of executed transactions at the end of the count.
	Through *gtid.Set
	// ResumesPermit is set if an earlier permit covered transactions after the checkpoint, for example because the relay
	// restarted while it was applying that permit.
	ResumesPermit bool
	// LargestRecord has the size of each topic's largest record, in bytes.
	LargestRecord map[string]int
	// Limits has the size limit of each topic for which a record was too large.
	Limits map[string]recordsize.Limit
}

// Permit lists the poison rows that a relay may move past without halting. The relay publishes the table's version of
// each row in the state Corrected, and publishes nothing for the other listed rows.
type Permit struct {
	Rows Rows `json:"rows"`
	// Through and Limits are copied from the Count. The relay stores them in its rule history, so that verify and the
	// audit can later explain why the inserted values are not in Kafka.
	Through *gtid.Set                   `json:"through"`
	Limits  map[string]recordsize.Limit `json:"limits,omitempty"`
}

// FirstWaitingIndex returns the index of the first row that the relay has not moved past, given that its halt reports
// c.Rows[halt].
//
// That is usually halt itself. However, Kafka refuses oversized records after they were sent, so several partitions can
// each stop at their own oversized row. The halt reports the row whose broker responded first, which may not be the
// earliest. In that case the result is the first oversized row.
func (c *Count) FirstWaitingIndex(halt int) int {
	refused := slices.IndexFunc(c.Rows[:halt], func(r Row) bool { return r.Reason == poison.TooLarge })
	if refused >= 0 && c.Rows[halt].Reason == poison.TooLarge {
		return refused
	}
	return halt
}

// BuildPermit returns the permit for a relay that is waiting at c.Rows[first]. remaining has the permit's rows from
// that row on. Unless giveUp is set, the permit ends before the first lost row.
//
// The permit also lists the corrected rows before c.Rows[first]. The relay has already moved past them, but it reads
// them again if a stalled topic has kept its checkpoint back. Lost rows before c.Rows[first] are never listed, because
// fix does not show them to the operator, who therefore has not agreed to discard them.
func (c *Count) BuildPermit(first int, giveUp bool) (_ *Permit, remaining Rows) {
	remaining = c.Rows[first:]
	if end := slices.IndexFunc(remaining, func(r Row) bool { return r.State.IsLost() }); end >= 0 && !giveUp {
		remaining = remaining[:end]
	}

	rows := slices.Concat(c.Rows[:first].In(Corrected, AlreadyPublished), remaining)
	return &Permit{Rows: rows, Through: c.Through, Limits: c.Limits}, remaining
}

// Read decodes and validates the JSON of a permit.
func Read(r io.Reader) (*Permit, error) {
	var p Permit
	if err := json.NewDecoder(io.LimitReader(r, MaxPermitBytes)).Decode(&p); err != nil {
		return nil, fmt.Errorf("the permit is not JSON of at most %d MiB: %w", MaxPermitBytes>>20, err)
	}

	// These are all the states that a row can have, so any other row makes the permit invalid.
	known := len(p.Rows.In(Corrected, AlreadyPublished, StillPoison, Gone))
	rowsAreValid := known == len(p.Rows) && known > 0 && known <= MaxRows
	if p.Through == nil || !rowsAreValid {
		return nil, fmt.Errorf("the permit needs a position, and 1 to %d rows with known states", MaxRows)
	}
	return &p, nil
}
