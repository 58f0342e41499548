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

// To check a row, verify builds the record that the relay should have published for it, and hashes that record into an
// entry (entry.go). This file does so for one version of the rules. buildExpected in expected.go calls it for each
// version.
//
// The record cannot always be rebuilt exactly, because marking a row as published changes some of its columns
// (row.Mutable). For example, if a header contains updated_at, the row in the table yields another header than its
// INSERT did. The affected parts are flagged as inexact, so that the comparison does not report the row as different.

// expectedSet has all expected records of one row. Callers reuse one set for many rows, to keep its buffers.
type expectedSet struct {
	expectedRecord // the primary expected record, which a repair would publish

	alternatives []expectedRecord // the expected records under other versions of the rules
	packBuffer   []byte           // the memory for entry.packedAlternatives
}

// expectedRecord is the record that one version of the rules builds for a row, together with the row's entry.
type expectedRecord struct {
	entry
	rec, maskedRec    router.Record         // maskedRec is the record of maskedRow
	positionHash      uint64                // hash of the position header; 0 if the rule omits that header
	matchesRule       bool                  // some rule matches the row, even if the row is poison
	skipPolicyPeriods rulehistory.PeriodSet // the periods in which the rule's poison policy was skip
	maskedRow         outboxread.Row        // the row without the columns that marking changes
	rules             *outboxread.Reader    // the rules that have built rec
}

// setRow sets the fields that depend only on the row, and not on the rules. An INSERT without an id is identified by
// its position, such as uuid:413#0.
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

