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

// expectedSet is a row's forms, with buffers for the next row.
type expectedSet struct {
	expectedRecord

	alternatives []expectedRecord
	packBuffer   []byte
}

// expectedRecord is a row's record and entry under one version of the rules.
type expectedRecord struct {
	entry
	rec, maskedRec    router.Record
	positionHash      uint64                // hash of the position header
	matchesRule       bool                  // by a rule
	skipPolicyPeriods rulehistory.PeriodSet // in which its rule skips poison rows
	maskedRow         outboxread.Row
	rules             *outboxread.Reader // that has built it
}

// setRow sets what no rule changes.
func (f *expectedRecord) setRow(row *outboxread.Row) {
	f.kind = kindTableRow
	f.id = row.ID
	f.writtenMillis = row.Micros / 1000
	f.columnCount = int32(len(row.Cells))
	if row.FromBinlog {
		f.kind = kindBinlogRow
		if len(f.id) == 0 {
			f.id = fmt.Appendf(nil, "%s#%d", row.Position, row.Number)
		}
	}
}

// buildWithRules fills d with the form that some rules give a row.
func (b *recordBuilder) buildWithRules(
	ctx context.Context, rules *outboxread.Reader, skipsPoison func(rule int) bool, row *outboxread.Row, d *expectedRecord,
) error {
	d.rules = rules
	outcome, err := rules.Route(row, row.Micros, &d.rec)
	var inexact inexactFacts
	leftOut := outcome == router.Ignored && row.State == outboxread.UnknownStatus // marking did not give it that status
	if outcome != 0 && !leftOut && rules.ReadsMutable(row) {
		inexact = b.findInexactParts(row, d)
		if inexact.has(routeMayDiffer) && outcome != router.Routed {
			// The rule may have matched before the row was marked: look for the record that it would have made.
			d.rec, d.maskedRec, outcome, err = d.maskedRec, d.rec, router.Routed, nil
		}
	}
	hasSchema := outcome == router.Routed && d.rec.Subject != ""
	if hasSchema {
		if err = rules.Encode(ctx, &d.rec); err != nil {
			inexact |= valueMayDiffer // it may have fitted an earlier schema
		}
	}
	poisonErr, rowIsPoison := errors.AsType[*router.Poison](err)
	if err != nil && !rowIsPoison {
		return err
	}
	d.entry = b.hasher.entryOf(&d.rec)
	if b.normalizesJSON {
		d.normalizedValue = hashWithoutPointZero(d.rec.Value)
	}
	d.positionHash, d.origin = d.origin, combineHashes(maphash.String(seed, d.rec.Table), maphash.Bytes(seed, d.rec.ID))
	d.setRow(row)
	d.millis = d.rec.TimestampMillis
	d.matchesRule = outcome == router.Routed || outcome == router.Rejected
	d.skipPolicyPeriods = 0
	if b.window == nil && d.matchesRule && skipsPoison(int(d.rec.Rule)) { // the relay reports its skips to the audit
		d.skipPolicyPeriods = math.MaxUint64
	}
	if !hasSchema {
		d.schemaID = 0
	}
	if rowIsPoison {
		d.detail = fmt.Sprintf("poison row (%s): %s", poisonErr.Reason, poisonErr.Detail)
	} else if b.request.Debezium {
		d.detail = formatKeyAndHeaders(&d.rec)
	}

	d.inexact = inexact
	d.routing |= factIf(isPoison, rowIsPoison) | factIf(matchesNoRule, outcome == router.Ignored) | factIf(hasEmptyKey, len(d.rec.Key) == 0)
	d.timing = timingOf(row)
	d.state = b.stateOf(row) | factIf(isFailedOrSkipped, rowIsPoison && skipsPoison(int(d.rec.Rule)))
	return nil
}

func timingOf(row *outboxread.Row) timeFacts {
	return factIf(isInInsertOrder, row.Ordered) | factIf(timeZoneIsAssumed, row.AssumedZone) |
		factIf(hasNoTime, row.TimeMatch == outboxread.TimeMissing) | factIf(isInRangeInOtherZone, row.TimeMatch == outboxread.TimeInOtherZone) |
		factIf(mayBeBackdated, row.TimeMatch == outboxread.TimeBackdated) | factIf(timeIsOutsideRange, row.TimeMatch == outboxread.TimeOutOfRange)
}

func (b *recordBuilder) stateOf(row *outboxread.Row) stateFacts {
	pending := !row.FromBinlog && row.State == outboxread.Unmarked

	return factIf(isUnmarked, pending) | factIf(awaitsPolling, pending && b.isPolling() && b.caveats.whyProgressUnknown == "") |
		factIf(isFailedOrSkipped, row.State == outboxread.Failed) | factIf(hasUnpolledStatus, row.State == outboxread.UnknownStatus) |
		factIf(needsMarking, b.request.PreparesMarking && !row.FromBinlog && b.needsMark(row)) | factIf(looksAlreadySent, row.LooksSent)
}

// findInexactParts finds the parts of d.rec that depend on columns which marking changes, by routing the row without them.
func (b *recordBuilder) findInexactParts(row *outboxread.Row, d *expectedRecord) inexactFacts {
	d.maskedRow.Cells = append(d.maskedRow.Cells[:0], row.Cells...)
	cells := d.maskedRow.Cells
	for _, i := range row.Mutable {
		cells[i] = event.Cell{State: event.CellAbsent}
	}
	d.maskedRow = *row
	d.maskedRow.Cells = cells
	_, err := d.rules.Route(&d.maskedRow, row.Micros, &d.maskedRec)
	poisonErr, ok := errors.AsType[*router.Poison](err)
	if !ok || poisonErr.Reason != router.ReasonMissingColumn {
		return 0
	}
	// Polling accepts a condition on the status only if marking cannot change its result.
	statusIsStable := b.isPolling() && row.StatusColumn != "" && poisonErr.Column == row.StatusColumn
	ruleMayDiffer := strings.HasPrefix(poisonErr.Field, "when") && !statusIsStable
	routing := ruleMayDiffer || d.maskedRec.Topic != d.rec.Topic || !bytes.Equal(d.maskedRec.Key, d.rec.Key)
	value := d.maskedRec.Value == nil || d.rec.Value != nil && !bytes.Equal(d.maskedRec.Value, d.rec.Value)
	return headersMayDiffer | factIf(routeMayDiffer, routing) | factIf(valueMayDiffer, value)
}
