package audit

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/outbox"
)

// Sometimes a pass of the audit cannot tell whether rows reached Kafka, for example because part of the binlog was
// purged. The pass advances anyway, since a retry would not help, and the cleanup could then delete rows that nobody
// has checked. This file counts those rows and detects several of the causes. At the end of the pass, commitProgress
// reports the rows as "unknown". If deleting them would be unsafe, it also opens a possible loss, which blocks the
// cleanup.

// uncheckedRows counts the rows that a pass could not check.
type uncheckedRows struct {
	rows        int64  // a lower bound, because an unknown number of rows counts as one
	unreadParts int64  // how many of those stand for an unreadable part of the binlog, which may have had no row
	firstReason string // describes the first of the rows, for messages
	// blockingReason describes the first of the rows that must not be deleted. It is empty if the cleanup may continue.
	blockingReason string
	// oldest is the earliest known time of a row that must not be deleted, or zero.
	oldest time.Time
}

// blockCleanup and allowCleanup are the values of blocksCleanup in uncheckedRows.add.
const blockCleanup, allowCleanup = true, false

// add counts unchecked rows. blocksCleanup is set if they must not be deleted until an operator has dealt with them.
func (u *uncheckedRows) add(rows int64, why string, blocksCleanup bool) {
	u.rows, u.firstReason = u.rows+rows, cmp.Or(u.firstReason, why)
	if blocksCleanup {
		u.blockingReason = cmp.Or(u.blockingReason, why)
	}
}

// addFinding counts a row that was compared with Kafka, but could not be shown to be either delivered or missing.
func (u *uncheckedRows) addFinding(f verify.Finding) {
	u.oldest = earliest(u.oldest, f.Written)
	u.add(1, fmt.Sprintf("%s id %s: %s", f.Table, displayID(f), f.Detail), blockCleanup)
}

func (u *uncheckedRows) merge(other uncheckedRows) {
	u.add(other.rows, other.firstReason, allowCleanup)
	u.blockingReason, u.oldest = cmp.Or(u.blockingReason, other.blockingReason), earliest(u.oldest, other.oldest)
}

// possibleLoss returns the possible loss that blocks the cleanup. The pass audited the commits between from and to.
func (u *uncheckedRows) possibleLoss(from, to time.Time) loss.Loss {
	return loss.Loss{
		Reason: loss.Unaudited, From: earliest(from, u.oldest), To: to,
		Detail: "rows are not being deleted, because the audit could not check " + u.blockingReason,
	}
}

// earliest returns the earlier of two times. A zero time means "not known", and is returned only if both are zero.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// recordUnreadBinlog records that part of the binlog could not be read. The rows of that part are still checked if the
// pass reads their table directly. So the cleanup is blocked only if it deletes from a table that the pass does not
// read.
func (p *pass) recordUnreadBinlog(why string) {
	read := p.tablesReadFromCursor()
	p.binlogIncomplete = true
	p.unchecked.unreadParts++
	blocksCleanup := slices.ContainsFunc(p.reader.Tables,
		func(t outboxread.Table) bool { return t.Policy.Deletes() && !read[t.Name] })
	p.unchecked.add(1, "a part of the binlog: "+why, blocksCleanup)
}

// recordReplacedBinlog handles a reset of the binlog, or a move to another server, since the last pass. The server may
// then reuse GTIDs and ids that were already audited, so this pass can overlook the first new rows.
//
// The relay opens its own possible loss for such an event. The pass must count the rows as unchecked even while that
// loss is open, because otherwise it would report its period as fully audited, and would match records to rows by GTIDs
// that may have been reused (see readBinlog).
func (p *pass) recordReplacedBinlog() {
	// The time of the last such event is known even after its possible loss has been dismissed.
	if !p.lastBinlogReplacement().After(p.previous.Through) {
		return
	}

	losses := p.openLosses(loss.BinlogReset, loss.OtherServer)
	switch i := slices.IndexFunc(losses, func(l loss.Loss) bool { return l.To.After(p.previous.Through) }); {
	// No open loss reaches into the period of this pass, so an operator has dismissed it. Block the cleanup again.
	case i < 0:
		p.binlogIncomplete = true
		p.unchecked.add(1, "the first rows after the server was reset or replaced", blockCleanup)
	// The loss is open. Normally nothing is needed here: the server rejects the old position, and readBinlog then calls
	// recordUnreadBinlog. But every server accepts an empty GTID set, so in that case the call is made here.
	case p.previous.Position.IsEmpty():
		p.recordUnreadBinlog(losses[i].Detail)
	}
}

