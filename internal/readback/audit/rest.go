package audit

import (
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// A checkpoint has room for few holes. Of the other pending rows of a polled table it keeps one range, its rest. The
// next start finds them there, among rows that were audited before.

// markSlack allows for the time that a mark takes to commit, and for the server's clock.
const markSlack = 10 * time.Minute

// withRest returns a copy of c whose Rest includes some holes.
func (c *cursor) withRest(holes []hole) *cursor {
	all := sortedHoles(holes, parseHoles(c.Rest))
	rest := hole{from: all[0].from}
	for _, h := range all {
		rest.to = max(rest.to, h.to)
	}
	with := *c
	with.Rest = formatHoles([]hole{rest})
	return &with
}

// reread returns the ranges before the cursor that are read again, in order and without overlaps.
func (c *cursor) reread() []hole {
	holes := sortedHoles(c.holes, parseHoles(c.Failed))
	if c.Rest == "" {
		return holes
	}
	rest := parseHoles(c.Rest)
	holes = slices.DeleteFunc(holes, func(h hole) bool { return covers(rest, h.from) && covers(rest, h.to) })
	return sortedHoles(holes, rest)
}

func covers(holes []hole, id uint64) bool {
	return slices.ContainsFunc(holes, func(h hole) bool { return h.from <= id && id <= h.to })
}

// noteRests finds the rests of the tables that the pass reads.
func (p *pass) noteRests() {
	p.rests = map[binlog.TableName][]hole{}
	for _, w := range p.walks {
		if w.from != nil && w.from.Rest != "" {
			p.rests[w.table.Name] = parseHoles(w.from.Rest)
		}
	}
}

// wasAudited reports whether a row of a rest was marked as published before the last pass, which then has read it.
func (p *pass) wasAudited(row *outboxread.Row) bool {
	if len(p.rests) == 0 || row.State != outboxread.Published || !covers(p.rests[p.rows.TableOf(row)], row.Serial) {
		return false
	}
	marked := row.MarkedMillis()
	return marked > 0 && time.UnixMilli(marked).Before(p.recordsSince().Add(-markSlack))
}

// isInRest reports whether a row may be one that was audited before.
func (p *pass) isInRest(f verify.Finding) bool {
	for table, rest := range p.rests {
		if router.TableName(table).String() == f.Table && covers(rest, f.Serial) {
			return true
		}
	}
	return false
}