// buildWithRules fills d with the expected record of a row under the given rules. skipsPoison reports whether the
// poison policy of one of those rules is skip. The caller must set d.periods, and narrow d.skipPolicyPeriods.
//
// A row that is poison or matches no rule is not an error. It gets a routing flag, and a poison row has as much of its
// record as could be built. An error means that the rules could not be applied, as when a column or a schema is
// missing, and d must then not be used.
//
// The steps are:
//  1. Route the row.
//  2. Find the inexact parts, if the rules read a column that marking may have changed.
//  3. Encode the value, if the rule has a schema (rec.Subject). Encoding can also find the row to be poison.
//  4. Hash the record into d.entry. This replaces the whole entry, so its other fields must be set afterwards.
//  5. Set the entry's flags (facts.go), by which the comparison later explains an absent or different record.
func (b *recordBuilder) buildWithRules(
	ctx context.Context, rules *outboxread.Reader, skipsPoison func(rule int) bool, row *outboxread.Row, d *expectedRecord,
) error {
	d.rules = rules
	outcome, err := rules.Route(row, row.Micros, &d.rec)

	var inexact inexactFacts
	// UnknownStatus is a status that the relay neither writes nor polls for. Marking did not set that status, so an
	// ignored row that has it is taken to be ignored for certain, and step 2 is left out.
	surelyIgnored := outcome == router.Ignored && row.State == outboxread.UnknownStatus
	if outcome != 0 && !surelyIgnored && rules.ReadsMutable(row) {
		inexact = b.findInexactParts(row, d)
		if inexact.has(routeMayDiffer) && outcome != router.Routed {
			// The row yields no record as it is, but a rule may have matched before the row was marked. For example, the rule
			// requires status = 'new', and marking has set 'sent'. Treat the row as routed, and use the incomplete record that
			// findInexactParts has left in d.maskedRec.
			d.rec, d.maskedRec, outcome, err = d.maskedRec, d.rec, router.Routed, nil
		}
	}

	hasSchema := outcome == router.Routed && d.rec.Subject != ""
	if hasSchema {
		if err = rules.Encode(ctx, &d.rec); err != nil {
			inexact |= valueMayDiffer // the value may have fitted an earlier schema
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
	// origin tells apart entries with the same content. entryOf has set it to the hash of the position header, as for a
	// record from Kafka. For a row it must be the hash of the table and id, so the first hash moves to positionHash.
	d.positionHash, d.origin = d.origin, combineHashes(maphash.String(seed, d.rec.Table), maphash.Bytes(seed, d.rec.ID))
	d.setRow(row)
	d.kafkaMillis = d.rec.TimestampMillis

	// An Unmatched row is poison too, but its record was built by the table's last rule, and rec.Rule may be NoRule.
	d.matchesRule = outcome == router.Routed || outcome == router.Rejected
	d.skipPolicyPeriods = 0
	// All periods are set here, and the caller narrows the set to the periods of these rules. The audit does not need the
	// set, because the relay tells the audit which rows it has skipped.
	if b.audit == nil && d.matchesRule && skipsPoison(int(d.rec.Rule)) {
		d.skipPolicyPeriods = math.MaxUint64
	}

	if !hasSchema {
		d.schemaID = 0 // a value that only happens to begin like a Schema Registry frame
	}

	if rowIsPoison {
		d.detail = fmt.Sprintf("poison row (%s): %s", poisonErr.Reason, poisonErr.Detail)
	} else if b.request.Debezium {
		d.detail = formatKeyAndHeaders(&d.rec)
	}

	d.inexact = inexact
	d.routing |= factIf(isPoison, rowIsPoison) | factIf(matchesNoRule, outcome == router.Ignored) |
		factIf(hasEmptyKey, len(d.rec.Key) == 0)
	d.timing = timingOf(row)
	d.state = b.stateOf(row) | factIf(isFailedOrSkipped, rowIsPoison && skipsPoison(int(d.rec.Rule)))
	return nil
}

// timingOf returns the flags that say how reliable a row's time and order are.
func timingOf(row *outboxread.Row) timeFacts {
	return factIf(isInInsertOrder, row.Ordered) | factIf(timeZoneIsAssumed, row.AssumedZone) |
		factIf(hasNoTime, row.TimeMatch == outboxread.TimeMissing) |
		factIf(isInRangeInOtherZone, row.TimeMatch == outboxread.TimeInOtherZone) |
		factIf(mayBeBackdated, row.TimeMatch == outboxread.TimeBackdated) |
		factIf(timeIsOutsideRange, row.TimeMatch == outboxread.TimeOutOfRange)
}

// stateOf returns the flags that follow from a row's status in its table. A pending row is always isUnmarked. It also
// awaitsPolling in poll mode, unless something casts doubt on the relay's progress (whyProgressUnknown), such as a
// checkpoint from binlog mode.
func (b *recordBuilder) stateOf(row *outboxread.Row) stateFacts {
	pending := !row.FromBinlog && row.State == outboxread.Unmarked

	return factIf(isUnmarked, pending) |
		factIf(awaitsPolling, pending && b.isPolling() && b.caveats.whyProgressUnknown == "") |
		factIf(isFailedOrSkipped, row.State == outboxread.Failed) |
		factIf(hasUnpolledStatus, row.State == outboxread.UnknownStatus) |
		factIf(needsMarking, b.request.PreparesMarking && !row.FromBinlog && b.needsMark(row)) |
		factIf(looksAlreadySent, row.LooksSent)
}

// findInexactParts returns the parts of d.rec that depend on columns which marking changes. It routes the row again
// without those columns, into d.maskedRec, and sees which parts of the record fail or change. routeMayDiffer stands
// for the choice of the rule, the topic and the key. The headers are not examined: they count as inexact whenever the
// rule needs one of the columns.
func (b *recordBuilder) findInexactParts(row *outboxread.Row, d *expectedRecord) inexactFacts {
	// Copy the row, but give the copy its own cells, in the buffer of the previous call.
	d.maskedRow.Cells = append(d.maskedRow.Cells[:0], row.Cells...)
	cells := d.maskedRow.Cells
	for _, i := range row.Mutable {
		cells[i] = event.Cell{State: event.CellAbsent}
	}
	d.maskedRow = *row
	d.maskedRow.Cells = cells

	// If the rule needs a masked column, the router reports the row as poison, and names one such column and the field of
	// the rule that reads it. Any other result is taken to mean that the record does not depend on the masked columns.
	_, err := d.rules.Route(&d.maskedRow, row.Micros, &d.maskedRec)
	poisonErr, ok := errors.AsType[*router.Poison](err)
	if !ok || poisonErr.Reason != router.ReasonMissingColumn {
		return 0
	}

	// If a "when" condition reads a masked column, another rule may have matched before the row was marked. The status
	// column in poll mode is an exception: there, a rule may test that column only if marking cannot change the result.
	statusIsStable := b.isPolling() && row.StatusColumn != "" && poisonErr.Column == row.StatusColumn
	ruleMayDiffer := strings.HasPrefix(poisonErr.Field, "when") && !statusIsStable
	routing := ruleMayDiffer || d.maskedRec.Topic != d.rec.Topic || !bytes.Equal(d.maskedRec.Key, d.rec.Key)
	// The value may differ if none could be built without the masked columns, or if both records have values that differ.
	value := d.maskedRec.Value == nil || d.rec.Value != nil && !bytes.Equal(d.maskedRec.Value, d.rec.Value)
	return headersMayDiffer | factIf(routeMayDiffer, routing) | factIf(valueMayDiffer, value)
}
