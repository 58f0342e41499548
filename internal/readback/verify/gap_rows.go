package verify

import (
	"errors"
	"slices"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Two kinds of possible loss are about rows that the rule history would otherwise excuse (see package gaps):
//   - Rows that were deleted before a snapshot could read them. They are older than the relay's start, so an existing
//     publisher may have sent them, with other headers or without an id.
//   - Rows that were waiting when their rule was narrowed. The rules under which the relay passed them ignore them,
//     but the rules under which they were committed do not.
//
// This file has the allowances for both kinds.

// ErrNoDeletedRows ends a comparison with Request.OnlyIfRowsWereDeleted.
var ErrNoDeletedRows = errors.New("no row was deleted before the snapshot")

// isForSnapshotLoss reports whether the request is for the rows that were deleted before a snapshot.
func (p *runParams) isForSnapshotLoss() bool {
	return p.request.Loss != nil && p.request.Loss.Reason == loss.BeforeSnapshot
}

// wasDeletedBeforeSnapshot reports whether e is an INSERT that the snapshot of the request's loss should have replaced,
// and whose row is gone. The result is valid only after the rows have been paired with their INSERTs.
func (p *runParams) wasDeletedBeforeSnapshot(e *entry) bool {
	if !p.isForSnapshotLoss() || !e.isOnlyInBinlog() || e.routing.has(matchesNoRule) {
		return false
	}
	// The rule history compares binlog positions, so a difference between clocks does not matter. However, the history
	// does not record a snapshot with a condition, and another table's catch-up moves every start back. A row that was
	// committed before the end of the loss therefore counts too.
	return e.historyCoverage == rulehistory.BeforeSnapshot || e.commitMillis <= p.request.Loss.To.UnixMilli()
}

// dropHeaders reduces the content of e to its topic, key and value.
func (e *entry) dropHeaders() {
	e.content = combineHashes(combineHashes(e.key, e.value), 0)
}

// addExistingPublishersRecord adds to d the record that any publisher would have sent for a row from before the relay's
// start: the same topic, key and value, whatever the headers are.
func (b *recordBuilder) addExistingPublishersRecord(d *expectedSet) {
	if !b.isForSnapshotLoss() || !d.mayPrecedeStart() || d.routing.has(isPoison|matchesNoRule) {
		return
	}

	bare := expectedRecord{entry: d.entry, matchesRule: true, rules: d.rules}
	bare.rec.Topic, bare.rec.Key, bare.rec.Table = d.rec.Topic, slices.Clone(d.rec.Key), d.rec.Table
	bare.ids, bare.packedAlternatives = 0, nil
	bare.dropHeaders()
	d.alternatives = append(d.alternatives, bare)
}

// waitingPeriod returns the period in which a row was written, if an open possible loss says that the row may have
// waited until that period had ended. Otherwise it returns the empty set.
func (b *recordBuilder) waitingPeriod(row *outboxread.Row) rulehistory.PeriodSet {
	written := time.UnixMicro(row.Micros)
	covers := func(l loss.Loss) bool {
		inPeriod := !row.FromBinlog || !written.Before(l.From) && !l.EndedBefore(written)
		return l.Reason == loss.UnwatchedTable && inPeriod && lossIncludesTable(l, router.TableName(b.Rows.TableOf(row)))
	}
	// In binlog mode, a row takes the periods of its INSERT, which has the exact commit time.
	isDated := row.FromBinlog || b.isPolling() && row.State == outboxread.Unmarked
	if b.audit != nil || !isDated || !slices.ContainsFunc(b.losses, covers) {
		return 0
	}

	for i, p := range b.ruleHistory.history.Periods {
		if p.End != nil && p.End.At >= written.UnixMilli() {
			return 1 << i
		}
	}
	return 0
}