// recordLateStart handles a first start of the audit that kept failing for longer than audit.delay. The audit begins at
// the ends that the tables have when it finally starts, so the rows inserted during the failures are never checked.
//
// It can simply assign p.unchecked.oldest, which is still zero: commitProgress calls it before recordUnreadTables and
// merge, the only other code that sets the field.
func (p *pass) recordLateStart() {
	if since := p.previous.FirstStartFailedAt; !since.IsZero() && p.began.Sub(since) > p.opts.Delay {
		p.unchecked.add(1, "the rows that were inserted before the audit could first run", blockCleanup)
		p.unchecked.oldest = since
	}
}

// recordUnreadTables counts the rows that the audit moves past without reading them. A readable table without a usable
// cursor gets a new cursor at its current end, so no pass will read the rows before that end from the table.
// commitProgress calls the method before the progress advances. The first case that applies to a table decides:
//  1. The table was read from its cursor, or has action: delete. Nothing is counted. With action: delete, poll mode
//     leaves no rows to audit, and binlog mode checks the INSERTs or has called recordUnreadBinlog.
//  2. The table was not covered at the last pass. Its rows count only if it is covered now and has a retention.
//  3. The mode was switched. The rows count even if the table is absent or unreadable, because ModeSwitched is cleared
//     after this pass, and a later pass would not allow for rows that were published in the other mode.
//  4. The table is absent or unreadable. Nothing is counted, because it gets no new cursor in this pass.
//  5. The table is polled, and its cursor is unusable, for example because it is for another column. The rows count.
//
// Otherwise nothing is counted. In binlog mode, for example, the pass has checked the rows through their INSERTs.
func (p *pass) recordUnreadTables() {
	read := p.tablesReadFromCursor()
	for i, t := range p.reader.Tables {
		switch name := t.Name.String(); {
		case read[t.Name], t.Policy.Action == outbox.Delete:
		case slices.Contains(p.previous.UncoveredTables, name):
			// The cleanup deletes nothing from a polled table that has no cursor (see ReleasedThrough). The new cursor would let
			// retention delete the unchecked rows. They can be of any age, so the possible loss starts at the Unix epoch.
			// With ReleasesUncovered, retention has been deleting such rows all along.
			if p.coverage[i].Covered && t.Policy.Retention > 0 && !p.opts.ReleasesUncovered {
				p.unchecked.add(1, "the rows of table "+name+" from before it was covered", blockCleanup)
				p.unchecked.oldest = time.Unix(0, 0)
			}
		// The pass reads no binlog from before the switch, so only the table could have shown those rows.
		case p.previous.ModeSwitched:
			p.unchecked.add(1, "the last rows of table "+name+" before switch-mode", blockCleanup)
		case p.walkKeys[t.Name].tableIsAbsent, p.excludedTables[t.Name]:
		case p.position == nil && p.previous.Cursors[name] != nil:
			p.unchecked.add(1, "table "+name+", which can no longer be read along the same column", blockCleanup)
		}
	}
}

// tablesReadFromCursor reports for each table whether it is read from where the last pass ended, so that no row is left
// out. That includes a table that cannot be read now, if it keeps its cursor for a later pass.
func (p *pass) tablesReadFromCursor() map[catalog.TableName]bool {
	read := map[catalog.TableName]bool{}
	for table := range p.excludedTables {
		read[table] = p.previous.Cursors[table.String()] != nil && !p.previous.ModeSwitched
	}
	for _, w := range p.walks {
		read[w.table.Name] = w.from != nil
	}
	return read
}
