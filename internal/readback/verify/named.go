package verify

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rulehistory"
)

// saveWait is how long a possible loss may take to get from the status into the checkpoint.
const saveWait = 3 * time.Second

// SelectLoss returns s narrowed to the rows of an open possible loss; see FindLoss.
func (v *Verifier) SelectLoss(ctx context.Context, s outboxread.Selection, id string) (outboxread.Selection, error) {
	l, err := FindLoss(ctx, v.Checkpoint, id)
	if err != nil {
		return s, err
	}
	q := RequestOf(l)
	s.Since, s.Named = q.Since, q.Named
	return s, nil
}

// FindLoss returns an open possible loss from the checkpoint that read returns; see loss.List.Select.
func FindLoss(
	ctx context.Context, read func(context.Context) (*checkpoint.Checkpoint, error), id string,
) (loss.Loss, error) {
	for deadline := time.Now().Add(saveWait); time.Now().Before(deadline); {
		c, err := read(ctx)
		if err != nil {
			return loss.Loss{}, fmt.Errorf("reading the possible losses: %w", err)
		}
		if l, found := c.Losses.Select(id); found {
			return l, nil
		}
		if err := backoff.Sleep(ctx, saveWait/10); err != nil {
			return loss.Loss{}, err
		}
	}
	return loss.Loss{}, fmt.Errorf(
		`no possible loss has the id %q; an id changes when its loss grows, so see "outbox-relay status"`, id)
}

// RequestOf returns the request for the rows of a possible loss.
func RequestOf(l loss.Loss) Request {
	q := Request{Selection: outboxread.Selection{Since: l.Since()}, From: FromAuto, Loss: &l}
	if len(l.Rows) > 0 {
		q.Named = outboxread.NewNamed(l.Rows...)
	}
	return q
}

// insists reports whether a named row is missing even if it has the failed status or its record may have expired.
func (r *run) insists() bool {
	foundMissing := func(l loss.Loss) bool { return l.Reason == loss.Audit }
	return r.named && (r.request.Strict || slices.ContainsFunc(r.losses, foundMissing))
}

// onlyOwnRecord reports whether a record without an id counts only if its position has a named row's key. The relay has
// not published such a row from the binlog, so an equal record from there is another row's.
func (r *run) onlyOwnRecord(e *entry) bool {
	return r.named && r.request.Strict && r.request.From == FromTable && !e.ids.has(rowID|uniqueID)
}

// noteNamed notes a named row whose record may equal that of another row.
func (r *run) noteNamed(d *description) {
	needsOwn := d.position != 0 && r.onlyOwnRecord(&d.entry)
	if r.request.Named == nil || d.ids.has(uniqueID) || d.shape.has(ignored) || needsOwn {
		return
	}
	if r.mayRepeat(&d.entry) {
		r.repeatable[d.content] = true
	}
}

// rowReader visits the rows of the request.
type rowReader func(context.Context, func(*outboxread.Row) error) error

// withEquals extends read to the rows in the time range whose records equal those of named rows. Only their number
// shows that a record is missing.
func (r *run) withEquals(read rowReader) rowReader {
	return func(ctx context.Context, visit func(*outboxread.Row) error) error {
		if err := read(ctx, visit); err != nil || len(r.repeatable) == 0 {
			return err
		}
		named := r.request.Selection
		defer func() { r.request.Selection = named }()
		r.request.Selection = outboxread.Selection{Since: named.Since, Until: named.Until}
		var d description
		return read(ctx, func(row *outboxread.Row) error {
			if named.Names(row) {
				return nil
			}
			err := r.describe(ctx, row, &d)
			if err != nil || !r.repeatable[d.content] || d.era == rulehistory.BeforeStart {
				return err
			}
			return visit(row)
		})
	}
}

// checkNamed notes the ids that select nothing.
func (r *run) checkNamed(found int64) {
	if absent := r.request.Named.Count() - found; absent > 0 {
		r.unproved("%d of the ids match no row that was read", absent)
	}
}
