package verify

import "slices"

// The joins (join.go) find out what Kafka has for a row. This file decides whether Kafka should have the row, and then
// counts the row in the report. The entry point is decideAndReport.
//
// For example, row 7 has no record, and the rule history does not explain that, so the row is missing. But its DATETIME
// is in the requested time range only if it is in another time zone, so verify calls the row unknown. If fix is
// checking a possible loss that may include the row, the row is missing after all, because a duplicate is better than a
// lost row. If the row was marked as published before that loss began, fix omits it.

// statusResult is a status with its explanation for the operator.
type statusResult struct {
	status Status
	detail string
}

// statusInputs has everything that decides a row's final status, so that decide can be a pure function.
type statusInputs struct {
	fromJoins      statusResult // the status that the joins have found
	afterHistory   statusResult // the same status, unless applyHistory has explained it
	timing         timeFacts    // how reliable the row's time is
	isNearOpenLoss bool         // an open possible loss may include the row
	scope          lossScope    // how the row relates to Request.Loss; zero if the request has no loss
}

// decide returns the final status of a row. counted is false if the row turns out not to belong to the selection, and
// must be omitted from the report.
func (s *statusInputs) decide() (_ statusResult, counted bool) {
	r, counted := s.applyTimeRange()

	switch {
	case !counted, !s.scope.isForLoss:
		return r, counted
	case s.scope.correctionMayBeLost:
		// The row was corrected and then deleted. It must not count as missing, or a repair would publish its uncorrected
		// INSERT.
		return statusResult{Unknown, detailCorrectionLost}, true
	}

	// The request is for a possible loss, so scope.decide (loss_scope.go) has the last word. It omits an absent row if
	// the loss affects only other tables or topics, or if the row is outside the loss and has another explanation. For a
	// row that may be part of the loss, it restores a Missing or Different that the rule history or the time range has
	// replaced, and can turn an expired row into a missing row.
	r.status, counted = s.scope.decide(s.fromJoins.status, r.status)
	// If the loss has restored the status from the joins, restore its explanation too.
	if r.status == s.fromJoins.status {
		return s.fromJoins, counted
	}
	return r, counted
}

// applyTimeRange adjusts the status of a row that was read although it may be outside the requested time range. If such
// a row is missing or different, it usually becomes unknown, so that a repair does not publish rows that nobody asked
// for. The results are as in decide.
//
// A row that still has the flag timeIsOutsideRange is dropped before the joins, so no case below handles that flag.
func (s *statusInputs) applyTimeRange() (_ statusResult, counted bool) {
	r := s.afterHistory
	switch {
	case !s.timing.has(mayBeOutsideRange), r.status == Delivered, r.status == Unknown:
		// The row is certainly in the range, or is already unknown. For a delivered row, finishDelivered has already checked
		// the range by the record's timestamp.
		return r, true
	case !r.status.needsRepair():
		// The row needs no action. It is omitted if it has a time, because that time is probably outside the range.
		return r, s.timing.has(hasNoTime)
	}

	// The row is missing or different. Each explanation below says how the operator can get a definite result.
	itIs, orFix := "the row is "+r.status.String(), ""
	if s.isNearOpenLoss {
		orFix = `; the row may be part of a possible loss, so "outbox-relay fix" publishes it`
	}

	switch {
	case s.timing.has(isInRangeInOtherZone) && s.timing.has(timeZoneIsAssumed):
		return statusResult{Unknown, itIs +
			", and falls within the range if its DATETIME is not in the server's time zone; " +
			"set poll.time_zone" + orFix}, true
	case s.timing.has(mayBeBackdated | isInRangeInOtherZone):
		// If the row is in range in another zone, the server's zone was not assumed, or the case above would apply. So this
		// text does not advise poll.time_zone.
		return statusResult{Unknown, itIs +
			", and may have been written within the range if its time column holds an event " +
			"time or uses another time zone; select it with an earlier --since" + orFix}, true
	case s.isNearOpenLoss:
		// The row has no time, and may be part of a possible loss. It keeps its status, so that a repair publishes it.
		return statusResult{r.status, r.detail + "; the row has no timestamp, so it may be older than the range"}, true
	}
	return statusResult{Unknown,
			itIs + ", but has no timestamp and may be outside the range; select it with --where instead"},
		true
}

// needsRepair reports whether a row with this status leads to a repair. Unknown means that the comparison cannot tell,
// and every other status says that the row is delivered, or explains why it has no record.
func (s Status) needsRepair() bool { return s == Missing || s == Different }

// decideAndReport takes a row with the status that the joins have found, decides its final status, and reports it.
// Three steps can change the status, in this order:
//  1. The rule history (applyHistory) may explain a missing, different or unknown row, for example as Skipped.
//  2. The time range (applyTimeRange) matters if it is uncertain whether the row is in the requested range.
//  3. The requested loss (lossScope.decide) matters if fix is checking one possible loss.
func (j *joiner) decideAndReport(e *entry, status Status, detail string) error {
	j.Progress.Count()

	// Only a part of Kafka may have been read, and a record in the remainder could change the status. If so,
	// requireFullReadIfNeeded sets needsFullRead on the row's topic. absentRows counts the rows whose status older records
	// could change. The caller uses both to decide whether to read more and join again.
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

// reportRow counts a row with its final status, and adds a finding if the request lists that status.
func (j *joiner) reportRow(e *entry, status Status, detail string) error {
	// Remember the row if the caller will mark or delete the rows that Kafka has. That includes rows that are not counted.
	j.collectForCleanup(e, status)
	// OnlyUnmarked asks only for the pending rows, so the report omits all others.
	if j.request.OnlyUnmarked && !j.isPending(e, status) {
		return nil
	}

	j.counts[status]++
	// MayPredateRelay counts the undelivered rows that may have been in their table before the relay first started.
	if status != Delivered && status != InFlight && e.mayBelongToExistingPublisher() {
		j.report.MayPredateRelay++
	}

	e.status, e.detail = status, detail
	// A row can have an expected record for each rule period, and a repair publishes the primary one. If the row was
	// compared with another one, packedAlternatives still has the primary record, and e must switch back to it.
	if len(e.packedAlternatives) > 0 && status.needsRepair() {
		j.switchToRepairRecord(e)
	}
	// A comparison with Debezium's records only checks that the relay would publish the same, so it offers no repair.
	if e.isRepairable() && !j.request.Debezium {
		j.report.Repairable++
	}

	if !slices.Contains(j.request.ListedStatuses, status) {
		return nil
	}
	return j.report.findings.add(j.ctx, uint64(e.seq), 0, e)
}

// isPending reports whether a row is unmarked and still needs attention. Two kinds of unmarked row need none:
//   - A row that was discarded on purpose, if the sweeper handles its table (isDiscardedLeftover).
//   - A row that the existing publisher seems to have published, judging by a column such as state = 'SENT'
//     (trustsSentColumn). That column is not trusted if the relay had to publish the row and the row is certainly
//     missing.
func (j *joiner) isPending(e *entry, status Status) bool {
	return e.state.has(isUnmarked) && !j.isDiscardedLeftover(e, status) && !j.trustsSentColumn(e, status)
}

// isRepairable reports whether a repair may publish the row: it is missing or different, its record can be built and is
// safe to publish, and its topic and key are certain.
func (e *entry) isRepairable() bool {
	return e.status.needsRepair() && !e.routing.has(isPoison|mustNotBeRepaired) && !e.inexact.has(routeMayDiffer)
}
