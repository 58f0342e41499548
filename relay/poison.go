package relay

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// A poison row can never be published, for example because it is too large or has no valid topic. The router, the
// schema encoder and Kafka can each reject a row. This file defines Poison, the error that describes all such
// rejections, and poisonHandler, which decides what happens next: the relay halts, discards the row, or publishes a
// dead letter instead. The poison policy of the row's rule decides, unless the operator has skipped the row or its
// topic.
//
// The pump, the sink and the release of held rows all call poisonHandler.apply, so a row is treated the same wherever
// it was rejected.

// Poison describes a record that can never be published.
type Poison struct {
	Reason   string // one of a fixed set of values, because it is a metric label
	GTID     string
	Table    string // empty if the sink has failed as a whole, and no single row is the cause
	ID       string // the value of the row's id column, if the table has one
	Position string // GTID#n, where n is the row's number in its transaction
	Topic    string
	Size     int64 // the size of the whole row in bytes, if it was too large to keep in memory; otherwise 0
	// Err is the cause, whose type shows where the Poison comes from:
	//  - A *router.Poison, if the router rejected the row. The record then has only what could be built: a part that
	//    failed is null or omitted, and the topic is empty unless it is valid.
	//  - A *router.Poison with ReasonSchemaMismatch, if the schema encoder rejected the record.
	//  - The sink's error, such as a sinkRejection, if the sink or Kafka rejected the record.
	//  - A topicSkippedError, if the operator skipped the row's topic. It wraps a *router.Poison, although the router has
	//    accepted the row.
	Err   error
	Steps problem.Steps // advice that loses no rows; if empty, advice is derived from Reason and Err

	// rowName identifies a row that has no ID by its primary key. It is unset if Kafka rejected the record, because the
	// pump no longer has the row by then.
	rowName permit.Name
}

// reasonParked is the reason for a valid record whose key is parked. The record becomes a dead letter only so that it
// does not overtake an earlier dead letter of its key.
const reasonParked = "parked"

// poisonFromRouter returns the Poison of a row that the router or the encoder has rejected.
func poisonFromRouter(poison *router.Poison) *Poison {
	p := &Poison{
		Reason: string(poison.Reason), Position: poison.Position, Table: poison.Table, ID: poison.ID,
		Topic: poison.Topic, Err: poison,
	}
	switch poison.Reason {
	case router.ReasonRowTooLarge:
		p.Steps = problem.Hint("raise limits.row and restart")
	case router.ReasonSchemaMismatch:
		p.Steps = problem.Hint("register a schema that fits, or change the rule's schema settings, and reload")
	}
	return p
}

// fillGTID sets GTID from Position, unless GTID is already set.
func (p *Poison) fillGTID() {
	if p.GTID == "" {
		p.GTID, _ = cutPosition(p.Position)
	}
}

// idText returns ID in the form that the commands print and accept. A binary id is converted to text.
func (p *Poison) idText() string {
	if utf8.ValidString(p.ID) {
		return p.ID
	}
	return rowid.BytesText([]byte(p.ID))
}

// isPredictableFromBinlog reports whether fix can find this row, and all rows with the same fault, by reading the
// binlog. That is true for a binlog row that is too large, or that the router or the encoder rejects. Kafka's other
// rejections cannot be predicted.
func (p *Poison) isPredictableFromBinlog() bool {
	_, _, logged := parseRowPosition(p.Position)
	return logged && (p.Reason == string(permit.TooLarge) || errors.As(p.Err, new(*router.Poison)))
}

// isReproducible reports whether the row and the rules alone show that the row is poison, or a skip of its topic covers
// it.
func (p *Poison) isReproducible() bool {
	routed, ok := errors.AsType[*router.Poison](p.Err)
	return ok && routed.Reason != router.ReasonSchemaMismatch
}

// cutPosition splits a position of the form name#n. The name is a GTID, or identifies a row that was read with SELECT.
// The latter contains the row's key, which may itself contain a #.
func cutPosition(position string) (name, row string) {
	name, row, _ = strings.CutLast(position, "#")
	return name, row
}

