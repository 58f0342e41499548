package audit

import (
	"slices"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// A checkpoint has room for only 500 id gaps. In poll mode no binlog would show the rows of the others, so the
// checkpoint stores one "overflow range" that contains them all.
//
// For example, if the id gaps 700, 850 and 990 do not fit, cursor.Overflow is 700-990. The first pass after a restart
// reads that whole range. Most of its rows were audited before, and their records may be old or expired, so the pass
// uses wasAudited and isInOverflowRange to avoid reporting those rows as missing.

// markSlack is the margin for comparing a row's published_at with the audit's own times. It allows for the time that
// marking takes to commit, and for a difference between the clocks of the server and the relay.
const markSlack = 10 * time.Minute

// withOverflow returns a copy of c whose overflow range is widened to contain the given ranges. Either ranges or
// c.Overflow must not be empty.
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

// rangesToReread returns the ids behind the cursor that a pass reads again: the id gaps, the rows that were marked as
// failed, and the overflow range. The result is in ascending order and has no overlaps.
func (c *cursor) rangesToReread() []idRange {
	ranges := sortedRanges(c.idGaps, parseRanges(c.Failed))
	if c.Overflow == "" {
		return ranges
	}

	overflow := parseRanges(c.Overflow)
	ranges = slices.DeleteFunc(ranges, func(r idRange) bool {
		return rangesContain(overflow, r.from) &&
			rangesContain(overflow, r.to)
	})
	return sortedRanges(ranges, overflow)
}

func rangesContain(ranges []idRange, id uint64) bool {
	return slices.ContainsFunc(ranges, func(r idRange) bool { return r.from <= id && id <= r.to })
}

// loadOverflowRanges sets p.overflowRanges from the cursors of the tables that the pass reads.
func (p *pass) loadOverflowRanges() {
	p.overflowRanges = map[catalog.TableName][]idRange{}
	for _, w := range p.walks {
		if w.from != nil && w.from.Overflow != "" {
			p.overflowRanges[w.table.Name] = parseRanges(w.from.Overflow)
		}
	}
}

// wasAudited reports whether a row is in an overflow range and was marked as published well before the last pass. That
// row was no longer pending then, so an earlier pass has already audited it.
func (p *pass) wasAudited(row *outboxread.Row) bool {
	if len(p.overflowRanges) == 0 || row.State != outboxread.Published ||
		!rangesContain(p.overflowRanges[p.reader.TableOf(row)], row.Serial) {
		return false
	}

	// marked is 0 if the row does not record when it was marked.
	marked := row.MarkedMillis()
	return marked > 0 && time.UnixMilli(marked).Before(p.earliestPublishTime().Add(-markSlack))
}

// isInOverflowRange reports whether the row of a finding is in an overflow range, so that it may have been audited
// before the restart.
func (p *pass) isInOverflowRange(f verify.Finding) bool {
	for table, overflow := range p.overflowRanges {
		if router.TableName(table).String() == f.Table && rangesContain(overflow, f.Serial) {
			return true
		}
	}
	return false
}
