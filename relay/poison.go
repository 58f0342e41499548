package relay

import (
	"errors"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// poisonHandler decides what happens to a row that can never be published: the relay halts, discards the row, or
// publishes a dead letter instead. The poison policy of the row's rule decides, unless the operator has skipped the row
// or its topic. The pump, the sink and the release of held rows all call apply, so a row is treated the same wherever
// it was rejected. A poisonHandler is safe for concurrent use and does not block.
//
// The session sets the callbacks, each of which informs another component. Only onReproducibleFailure may be nil.
// onFailed and onSkipped do nothing if their component is not running.
type poisonHandler struct {
	opts    *Options
	metrics *metrics
	skips   *rowSkips // the operator's skips of single rows

	// onFailed tells the marker or the poller that a row was discarded or became a dead letter. It must be called before
	// the row counts as acknowledged, or the row would be marked as published.
	onFailed func(position, reason, message string)
	// onReproducibleFailure, if not nil, is called instead of onFailed if the marker can find the failure again by routing
	// the row. That is the case if the rules reject the row, or a skip of its topic covers it.
	onReproducibleFailure func(position, reason, message string)
	// onSkipped tells the audit not to expect the row in Kafka. The audit cannot derive that from the rules, which may
	// change. It is called for every discarded row, and for a dead letter that the operator asked for. It is not called
	// for a dead letter that the policy made, because the audit finds that dead letter.
	onSkipped func(position string)
	// onDropped adds a discarded row to the checkpoint's row list of skipped rows. Unlike onSkipped, it is never called
	// for a dead letter.
	onDropped func(*poison.Poison)
	// correctedPositions has, as its keys, the positions of the rows that fix has skipped because it publishes them from
	// their table. It only suppresses the warning about the skip, and may be nil.
	correctedPositions *sync.Map
}

// policy returns the policy for a poison row. That is the policy of the given rule, unless the operator has skipped the
// row or its topic. byOperator is true in that case.
func (h *poisonHandler) policy(bad *poison.Poison, rule int32) (_ poison.Policy, byOperator bool) {
	policy := h.opts.Poison.Of(int(rule))

	// The skip of a topic is not in h.skips. It arrives in the row's error, and is treated like a skip of this row.
	skip := h.skips.find(bad.Position, bad.Table, bad.ID)
	if withTopic, ok := errors.AsType[topicSkippedError](bad.Err); ok {
		skip = &checkpoint.Skip{DeadLetter: withTopic.deadLetter}
	}

	switch {
	// A skip overrides the rule's policy. But if it asks for a dead letter and the rule has no dead-letter topic, the
	// policy stays as it is, and byOperator is still true.
	case skip == nil:
	case !skip.DeadLetter:
		policy.Action = poison.Skip
	case policy.Topic != "":
		policy.Action = poison.DeadLetter
	}
	return policy, skip != nil
}

// apply applies the policy to the poison record rec, and logs, counts and reports the result. It returns a dead letter
// to publish instead of rec, or drop == true if rec is discarded. If it returns neither, the caller must halt the
// relay. apply implements sink.Hooks.Judge.
//
// There are four outcomes, which are tested in this order:
//  1. The policy is to halt. Nothing is reported here.
//  2. rec is itself a dead letter that the dead-letter topic has rejected. apply returns a fallback for it, or halts.
//     This case precedes the reporting, because the row was reported when it became a dead letter.
//  3. The row is reported as failed, and is discarded.
//  4. The row is reported as failed, and becomes a dead letter.
func (h *poisonHandler) apply(bad *poison.Poison, rec *router.Record) (instead *router.Record, drop bool) {
	bad.FillGTID()
	policy, byOperator := h.policy(bad, rec.Rule)
	if policy.Action != poison.Skip && policy.Action != poison.DeadLetter {
		return nil, false
	}

	deadLettering := policy.Action == poison.DeadLetter
	if deadLettering && poison.IsDeadLetter(rec, policy.Topic) {
		// FallbackDeadLetter returns a copy with a new timestamp or without the value, or nil if nothing is left to try. So
		// repeated rejections end in a halt.
		instead = poison.FallbackDeadLetter(rec, bad, time.Now())
		if instead != nil && instead.Value == nil && rec.Value != nil {
			h.warnValueLost(bad)
		}
		return instead, false
	}

	h.reportFailure(bad)
	if byOperator || !deadLettering {
		h.onSkipped(bad.Position)
	}
	// A row that the operator skipped was counted when it halted the relay, and a parked row is not poison itself.
	if !byOperator && bad.Reason != poison.ReasonParked {
		h.metrics.poison.WithLabelValues(bad.Reason).Inc()
	}

	attrs := []any{
		"reason", bad.Reason, "gtid", bad.GTID, "position", bad.Position,
		"table", bad.Table, "id", bad.IDText(), "topic", bad.Topic, "err", bad.Err,
	}

	if !deadLettering {
		// Warn, unless the skip came from fix, which publishes the row from its table.
		if !byOperator || !h.takeCorrected(bad) {
			h.opts.Logger.Warn("poison record skipped", attrs...)
		}
		h.onDropped(bad)
		return nil, true
	}

	h.metrics.deadLetters.WithLabelValues(bad.Reason).Inc()
	h.opts.Target.DeadLetters.Added(policy.Topic)
	if bad.Reason != poison.ReasonParked {
		h.opts.Logger.Warn("poison record becomes a dead letter", append(attrs, "dead_letter_topic", policy.Topic)...)
	}
	// If the router rejected the row before it had built the value, the dead letter has no value. For a valid row of a
	// skipped topic, a nil value is the row's real value.
	if rec.Value == nil && bad.Reason != poison.ReasonTopicSkipped && errors.As(bad.Err, new(*router.Poison)) {
		h.warnValueLost(bad)
	}
	return poison.NewDeadLetter(rec, bad, policy.Topic, h.opts.Name, time.Now()), false
}

// takeCorrected reports whether fix publishes this row from its table, in which case no warning is needed. It removes
// the row from correctedPositions.
func (h *poisonHandler) takeCorrected(bad *poison.Poison) (found bool) {
	if h.correctedPositions != nil {
		_, found = h.correctedPositions.LoadAndDelete(bad.Position)
	}
	return found
}

// reportFailure reports a failed row to onReproducibleFailure if possible, and otherwise to onFailed.
func (h *poisonHandler) reportFailure(bad *poison.Poison) {
	failed := h.onFailed
	// Routing the row again would not reveal a rejection by Kafka or by the schema, so the marker must remember those.
	if h.onReproducibleFailure != nil && bad.IsReproducible() {
		failed = h.onReproducibleFailure
	}
	failed(bad.Position, bad.Reason, bad.Reason+bad.DetailText())
}

func (h *poisonHandler) warnValueLost(bad *poison.Poison) {
	h.opts.Logger.Warn("the dead letter does not keep the row's value; recover it from MySQL",
		"reason", bad.Reason, "position", bad.Position, "table", bad.Table, "id", bad.IDText())
}
