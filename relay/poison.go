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
	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// Poison describes a record that can never be published.
type Poison struct {
	Reason   string // from a fixed set, since it is a metric label
	GTID     string
	Table    string
	ID       string // the row's id column, if it has one
	Position string // gtid#n
	Topic    string
	Size     int64 // of the whole row in bytes if its value was too large to keep; otherwise 0
	Err      error
	Hint     string // a remedy that loses nothing; if empty, one is derived from Reason and Err

	kept problem.HintSteps
	name poisonrows.Name // identifies a row that has no ID; unset if Kafka rejected the record after the pump had moved on
}

// Advise sets Hint from steps, whose commands then stay apart from their text.
func (p *Poison) Advise(steps ...problem.Step) { p.kept = problem.SetHint(&p.Hint, steps) }

// reasonParked marks a good record that follows a dead letter of its key.
const reasonParked = "parked"

// routedPoison returns the Poison of a row that the router or the encoder has rejected.
func routedPoison(bad *router.Poison) *Poison {
	p := &Poison{
		Reason: string(bad.Reason), Position: bad.Position, Table: bad.Table, ID: bad.ID, Topic: bad.Topic, Err: bad,
	}
	switch bad.Reason {
	case router.ReasonRowTooLarge:
		p.Hint = "raise limits.row and restart"
	case router.ReasonSchemaMismatch:
		p.Hint = "register a schema that fits, or change the rule's schema settings, and reload"
	}
	return p
}

// locate fills the GTID from the position.
func (p *Poison) locate() {
	if p.GTID == "" {
		p.GTID, _ = cutPosition(p.Position)
	}
}

// idText returns ID as the commands spell it.
func (p *Poison) idText() string {
	if utf8.ValidString(p.ID) {
		return p.ID
	}
	return rowid.BytesText([]byte(p.ID))
}

// countable reports whether fix can foresee this row, and all like it, from the binlog.
func (p *Poison) countable() bool {
	_, _, logged := parseRow(p.Position)
	return logged && (p.Reason == string(poisonrows.TooLarge) || errors.As(p.Err, new(*router.Poison)))
}

// cutPosition splits name#n. The name of a snapshot row may itself contain a #.
func cutPosition(position string) (name, row string) {
	i := strings.LastIndexByte(position, '#')
	if i < 0 {
		return position, ""
	}
	return position[:i], position[i+1:]
}

// sinkRejection is a sink's error that can describe itself without naming the row and the reason.
type sinkRejection interface {
	error
	Detail() string
	Unwrap() error
}

func (p *Poison) Unwrap() error { return p.Err }

func (p *Poison) Error() string {
	text := fmt.Sprintf("row of %s can never be published (%s)", p.Table, p.Reason)
	switch {
	case p.Table == "": // the sink's state, not a row
		text = fmt.Sprintf("rows can not be published (%s)", p.Reason)
	case p.ID != "":
		text = fmt.Sprintf("row %s of %s can never be published (%s)", p.idText(), p.Table, p.Reason)
	}
	return text + p.detail()
}

