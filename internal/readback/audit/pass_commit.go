package audit

import (
	"cmp"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// This file ends a successful pass. The cleanup may delete rows as soon as the progress has advanced past them, so any
// possible loss must be opened first.

// commitProgress ends a successful pass. It advances the progress past the rows, reports the rows that could not be
// checked, updates the counters, and asks the relay to save a checkpoint.
func (p *pass) commitProgress(result *passResult) {
	next, now := p.previous, time.Now()
	next.Through = p.through
	next.Position = p.position
	next.Columns = p.columns
	next.ModeSwitched = false
	next.CatchUp = nil
	// Keep the old fingerprints of the rules if the target is from before this session began (p.created), because an
	// earlier session may have published later rows.
	if !p.isCatchingUp || p.began.After(p.created) {
		next.Rules = p.opts.Rules
	}

	// Move each cursor to the end of its walk, and remember the ids before it that must be read again. All tables share
	// the limits room and failedRoom. lost counts the id gaps that contain a row but did not fit.
	next.Cursors = map[string]*cursor{}
	room, failedRoom := maxIDGaps, uint64(maxFailedRows)
	for _, w := range p.walks {
		name := router.TableName(w.table.Name).String()
		idGaps, lost := pruneIDGaps(sortedRanges(w.idGaps.found, result.pending[name]), room, now)
		room = max(room-len(idGaps), 0)
		if lost > 0 {
			// Only poll mode blocks the cleanup for this. Binlog mode still audits the rows through their INSERTs.
			blocksCleanup := p.position == nil
			p.unchecked.add(lost, whyTooManyIDGaps, blocksCleanup)
		}
		failed := keepNewestFailed(sortedRanges(p.failed[name], result.failed[name]), &failedRoom)
		// The key may have changed after this target, so the next pass must notice the change too. Keep the old primary key
		// in the cursor for that.
		if p.isCatchingUp && w.primaryKeyChanged() {
			w.primaryKey = w.from.PrimaryKey
		}
		c := w.endCursor()
		c.Failed, c.idGaps = formatRanges(failed), idGaps
		next.Cursors[w.table.Name.String()] = c
	}
	p.keepExcludedCursors(next.Cursors)
	p.keepAbsentCursors(next.Cursors, now)
	next.UncoveredTables, next.FirstStartFailedAt = p.uncoveredTables(), time.Time{}

	// Report the rows that could not be checked, unless an operator has already dismissed their period. Their possible
	// loss is opened before the progress advances, so that the cleanup never sees the progress without the loss.
	p.recordLateStart()
	p.recordUnreadTables()
	if !p.previous.Through.IsZero() {
		next.Passes++
	}
	p.unchecked.merge(result.unknown)
	next.Unknown = p.reportableUnknown(next.Unknown, now)
	isDismissed := p.isPeriodDismissed(earliest(p.previous.Through, p.unchecked.oldest), next.Through)
	if p.unchecked.rows > 0 && !isDismissed {
		next.Unknown.add(p.unchecked.rows, p.unchecked.firstReason, earliest(p.previous.Through, p.unchecked.oldest), now)
		next.Unknown.UnreadParts += p.unchecked.unreadParts
		p.opts.Logger.Warn("the audit could not check some rows", "rows", p.unchecked.rows-p.unchecked.unreadParts,
			"detail", p.unchecked.firstReason)
	}
	// Open a possible loss if some unchecked rows must not be deleted, and the cleanup does delete rows.
	p.unchecked.blockingReason = cmp.Or(p.unchecked.blockingReason, next.forgottenReason)
	next.forgottenReason = ""
	if p.unchecked.blockingReason != "" && p.opts.Deletes && !isDismissed {
		p.relay.Lost(p.unchecked.possibleLoss(p.previous.Through, p.began))
	}

	// Since starts the period in which no row was missing or unknown, so any such row restarts that period.
	if next.Since.IsZero() || p.unchecked.rows+result.missing > 0 {
		next.Since = next.Through
	}
	// These two fields describe the audit's open possible losses. If the earlier ones are resolved, start afresh.
	if !result.hasEarlierLoss {
		next.Missing, next.RepairStopped = 0, ""
	}
	next.Checked += result.checked
	next.Missing += result.missing
	next.Repaired += result.repaired
	next.RepairStopped = cmp.Or(next.RepairStopped, result.repairStopped)

	p.withLock(func() {
		p.state, p.missingInPass = next, 0
		p.verifiedByDigest += result.verifiedByDigest
		if result.checked > 0 {
			p.sampling = p.sample.keyOnlyCount() > 0
		}
		p.skips.dropAudited(next.Position, p.began)
		p.dropReachedTargets()
	})

	p.resolveSkipLosses(&next)
	p.relay.Save()
}

// resolveSkipLosses resolves the possible loss of a skipped transaction if the audit has found every row of the loss's
// period in Kafka. That conclusion requires that every table was read directly, and on the primary.
func (p *pass) resolveSkipLosses(next *state) {
	if p.reader.Replica || len(p.walks) < len(p.reader.Tables) {
		return
	}

	for _, l := range p.relay.Losses() {
		// No row between next.Since and next.Through was missing or unknown, so the loss's period must lie between them.
		if l.Reason == loss.Skipped && !l.From.Before(next.Since) && l.EndedBefore(next.Through) {
			p.opts.Logger.Info("the audit has found all rows of a possible loss", "id", l.ID)
			p.relay.Settled(l.ID)
		}
	}
}
