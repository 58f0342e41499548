package verify

import "slices"

// The joins say what Kafka has. Whether it should have a row depends on three more things, in this order: the relay's
// history, doubts about the row's time, and the possible loss that the request is for.
//
// For example, row 7 has no record, and the history has no excuse, so it is missing. Its DATETIME is in the range only
// in another time zone, so verify calls it unknown. For fix of a loss that may include it, it is missing again, because
// a duplicate is better than a lost row. If it was marked as published before that loss began, fix leaves it out.

// statusResult is a status, with its reason for the operator.
type statusResult struct {
	status Status
	detail string
}

// statusInputs is all that decides a row's final status.
type statusInputs struct {
	fromJoins      statusResult // by the joins
	afterHistory   statusResult // the same, unless the history explains it; see excuse
	timing         timeFacts
	isNearOpenLoss bool // an open possible loss may include the row
	scope          lossScope
}

// decide returns the final status of a row, and whether the row is one of those that were asked for.
func (s *statusInputs) decide() (_ statusResult, counted bool) {
	r, counted := s.applyTimeRange()

	switch {
	case !counted, !s.scope.isForLoss:
		return r, counted
	case s.scope.correctionMayBeLost:
		return statusResult{Unknown, detailCorrectionLost}, true
	}

	r.status, counted = s.scope.decide(s.fromJoins.status, r.status)
	if r.status == s.fromJoins.status {
		return s.fromJoins, counted
	}
	return r, counted
}

// applyTimeRange is the step of decide for a row that may be outside the range.
func (s *statusInputs) applyTimeRange() (_ statusResult, counted bool) {
	r := s.afterHistory
	switch {
	case !s.timing.has(mayBeOutsideRange), r.status == Delivered, r.status == Unknown:
		return r, true
	case !r.status.needsRepair():
		return r, s.timing.has(hasNoTime)
	}

	itIs, orFix := "the row is "+r.status.String(), ""
	if s.isNearOpenLoss {
		orFix = `; the row may be part of a possible loss, so "outbox-relay fix" publishes it`
	}

	switch {
	case s.timing.has(isInRangeInOtherZone) && s.timing.has(timeZoneIsAssumed):
		return statusResult{Unknown, itIs + ", and falls within the range if its DATETIME is not in the server's time zone; " +
			"set poll.time_zone" + orFix}, true
	case s.timing.has(mayBeBackdated | isInRangeInOtherZone):
		return statusResult{Unknown, itIs + ", and may have been written within the range if its time column holds an event " +
			"time or uses another time zone; select it with an earlier --since" + orFix}, true
	case s.isNearOpenLoss:
		return statusResult{r.status, r.detail + "; the row has no timestamp, so it may be older than the range"}, true
	}
	return statusResult{Unknown, itIs + ", but has no timestamp and may be outside the range; select it with --where instead"},
		true
}

func (s Status) needsRepair() bool { return s == Missing || s == Different }

// decideAndReport decides the final status of a row, given the one that a join has found, and reports the row.
func (j *joiner) decideAndReport(e *entry, status Status, detail string) error {
	j.Progress.Count()
	j.requireFullReadIfNeeded(e, status)
	if status != Delivered && status != InFlight && status != Ignored && status != DeadLettered {
		j.report.absentRows++
	}

	found := statusResult{status, detail}
	s := statusInputs{fromJoins: found, afterHistory: found, timing: e.timing}
	if status.needsRepair() || status == Unknown {
		s.afterHistory.status, s.afterHistory.detail = j.applyHistory(e, status, detail)
		s.isNearOpenLoss = j.tables.isNearOpenLoss(e)
	}
	if j.request.Loss != nil {
		s.scope = j.lossScopeOf(e, status)
	}

	final, counted := s.decide()
	if !counted {
		return nil
	}
	return j.reportRow(e, final.status, final.detail)
}

// reportRow adds a row with its final status to the report.
func (j *joiner) reportRow(e *entry, status Status, detail string) error {
	j.collectForCleanup(e, status)
	if j.request.OnlyUnmarked && !j.isPending(e, status) {
		return nil
	}

	j.counts[status]++
	if status != Delivered && status != InFlight && e.mayBelongToExistingPublisher() {
		j.report.MayPredateRelay++
	}

	e.status, e.detail = status, detail
	if len(e.packedAlternatives) > 0 && status.needsRepair() {
		j.switchToRepairRecord(e)
	}
	if e.isRepairable() && !j.request.Debezium {
		j.report.Repairable++
	}

	if !slices.Contains(j.request.ListedStatuses, status) {
		return nil
	}
	return j.report.findings.add(j.ctx, uint64(e.seq), 0, e)
}

// isPending reports whether a row is unmarked, and not on purpose.
func (j *joiner) isPending(e *entry, status Status) bool {
	return e.state.has(isUnmarked) && !j.isDiscardedLeftover(e, status) && !j.trustsSentColumn(e, status)
}

func (e *entry) isRepairable() bool {
	return e.status.needsRepair() && !e.routing.has(isPoison|mustNotBeRepaired) && !e.inexact.has(routeMayDiffer)
}
