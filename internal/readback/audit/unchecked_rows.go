package audit

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/outbox"
)

// uncheckedRows are the rows that a pass could not check.
type uncheckedRows struct {
	rows        int64  // at least
	firstReason string // of the first
	// blockingReason is the reason of the first that must not be deleted, or empty. oldest is the earliest known time of those.
	blockingReason string
	oldest         time.Time
}

// add counts rows. hold is set if deleting has to wait for the operator's decision about them.
func (u *uncheckedRows) add(rows int64, why string, blocksCleanup bool) {
	u.rows, u.firstReason = u.rows+rows, cmp.Or(u.firstReason, why)
	if blocksCleanup {
		u.blockingReason = cmp.Or(u.blockingReason, why)
	}
}

// addFinding counts a row that is neither delivered nor missing.
func (u *uncheckedRows) addFinding(f verify.Finding) {
	u.oldest = earliest(u.oldest, f.Written)
	u.add(1, fmt.Sprintf("%s id %s: %s", f.Table, displayID(f), f.Detail), true)
}

func (u *uncheckedRows) merge(other uncheckedRows) {
	u.add(other.rows, other.firstReason, false)
	u.blockingReason, u.oldest = cmp.Or(u.blockingReason, other.blockingReason), earliest(u.oldest, other.oldest)
}

// possibleLoss describes the held rows of a pass over the commits between two times.
func (u *uncheckedRows) possibleLoss(from, to time.Time) loss.Loss {
	return loss.Loss{
		Reason: loss.Unaudited, From: earliest(from, u.oldest), To: to,
		Detail: "rows are not being deleted, because the audit could not check " + u.blockingReason,
	}
}

// earliest returns the earlier of two times, of which a zero one is unknown.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// recordUnreadBinlog notes that a part of the binlog is unknown. Deleting its rows is safe only in the tables that the pass
// has read.
func (p *pass) recordUnreadBinlog(why string) {
	read := p.tablesReadFromCursor()
	p.binlogIncomplete = true
	p.unchecked.add(1, "a part of the binlog: "+why, slices.ContainsFunc(p.reader.Tables, func(t outboxread.Table) bool {
		return t.Policy.Deletes() && !read[t.Name]
	}))
}

// recordReplacedBinlog notes a reset or a move since the last pass. The new history can repeat the GTIDs and ids that
// were audited, so this pass may miss its first rows. The possible loss covers them, unless it is dismissed already.
func (p *pass) recordReplacedBinlog() {
	if !p.lastBinlogReplacement().After(p.previous.Through) {
		return
	}
	losses := p.openLosses(loss.BinlogReset, loss.OtherServer)
	switch i := slices.IndexFunc(losses, func(l loss.Loss) bool { return l.To.After(p.previous.Through) }); {
	case i < 0:
		p.binlogIncomplete = true
		p.unchecked.add(1, "the first rows after the server was reset or replaced", true)
	case p.previous.Position.IsEmpty(): // every server has that position, so reading the binlog would not show the change
		p.recordUnreadBinlog(losses[i].Detail)
	}
}

// recordLateStart notes the rows from while the first start kept failing. The audit begins after them.
func (p *pass) recordLateStart() {
	if since := p.previous.FirstStartFailedAt; !since.IsZero() && p.began.Sub(since) > p.opts.Delay {
		p.unchecked.add(1, "the rows that were inserted before the audit could first run", true)
		p.unchecked.oldest = since
	}
}

// recordUnreadTables notes the tables that were not read from where the last pass ended, unless the binlog has the rows
// in between. Their next walk begins at their present end.
func (p *pass) recordUnreadTables() {
	read := p.tablesReadFromCursor()
	for i, t := range p.reader.Tables {
		switch name := t.Name.String(); {
		case read[t.Name], t.Policy.Action == outbox.Delete:
		case slices.Contains(p.previous.UncoveredTables, name):
			if p.coverage[i].Covered && t.Policy.Retention > 0 { // which has kept all rows so far
				p.unchecked.add(1, "the rows of table "+name+" from before it was covered", true)
				p.unchecked.oldest = time.Unix(0, 0)
			}
		case p.previous.ModeSwitched:
			p.unchecked.add(1, "the last rows of table "+name+" before switch-mode", true)
		case p.walkKeys[t.Name].tableIsAbsent, p.excludedTables[t.Name]: // see keepAbsentCursors and keepExcludedCursors
		case p.position == nil && p.previous.Cursors[name] != nil:
			p.unchecked.add(1, "table "+name+", which can no longer be read along the same column", true)
		}
	}
}

// tablesReadFromCursor returns the tables that this pass, or a later one, reads from where the last one ended.
func (p *pass) tablesReadFromCursor() map[binlog.TableName]bool {
	read := map[binlog.TableName]bool{}
	for table := range p.excludedTables {
		read[table] = p.previous.Cursors[table.String()] != nil && !p.previous.ModeSwitched
	}
	for _, w := range p.walks {
		read[w.table.Name] = w.from != nil
	}
	return read
}
