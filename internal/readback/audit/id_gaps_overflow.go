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

// withOverflow returns a copy of c whose Rest includes some holes.
func (c *cursor) withOverflow(ranges []idRange) *cursor {
	all := sortedRanges(ranges, parseRanges(c.Overflow))
	overflow := idRange{from: all[0].from}
	for _, r := range all {
		overflow.to = max(overflow.to, r.to)
	}
	with := *c
	with.Overflow = formatRanges([]idRange{overflow})
	return &with
}

// rangesToReread returns the ranges before the cursor that are read again, in order and without overlaps.
func (c *cursor) rangesToReread() []idRange {
	ranges := sortedRanges(c.idGaps, parseRanges(c.Failed))
	if c.Overflow == "" {
		return ranges
	}
	overflow := parseRanges(c.Overflow)
	ranges = slices.DeleteFunc(ranges, func(r idRange) bool { return rangesContain(overflow, r.from) && rangesContain(overflow, r.to) })
	return sortedRanges(ranges, overflow)
}

func rangesContain(ranges []idRange, id uint64) bool {
	return slices.ContainsFunc(ranges, func(r idRange) bool { return r.from <= id && id <= r.to })
}

// loadOverflowRanges finds the rests of the tables that the pass reads.
func (p *pass) loadOverflowRanges() {
	p.overflowRanges = map[binlog.TableName][]idRange{}
	for _, w := range p.walks {
		if w.from != nil && w.from.Overflow != "" {
			p.overflowRanges[w.table.Name] = parseRanges(w.from.Overflow)
		}
	}
}

// wasAudited reports whether a row of a rest was marked as published before the last pass, which then has read it.
func (p *pass) wasAudited(row *outboxread.Row) bool {
	if len(p.overflowRanges) == 0 || row.State != outboxread.Published || !rangesContain(p.overflowRanges[p.reader.TableOf(row)], row.Serial) {
		return false
	}
	marked := row.MarkedMillis()
	return marked > 0 && time.UnixMilli(marked).Before(p.earliestPublishTime().Add(-markSlack))
}

// isInOverflowRange reports whether a row may be one that was audited before.
func (p *pass) isInOverflowRange(f verify.Finding) bool {
	for table, overflow := range p.overflowRanges {
		if router.TableName(table).String() == f.Table && rangesContain(overflow, f.Serial) {
			return true
		}
	}
	return false
}
