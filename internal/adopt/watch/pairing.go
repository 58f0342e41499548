package watch

import (
	"cmp"
	"math"
	"slices"
)

// event is a row and the records that count as its own.
type event struct {
	*row

	group *group
	own   []record // the first to arrive first
	// place is the row by which to judge how far the relay has come. Among equal rows that is not known, so it assumes
	// the least: that the oldest were delivered.
	place   *row
	lacking int  // the rows of its group that are as overdue as it is, and have no record
	early   bool // a record would be its own if that had not come shortly before it

	claim claim
	from  int64 // the earliest timestamp that its record can have
}

// shared reports whether other rows have the same id or content, so that their records can only be counted.
func (e *event) shared() bool { return len(e.group.rows) > 1 }

// claim ranks the rows of a group. Those with the best get records first.
type claim uint8

const (
	counted claim = iota // an earlier round has found its record
	owed
	notYetOwed
	reported // an earlier round has given it up
)

// pairing divides the records of a group among its rows. It reuses its memory for the next group.
type pairing struct {
	events  []event
	spare   []record // that no row has taken
	waiting []*event
}

// pair returns the events of a group, and the records that belong to none of them, at a time.
func (j *judge) pair(g *group, now int64) (events []event, spare []record) {
	p := &j.pairing
	p.events = slices.Grow(p.events[:0], len(g.rows))[:len(g.rows)]
	p.spare = append(p.spare[:0], g.records...)
	slices.SortFunc(g.rows, func(a, b row) int {
		return cmp.Or(count(j.isTimed(&a))-count(j.isTimed(&b)), cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq),
			cmp.Compare(a.serial, b.serial))
	})
	for i := range g.rows {
		r := &g.rows[i]
		p.events[i] = event{row: r, group: g, place: r, own: p.events[i].own[:0], claim: j.claimOf(r, now)}
		if j.isTimed(r) {
			p.events[i].from = r.at - clockSlack.Microseconds()
		}
	}
	switch {
	case len(g.rows) == 0, g.crowded:
	case len(g.rows) == 1 && !j.matching.ByContent:
		e := &p.events[0]
		p.move(e, func(r record) bool { return !j.sharedIDs || e.content == 0 || r.content == e.content })
	default:
		j.pairByTime(p)
	}
	for i := range p.events {
		putFirst(p.events[i].own)
	}
	return p.events, p.spare
}

func (j *judge) claimOf(r *row, now int64) claim {
	switch {
	case r.counted > 0:
		return counted
	case r.told == Missing, r.told == Unknown:
		return reported
	case r.held && !j.keepsRows, j.pending == "" && r.due > now:
		return notYetOwed
	}
	return owed
}

// pairByTime gives no row a record from before its time, which is that of an earlier row with the same content.
func (j *judge) pairByTime(p *pairing) {
	for c := range reported + 1 {
		p.deal(math.MaxInt64, func(e *event) bool { return e.claim == c })
	}
	if e := &p.events[0]; len(p.events) == 1 && len(e.own) == 0 {
		// A relay may copy the time at which a long transaction wrote the row.
		p.move(e, func(r record) bool { return j.inPeriod(r.at) && justBefore(r, e.row) })
	}
	// A newer record may be that of a row which has yet to be read.
	p.deal(j.began, func(e *event) bool { return len(e.own) == 1 })
	p.assumeOldestDelivered()
	for i := range p.events {
		e := &p.events[i]
		if len(e.own) > 0 {
			continue
		}
		after, _ := slices.BinarySearchFunc(p.spare, e.from, func(r record, at int64) int { return cmp.Compare(r.at, at) })
		e.early = after > 0 && justBefore(p.spare[after-1], e.row)
	}
}

func justBefore(record record, r *row) bool {
	return record.at >= r.at-longestTransaction.Microseconds()
}

// move gives an event the spare records that fit.
func (p *pairing) move(e *event, fits func(record) bool) {
	p.spare = slices.DeleteFunc(p.spare, func(r record) bool {
		if !fits(r) {
			return false
		}
		e.own = append(e.own, r)
		return true
	})
}

// deal gives one more record to as many as possible of the events that want one. Each spare record from before a time
// goes to the newest row that it follows, so the rows that are left are those that were probably lost.
func (p *pairing) deal(before int64, wants func(*event) bool) {
	p.waiting = p.waiting[:0]
	next, left := 0, p.spare[:0]
	for _, r := range p.spare {
		for ; next < len(p.events) && p.events[next].from <= r.at; next++ {
			if e := &p.events[next]; wants(e) {
				p.waiting = append(p.waiting, e)
			}
		}
		last := len(p.waiting) - 1
		if last < 0 || r.at >= before {
			left = append(left, r)
			continue
		}
		p.waiting[last].own = append(p.waiting[last].own, r)
		p.waiting = p.waiting[:last]
	}
	p.spare = left
}

// assumeOldestDelivered sets place and lacking.
func (p *pairing) assumeOldestDelivered() {
	for c := range reported + 1 {
		peers, lacking := p.waiting[:0], 0
		for i := range p.events {
			if e := &p.events[i]; e.claim == c {
				peers = append(peers, e)
				lacking += count(len(e.own) == 0)
			}
		}
		delivered, absent := 0, len(peers)-lacking
		for _, e := range peers {
			next := &delivered
			if len(e.own) == 0 {
				next = &absent
			}
			e.place, e.lacking = peers[*next].row, lacking
			*next++
		}
		p.waiting = peers
	}
}

// putFirst moves the record that has arrived first to the front.
func putFirst(own []record) {
	for i, r := range own {
		if first := own[0]; r.partition == first.partition && r.offset < first.offset ||
			r.partition != first.partition && r.at < first.at {
			own[0], own[i] = r, first
		}
	}
}

// clocks counts the rows with one record by whether its timestamp precedes them, for the table and for the binlog.
type clocks [2]struct{ timely, early int }

func (c *clocks) add(g *group) {
	if len(g.rows) != 1 || len(g.records) != 1 || g.rows[0].at == 0 {
		return
	}
	r := &g.rows[0]
	own := &c[count(r.is(logged))]
	if g.records[0].at < r.at-clockSlack.Microseconds() {
		own.early++
	} else {
		own.timely++
	}
}

// agree reports whether the times of rows can be compared with timestamps. A column's zone is wrong until shown right.
func (c *clocks) agree() (table, binlog bool) {
	const few = 2
	seldomEarly := func(i int) bool { return c[i].early <= max(few, c[i].timely/10) }
	return seldomEarly(0) && c[0].timely > c[0].early, seldomEarly(1)
}

// isTimed reports whether a record with an earlier timestamp cannot be that of a row.
func (j *judge) isTimed(r *row) bool {
	if r.is(logged) {
		return !j.binlogSkewed
	}
	return j.tableTimed && !r.is(unproven)
}
