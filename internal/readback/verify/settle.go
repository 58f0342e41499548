package verify

import "slices"

// The joins say what Kafka has. Whether it should have a row depends on three more things, in this order: the relay's
// history, doubts about the row's time, and the possible loss that the request is for.
//
// For example, row 7 has no record, and the history has no excuse, so it is missing. Its DATETIME is in the range only
// in another time zone, so verify calls it unknown. For fix of a loss that may include it, it is missing again, because
// a duplicate is better than a lost row. If it was marked as published before that loss began, fix leaves it out.

// result is a status, with its reason for the operator.
type result struct {
	status Status
	detail string
}

// standing is all that decides a row's final status.
type standing struct {
	found    result // by the joins
	excused  result // the same, unless the history explains it; see excuse
	timing   timeFacts
	nearLoss bool // an open possible loss may include the row
	scope    lossScope
}

// decide returns the final status of a row, and whether the row is one of those that were asked for.
func (s *standing) decide() (_ result, counted bool) {
	r, counted := s.withDoubt()

	switch {
	case !counted, !s.scope.asked:
		return r, counted
	case s.scope.lacksCorrection:
		return result{Unknown, lostCorrection}, true
	}

	r.status, counted = s.scope.decide(s.found.status, r.status)
	if r.status == s.found.status {
		return s.found, counted
	}
	return r, counted
}

// withDoubt is the step of decide for a row that may be outside the range.
func (s *standing) withDoubt() (_ result, counted bool) {
	r := s.excused
	switch {
	case !s.timing.has(doubtful), r.status == Delivered, r.status == Unknown:
		return r, true
	case !r.status.needsRepair():
		return r, s.timing.has(undated)
	}

	itIs, orFix := "the row is "+r.status.String(), ""
	if s.nearLoss {
		orFix = `; the row may be part of a possible loss, so "outbox-relay fix" publishes it`
	}

	switch {
	case s.timing.has(otherZone) && s.timing.has(assumedZone):
		return result{Unknown, itIs + ", and falls within the range if its DATETIME is not in the server's time zone; " +
			"set poll.time_zone" + orFix}, true
	case s.timing.has(backdated | otherZone):
		return result{Unknown, itIs + ", and may have been written within the range if its time column holds an event " +
			"time or uses another time zone; select it with an earlier --since" + orFix}, true
	case s.nearLoss:
		return result{r.status, r.detail + "; the row has no timestamp, so it may be older than the range"}, true
	}
	return result{Unknown, itIs + ", but has no timestamp and may be outside the range; select it with --where instead"},
		true
}

func (s Status) needsRepair() bool { return s == Missing || s == Different }

// conclude decides the final status of a row, given the one that a join has found, and reports the row.
func (j *joiner) conclude(e *entry, status Status, detail string) error {
	j.Progress.Count()
	j.noteOpen(e, status)
	if status != Delivered && status != InFlight && status != Ignored && status != DeadLettered {
		j.report.absent++
	}

	found := result{status, detail}
	s := standing{found: found, excused: found, timing: e.timing}
	if status.needsRepair() || status == Unknown {
		s.excused.status, s.excused.detail = j.excuse(e, status, detail)
		s.nearLoss = j.tables.nearLoss(e)
	}
	if j.request.Loss != nil {
		s.scope = j.scopeOf(e, status)
	}

	final, counted := s.decide()
	if !counted {
		return nil
	}
	return j.reportRow(e, final.status, final.detail)
}

// reportRow adds a row with its final status to the report.
func (j *joiner) reportRow(e *entry, status Status, detail string) error {
	j.noteUnmarked(e, status)
	if j.request.OnlyUnmarked && !j.isPending(e, status) {
		return nil
	}

	j.counts[status]++
	if status != Delivered && status != InFlight && e.mayBeInherited() {
		j.report.Inherited++
	}

	e.status, e.detail = status, detail
	if len(e.forms) > 0 && status.needsRepair() {
		j.prepareRepair(e)
	}
	if e.repairable() && !j.request.Debezium {
		j.report.Repairable++
	}

	if !slices.Contains(j.request.List, status) {
		return nil
	}
	return j.report.findings.add(j.ctx, uint64(e.seq), 0, e)
}

// isPending reports whether a row is unmarked, and not on purpose.
func (j *joiner) isPending(e *entry, status Status) bool {
	return e.state.has(unmarked) && !j.staysQuietly(e, status) && !j.isSent(e, status)
}

func (e *entry) repairable() bool {
	return e.status.needsRepair() && !e.shape.has(poison|noRepair) && !e.loose.has(looseRoute)
}
