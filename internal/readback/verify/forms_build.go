package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// description is a row's forms, with buffers for the next row.
type description struct {
	form

	others []form
	packed []byte
}

// form is a row's record and entry under one version of the rules.
type form struct {
	entry
	rec, stable router.Record
	position    uint64                // hash of the position header
	matched     bool                  // by a rule
	skipping    rulehistory.PeriodSet // in which its rule skips poison rows
	masked      outboxread.Row
	rules       *outboxread.Reader // that has built it
}

// setRow sets what no rule changes.
func (f *form) setRow(row *outboxread.Row) {
	f.kind = kindTableRow
	f.id = row.ID
	f.written = row.Micros / 1000
	f.columns = int32(len(row.Cells))
	if row.FromBinlog {
		f.kind = kindBinlogRow
		if len(f.id) == 0 {
			f.id = fmt.Appendf(nil, "%s#%d", row.Position, row.Number)
		}
	}
}

// build fills d with the form that some rules give a row.
func (b *formBuilder) build(
	ctx context.Context, rules *outboxread.Reader, skipsPoison func(rule int) bool, row *outboxread.Row, d *form,
) error {
	d.rules = rules
	outcome, err := rules.Route(row, row.Micros, &d.rec)
	var loose looseFacts
	leftOut := outcome == router.Ignored && row.State == outboxread.UnknownStatus // marking did not give it that status
	if outcome != 0 && !leftOut && rules.ReadsMutable(row) {
		loose = b.looseParts(row, d)
		if loose.has(looseRoute) && outcome != router.Routed {
			// The rule may have matched before the row was marked: look for the record that it would have made.
			d.rec, d.stable, outcome, err = d.stable, d.rec, router.Routed, nil
		}
	}
	framed := outcome == router.Routed && d.rec.Subject != ""
	if framed {
		if err = rules.Encode(ctx, &d.rec); err != nil {
			loose |= looseValue // it may have fitted an earlier schema
		}
	}
	bad, isPoison := errors.AsType[*router.Poison](err)
	if err != nil && !isPoison {
		return err
	}
	d.entry = b.hasher.entryOf(&d.rec)
	if b.normalizes {
		d.normalized = hashOfNumbers(d.rec.Value)
	}
	d.position, d.origin = d.origin, combine(maphash.String(seed, d.rec.Table), maphash.Bytes(seed, d.rec.ID))
	d.setRow(row)
	d.millis = d.rec.TimestampMillis
	d.matched = outcome == router.Routed || outcome == router.Rejected
	d.skipping = 0
	if b.window == nil && d.matched && skipsPoison(int(d.rec.Rule)) { // the relay reports its skips to the audit
		d.skipping = math.MaxUint64
	}
	if !framed {
		d.schema = 0
	}
	if isPoison {
		d.detail = fmt.Sprintf("poison row (%s): %s", bad.Reason, bad.Detail)
	} else if b.request.Debezium {
		d.detail = outline(&d.rec)
	}

	d.loose = loose
	d.shape |= when(poison, isPoison) | when(ignored, outcome == router.Ignored) | when(emptyKey, len(d.rec.Key) == 0)
	d.timing = timingOf(row)
	d.state = b.stateOf(row) | when(dropped, isPoison && skipsPoison(int(d.rec.Rule)))
	return nil
}

func timingOf(row *outboxread.Row) timeFacts {
	return when(ordered, row.Ordered) | when(assumedZone, row.AssumedZone) |
		when(undated, row.TimeMatch == outboxread.TimeMissing) | when(otherZone, row.TimeMatch == outboxread.TimeInOtherZone) |
		when(backdated, row.TimeMatch == outboxread.TimeBackdated) | when(outside, row.TimeMatch == outboxread.TimeOutOfRange)
}

func (b *formBuilder) stateOf(row *outboxread.Row) stateFacts {
	pending := !row.FromBinlog && row.State == outboxread.Unmarked

	return when(unmarked, pending) | when(waiting, pending && b.polls() && b.caveats.noProgress == "") |
		when(dropped, row.State == outboxread.Failed) | when(foreignStatus, row.State == outboxread.UnknownStatus) |
		when(markable, b.request.Marks && !row.FromBinlog && b.needsMark(row)) | when(calledSent, row.LooksSent)
}

// looseParts finds the parts of d.rec that depend on columns which marking changes, by routing the row without them.
func (b *formBuilder) looseParts(row *outboxread.Row, d *form) looseFacts {
	d.masked.Cells = append(d.masked.Cells[:0], row.Cells...)
	cells := d.masked.Cells
	for _, i := range row.Mutable {
		cells[i] = event.Cell{State: event.CellAbsent}
	}
	d.masked = *row
	d.masked.Cells = cells
	_, err := d.rules.Route(&d.masked, row.Micros, &d.stable)
	bad, ok := errors.AsType[*router.Poison](err)
	if !ok || bad.Reason != router.ReasonMissingColumn {
		return 0
	}
	// Polling accepts a condition on the status only if marking cannot change its result.
	lasting := b.polls() && row.StatusColumn != "" && bad.Column == row.StatusColumn
	ruleMayDiffer := strings.HasPrefix(bad.Field, "when") && !lasting
	routing := ruleMayDiffer || d.stable.Topic != d.rec.Topic || !bytes.Equal(d.stable.Key, d.rec.Key)
	value := d.stable.Value == nil || d.rec.Value != nil && !bytes.Equal(d.stable.Value, d.rec.Value)
	return looseHeaders | when(looseRoute, routing) | when(looseValue, value)
}
