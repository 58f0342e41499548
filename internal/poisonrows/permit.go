package poisonrows

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/recordsize"
)

const (
	// MaxRows bounds a count, and so the memory of a permit.
	MaxRows = 50_000
	// MaxPermitBytes bounds the JSON of a permit.
	MaxPermitBytes = 32 << 20
)

// Count is what the binlog has after a checkpoint.
type Count struct {
	// Rows are those at which the relay would halt. More is set if further ones follow.
	Rows    Rows
	HasMore bool
	// Through has the transactions that were read.
	Through *gtid.Set
	// ResumesPermit is set if an earlier permit has covered some of them.
	ResumesPermit bool
	// LargestRecord has the size of each topic's largest record, in bytes.
	LargestRecord map[string]int
	// Limits are those of the topics for which rows are TooLarge.
	Limits map[string]recordsize.Limit
}

// Permit lets a relay pass some rows. It publishes the corrected ones, and leaves out the others.
type Permit struct {
	Rows Rows `json:"rows"`
	// These are as in Count.
	Through *gtid.Set                   `json:"through"`
	Limits  map[string]recordsize.Limit `json:"limits,omitempty"`
}

// FirstWaitingIndex returns the index of the first row that a relay has not passed, if it is halted at c.Rows[halt]. Each
// partition stops at its own oversized row, and the halt names the one whose broker has responded first.
func (c *Count) FirstWaitingIndex(halt int) int {
	refused := slices.IndexFunc(c.Rows[:halt], func(r Row) bool { return r.Reason == TooLarge })
	if refused >= 0 && c.Rows[halt].Reason == TooLarge {
		return refused
	}
	return halt
}

// BuildPermit returns the permit for a relay that waits at c.Rows[first], and its part from that row on. Unless giveUp is
// set, it ends before the first row that would be lost.
//
// The relay has passed the rows before the first, but reads them again if a stalled topic has kept its checkpoint back.
// No plan names them, so none of them is given up.
func (c *Count) BuildPermit(first int, giveUp bool) (_ *Permit, remaining Rows) {
	remaining = c.Rows[first:]
	if end := slices.IndexFunc(remaining, func(r Row) bool { return r.State.IsLost() }); end >= 0 && !giveUp {
		remaining = remaining[:end]
	}

	rows := slices.Concat(c.Rows[:first].In(Corrected, AlreadyPublished), remaining)
	return &Permit{Rows: rows, Through: c.Through, Limits: c.Limits}, remaining
}

// ReadPermit decodes the JSON of a permit.
func ReadPermit(r io.Reader) (*Permit, error) {
	var p Permit
	if err := json.NewDecoder(io.LimitReader(r, MaxPermitBytes)).Decode(&p); err != nil {
		return nil, fmt.Errorf("the permit is not JSON of at most %d MiB: %w", MaxPermitBytes>>20, err)
	}

	known := len(p.Rows.In(Corrected, AlreadyPublished, StillPoison, Gone))
	rowsAreValid := known == len(p.Rows) && known > 0 && known <= MaxRows
	if p.Through == nil || !rowsAreValid {
		return nil, fmt.Errorf("the permit needs a position, and 1 to %d rows with known states", MaxRows)
	}
	return &p, nil
}

type permitKey struct{}

// WithPermit returns a context for relay.Retrier or relay.TopicSkipper, whose released methods take no permit.
func WithPermit(ctx context.Context, p *Permit) context.Context {
	return context.WithValue(ctx, permitKey{}, p)
}

// PermitFromContext returns the permit of a request, or nil.
func PermitFromContext(ctx context.Context) *Permit {
	p, _ := ctx.Value(permitKey{}).(*Permit)
	return p
}

type repairKey struct{}

// WithRepair returns a context for relay.Skipper, which says that fix publishes the skipped rows from their table.
func WithRepair(ctx context.Context) context.Context {
	return context.WithValue(ctx, repairKey{}, true)
}

// IsRepair reports whether ctx comes from WithRepair.
func IsRepair(ctx context.Context) bool { return ctx.Value(repairKey{}) != nil }