// detail continues a message that has named the row and the reason.
func (p *Poison) detail() (text string) {
	cause := p.Err
	var routed *router.Poison
	if errors.As(cause, &routed) { // its own text would name the row and the reason again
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
	// Topic receives the dead letters, including those that Relay.Skip asks for.
	Topic string
}

// PoisonAction is what is done with a poison record.
type PoisonAction uint8

const (
	// HaltAtPoison halts: nothing after the record is published in its partition, and no checkpoint passes it.
	HaltAtPoison PoisonAction = iota
	// SkipPoison drops, counts and logs the record.
	SkipPoison
	// DeadLetterPoison publishes as much of the record as possible to another topic.
	DeadLetterPoison
)

// poisonHandler applies the poison policies and the operator's skips. It is safe for concurrent use and does not block.
type poisonHandler struct {
	o       *Options
	metrics *metrics
	skips   *rowSkips
	// failed reports a skipped or dead-lettered row to whatever marks rows, before the row counts as acknowledged.
	failed func(position, reason, message string)
	// failedEvidently, if not nil, is called instead if the rules or a skip of a topic explain the failure.
	failedEvidently func(position, reason, message string)
	// skipped reports such a row to the audit, unless a dead letter explains its absence. Rules can change.
	skipped func(position string)
	// dropped lists a row that no topic gets.
	dropped func(*Poison)
	// corrected is history.corrected. It may be nil.
	corrected *sync.Map
}

// policy returns the rule's policy, or what the operator chose for this row.
func (h *poisonHandler) policy(bad *Poison, rule int32) (policy PoisonPolicy, byOperator bool) {
	if h.o.PoisonPolicy != nil {
		policy = h.o.PoisonPolicy(int(rule))
	}
	skip := h.skips.find(bad.Position, bad.Table, bad.ID)
	if withTopic, ok := errors.AsType[skippedWithTopic](bad.Err); ok {
		skip = &checkpoint.Skip{DeadLetter: withTopic.deadLetter}
	}
	switch {
	case skip == nil:
	case !skip.DeadLetter:
		policy.Action = SkipPoison
	case policy.Topic != "":
		policy.Action = DeadLetterPoison
	}
	return policy, skip != nil
}

// apply implements SinkHooks.Judge.
func (h *poisonHandler) apply(bad *Poison, rec *router.Record) (instead *router.Record, drop bool) {
	bad.locate()
	policy, byOperator := h.policy(bad, rec.Rule)
	if policy.Action != SkipPoison && policy.Action != DeadLetterPoison {
		return nil, false
	}
	deadLettering := policy.Action == DeadLetterPoison
	if deadLettering && isDeadLetter(rec, policy.Topic) {
		instead = acceptable(rec, bad, time.Now())
		if instead != nil && instead.Value == nil && rec.Value != nil {
			h.warnValueLost(bad)
		}
		return instead, false
	}
	h.fail(bad)
	if byOperator || !deadLettering {
		h.skipped(bad.Position)
	}
	if !byOperator && bad.Reason != reasonParked { // a halt has counted its row
		h.metrics.poison.WithLabelValues(bad.Reason).Inc()
	}
	attrs := []any{
		"reason", bad.Reason, "gtid", bad.GTID, "position", bad.Position,
		"table", bad.Table, "id", bad.idText(), "topic", bad.Topic, "err", bad.Err,
	}
	if !deadLettering {
		if !byOperator || !h.isCorrected(bad) {
			h.o.Logger.Warn("poison record skipped", attrs...)
		}
		h.dropped(bad)
		return nil, true
	}
	h.metrics.deadLetters.WithLabelValues(bad.Reason).Inc()
	if h.o.DeadLetters != nil {
		h.o.DeadLetters.Added(policy.Topic)
	}
	if bad.Reason != reasonParked {
		h.o.Logger.Warn("poison record becomes a dead letter", append(attrs, "dead_letter_topic", policy.Topic)...)
	}
	if rec.Value == nil && bad.Reason != reasonTopicSkipped && errors.As(bad.Err, new(*router.Poison)) {
		h.warnValueLost(bad)
	}
	return deadLetter(rec, bad, policy.Topic, h.o.Name, time.Now()), false
}

// isCorrected reports whether fix publishes the table's version of the row in place of this record.
func (h *poisonHandler) isCorrected(bad *Poison) (found bool) {
	if h.corrected != nil {
		_, found = h.corrected.LoadAndDelete(bad.Position)
	}
	return found
}

// fail calls failed or failedEvidently.
func (h *poisonHandler) fail(bad *Poison) {
	failed := h.failed
	if h.failedEvidently != nil && bad.evident() {
		failed = h.failedEvidently
	}
	failed(bad.Position, bad.Reason, bad.Reason+bad.detail())
}

func (h *poisonHandler) warnValueLost(bad *Poison) {
	h.o.Logger.Warn("the dead letter does not keep the row's value; recover it from MySQL",
		"reason", bad.Reason, "position", bad.Position, "table", bad.Table, "id", bad.idText())
}