// sinkRejection is a sink's error for a rejected record. Detail returns its message without the row and the reason,
// which Poison.Error prints itself.
type sinkRejection interface {
	error
	Detail() string
	Unwrap() error
}

func (p *Poison) Unwrap() error { return p.Err }

func (p *Poison) Error() string {
	text := fmt.Sprintf("row of %s can never be published (%s)", p.Table, p.Reason)
	switch {
	case p.Table == "": // the sink has failed as a whole
		text = fmt.Sprintf("rows can not be published (%s)", p.Reason)
	case p.ID != "":
		text = fmt.Sprintf("row %s of %s can never be published (%s)", p.idText(), p.Table, p.Reason)
	}
	return text + p.detail()
}

// detail returns the part of the error message that follows the row and the reason. It begins with ": " unless it is
// empty.
func (p *Poison) detail() (text string) {
	cause := p.Err
	if routed, ok := errors.AsType[*router.Poison](cause); ok { // routed.Error() would repeat the row and the reason
		if routed.Field != "" {
			text += fmt.Sprintf(": tables[%d].%s", routed.Rule, routed.Field)
		}
		if routed.Column != "" {
			text += ": column " + sqlname.Display(routed.Column)
		}
		text, cause = text+": "+routed.Detail, routed.Err
	} else if rejected, ok := errors.AsType[sinkRejection](cause); ok {
		text, cause = text+": "+rejected.Detail(), rejected.Unwrap()
	}

	if cause != nil {
		text += ": " + cause.Error()
	}
	return text
}

// PoisonPolicy says what happens to the poison records of a rule.
type PoisonPolicy struct {
	Action PoisonAction
	// Topic is the dead-letter topic. It is also used if the operator asks Relay.Skip for a dead letter.
	Topic string
}

// PoisonAction is what is done with a poison record.
type PoisonAction uint8

const (
	// HaltAtPoison halts the relay. No later record is published in the same partition, and the checkpoint does not
	// advance past the row.
	HaltAtPoison PoisonAction = iota
	// SkipPoison discards the record, and counts and logs it.
	SkipPoison
	// DeadLetterPoison publishes as much of the record as possible to another topic.
	DeadLetterPoison
)

// poisonHandler applies the poison policies and the operator's skips. It is safe for concurrent use and does not block.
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
	onDropped func(*Poison)
	// correctedPositions has, as its keys, the positions of the rows that fix has skipped because it publishes them from
	// their table. It only suppresses the warning about the skip, and may be nil.
	correctedPositions *sync.Map
}

// policy returns the policy for a poison row. That is the policy of the given rule, unless the operator has skipped the
// row or its topic. byOperator is true in that case.
func (h *poisonHandler) policy(poison *Poison, rule int32) (policy PoisonPolicy, byOperator bool) {
	if h.opts.PoisonPolicy != nil {
		policy = h.opts.PoisonPolicy(int(rule))
	}

	// The skip of a topic is not in h.skips. It arrives in the row's error, and is treated like a skip of this row.
	skip := h.skips.find(poison.Position, poison.Table, poison.ID)
	if withTopic, ok := errors.AsType[topicSkippedError](poison.Err); ok {
		skip = &checkpoint.Skip{DeadLetter: withTopic.deadLetter}
	}

	switch {
	// A skip overrides the rule's policy. But if it asks for a dead letter and the rule has no dead-letter topic, the
	// policy stays as it is, and byOperator is still true.
	case skip == nil:
	case !skip.DeadLetter:
		policy.Action = SkipPoison
	case policy.Topic != "":
		policy.Action = DeadLetterPoison
	}
	return policy, skip != nil
}

