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

// doubts are the rows that a pass could not check.
type doubts struct {
	rows int64  // at least
	why  string // of the first
	// held is the reason of the first that must not be deleted, or empty. oldest is the earliest known time of those.
	held   string
	oldest time.Time
}

// add counts rows. hold is set if deleting has to wait for the operator's decision about them.
func (d *doubts) add(rows int64, why string, hold bool) {
	d.rows, d.why = d.rows+rows, cmp.Or(d.why, why)
	if hold {
		d.held = cmp.Or(d.held, why)
	}
}

// addFinding counts a row that is neither delivered nor missing.
func (d *doubts) addFinding(f verify.Finding) {
	d.oldest = earliest(d.oldest, f.Written)
	d.add(1, fmt.Sprintf("%s id %s: %s", f.Table, shownID(f), f.Detail), true)
}

func (d *doubts) merge(other doubts) {
	d.add(other.rows, other.why, false)
	d.held, d.oldest = cmp.Or(d.held, other.held), earliest(d.oldest, other.oldest)
}

// loss describes the held rows of a pass over the commits between two times.
func (d *doubts) loss(from, to time.Time) loss.Loss {
	return loss.Loss{
		Reason: loss.Unaudited, From: earliest(from, d.oldest), To: to,
		Detail: "rows are not being deleted, because the audit could not check " + d.held,
	}
}

// earliest returns the earlier of two times, of which a zero one is unknown.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// binlogUnread notes that a part of the binlog is unknown. Deleting its rows is safe only in the tables that the pass
// has read.
func (p *pass) binlogUnread(why string) {
	read := p.continued()
	p.partial = true
	p.doubts.add(1, "a part of the binlog: "+why, slices.ContainsFunc(p.rows.Tables, func(t outboxread.Table) bool {
		return t.Policy.Deletes() && !read[t.Name]
	}))
}

// noteReplacedBinlog notes a reset or a move since the last pass. The new history can repeat the GTIDs and ids that
// were audited, so this pass may miss its first rows. The possible loss covers them, unless it is dismissed already.
func (p *pass) noteReplacedBinlog() {
	if !p.noteHistory().After(p.last.Through) {
		return
	}
	losses := p.losses(loss.BinlogReset, loss.OtherServer)
	switch i := slices.IndexFunc(losses, func(l loss.Loss) bool { return l.To.After(p.last.Through) }); {
	case i < 0:
		p.partial = true
		p.doubts.add(1, "the first rows after the server was reset or replaced", true)
	case p.last.Position.IsEmpty(): // every server has that position, so reading the binlog would not show the change
		p.binlogUnread(losses[i].Detail)
	}
}

// noteLateBeginning notes the rows from while the first start kept failing. The audit begins after them.
func (p *pass) noteLateBeginning() {
	if since := p.last.Unbegun; !since.IsZero() && p.began.Sub(since) > p.o.Delay {
		p.doubts.add(1, "the rows that were inserted before the audit could first run", true)
		p.doubts.oldest = since
	}
}

// noteUnreadTables notes the tables that were not read from where the last pass ended, unless the binlog has the rows
// in between. Their next walk begins at their present end.
func (p *pass) noteUnreadTables() {
	read := p.continued()
	for i, t := range p.rows.Tables {
		switch name := t.Name.String(); {
		case read[t.Name], t.Policy.Action == outbox.Delete:
		case slices.Contains(p.last.Unwalked, name):
			if p.covered[i].Covered && t.Policy.Retention > 0 { // which has kept all rows so far
				p.doubts.add(1, "the rows of table "+name+" from before it was covered", true)
				p.doubts.oldest = time.Unix(0, 0)
			}
		case p.last.Switched:
			p.doubts.add(1, "the last rows of table "+name+" before switch-mode", true)
		case p.keys[t.Name].absent, p.leftOut[t.Name]: // see keepAwayCursors and keepLeftOut
		case p.position == nil && p.last.Cursors[name] != nil:
			p.doubts.add(1, "table "+name+", which can no longer be read along the same column", true)
		}
	}
}

// continued returns the tables that this pass, or a later one, reads from where the last one ended.
func (p *pass) continued() map[binlog.TableName]bool {
	read := map[binlog.TableName]bool{}
	for table := range p.leftOut {
		read[table] = p.last.Cursors[table.String()] != nil && !p.last.Switched
	}
	for _, w := range p.walks {
		read[w.table.Name] = w.from != nil
	}
	return read
}