// apply applies the policy to the poison record rec, and logs, counts and reports the result. It returns a dead letter
// to publish instead of rec, or drop == true if rec is discarded. If it returns neither, the caller must halt the
// relay. apply implements SinkHooks.Judge.
//
// There are four outcomes, which are tested in this order:
//  1. The policy is to halt. Nothing is reported here.
//  2. rec is itself a dead letter that the dead-letter topic has rejected. apply returns a fallback for it, or halts.
//     This case precedes the reporting, because the row was reported when it became a dead letter.
//  3. The row is reported as failed, and is discarded.
//  4. The row is reported as failed, and becomes a dead letter.
func (h *poisonHandler) apply(poison *Poison, rec *router.Record) (instead *router.Record, drop bool) {
	poison.fillGTID()
	policy, byOperator := h.policy(poison, rec.Rule)
	if policy.Action != SkipPoison && policy.Action != DeadLetterPoison {
		return nil, false
	}

	deadLettering := policy.Action == DeadLetterPoison
	if deadLettering && isDeadLetter(rec, policy.Topic) {
		// fallbackDeadLetter returns a copy with a new timestamp or without the value, or nil if nothing is left to try. So
		// repeated rejections end in a halt.
		instead = fallbackDeadLetter(rec, poison, time.Now())
		if instead != nil && instead.Value == nil && rec.Value != nil {
			h.warnValueLost(poison)
		}
		return instead, false
	}

	h.reportFailure(poison)
	if byOperator || !deadLettering {
		h.onSkipped(poison.Position)
	}
	// A row that the operator skipped was counted when it halted the relay, and a parked row is not poison itself.
	if !byOperator && poison.Reason != reasonParked {
		h.metrics.poison.WithLabelValues(poison.Reason).Inc()
	}

	attrs := []any{
		"reason", poison.Reason, "gtid", poison.GTID, "position", poison.Position,
		"table", poison.Table, "id", poison.idText(), "topic", poison.Topic, "err", poison.Err,
	}

	if !deadLettering {
		// Warn, unless the skip came from fix, which publishes the row from its table.
		if !byOperator || !h.takeCorrected(poison) {
			h.opts.Logger.Warn("poison record skipped", attrs...)
		}
		h.onDropped(poison)
		return nil, true
	}

	h.metrics.deadLetters.WithLabelValues(poison.Reason).Inc()
	if h.opts.DeadLetters != nil {
		h.opts.DeadLetters.Added(policy.Topic)
	}
	if poison.Reason != reasonParked {
		h.opts.Logger.Warn("poison record becomes a dead letter", append(attrs, "dead_letter_topic", policy.Topic)...)
	}
	// If the router rejected the row before it had built the value, the dead letter has no value. For a valid row of a
	// skipped topic, a nil value is the row's real value.
	if rec.Value == nil && poison.Reason != reasonTopicSkipped && errors.As(poison.Err, new(*router.Poison)) {
		h.warnValueLost(poison)
	}
	return newDeadLetter(rec, poison, policy.Topic, h.opts.Name, time.Now()), false
}

// takeCorrected reports whether fix publishes this row from its table, in which case no warning is needed. It removes
// the row from correctedPositions.
func (h *poisonHandler) takeCorrected(poison *Poison) (found bool) {
	if h.correctedPositions != nil {
		_, found = h.correctedPositions.LoadAndDelete(poison.Position)
	}
	return found
}

// reportFailure reports a failed row to onReproducibleFailure if possible, and otherwise to onFailed.
func (h *poisonHandler) reportFailure(poison *Poison) {
	failed := h.onFailed
	// Routing the row again would not reveal a rejection by Kafka or by the schema, so the marker must remember those.
	if h.onReproducibleFailure != nil && poison.isReproducible() {
		failed = h.onReproducibleFailure
	}
	failed(poison.Position, poison.Reason, poison.Reason+poison.detail())
}

func (h *poisonHandler) warnValueLost(poison *Poison) {
	h.opts.Logger.Warn("the dead letter does not keep the row's value; recover it from MySQL",
		"reason", poison.Reason, "position", poison.Position, "table", poison.Table, "id", poison.idText())
}
