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

	hintSteps problem.HintSteps
	rowName   poisonrows.Name // identifies a row that has no ID; unset if Kafka rejected the record after the pump had moved on
}

// Advise sets Hint from steps, whose commands then stay apart from their text.
func (p *Poison) Advise(steps ...problem.Step) { p.hintSteps = problem.SetHint(&p.Hint, steps) }

// reasonParked marks a good record that follows a dead letter of its key.
const reasonParked = "parked"

// poisonFromRouter returns the Poison of a row that the router or the encoder has rejected.
func poisonFromRouter(poison *router.Poison) *Poison {
	p := &Poison{
		Reason: string(poison.Reason), Position: poison.Position, Table: poison.Table, ID: poison.ID, Topic: poison.Topic, Err: poison,
	}
	switch poison.Reason {
	case router.ReasonRowTooLarge:
		p.Hint = "raise limits.row and restart"
	case router.ReasonSchemaMismatch:
		p.Hint = "register a schema that fits, or change the rule's schema settings, and reload"
	}
	return p
}

// fillGTID fills the GTID from the position.
func (p *Poison) fillGTID() {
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

// isPredictableFromBinlog reports whether fix can foresee this row, and all like it, from the binlog.
func (p *Poison) isPredictableFromBinlog() bool {
	_, _, logged := parseRowPosition(p.Position)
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
	// onFailed reports a skipped or dead-lettered row to whatever marks rows, before the row counts as acknowledged.
	onFailed func(position, reason, message string)
	// onReproducibleFailure, if not nil, is called instead if the rules or a skip of a topic explain the failure.
	onReproducibleFailure func(position, reason, message string)
	// onSkipped reports such a row to the audit, unless a dead letter explains its absence. Rules can change.
	onSkipped func(position string)
	// onDropped lists a row that no topic gets.
	onDropped func(*Poison)
	// correctedPositions is history.corrected. It may be nil.
	correctedPositions *sync.Map
}

// policy returns the rule's policy, or what the operator chose for this row.
func (h *poisonHandler) policy(poison *Poison, rule int32) (policy PoisonPolicy, byOperator bool) {
	if h.o.PoisonPolicy != nil {
		policy = h.o.PoisonPolicy(int(rule))
	}
	skip := h.skips.find(poison.Position, poison.Table, poison.ID)
	if withTopic, ok := errors.AsType[topicSkippedError](poison.Err); ok {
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
func (h *poisonHandler) apply(poison *Poison, rec *router.Record) (instead *router.Record, drop bool) {
	poison.fillGTID()
	policy, byOperator := h.policy(poison, rec.Rule)
	if policy.Action != SkipPoison && policy.Action != DeadLetterPoison {
		return nil, false
	}
	deadLettering := policy.Action == DeadLetterPoison
	if deadLettering && isDeadLetter(rec, policy.Topic) {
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
	if !byOperator && poison.Reason != reasonParked { // a halt has counted its row
		h.metrics.poison.WithLabelValues(poison.Reason).Inc()
	}
	attrs := []any{
		"reason", poison.Reason, "gtid", poison.GTID, "position", poison.Position,
		"table", poison.Table, "id", poison.idText(), "topic", poison.Topic, "err", poison.Err,
	}
	if !deadLettering {
		if !byOperator || !h.takeCorrected(poison) {
			h.o.Logger.Warn("poison record skipped", attrs...)
		}
		h.onDropped(poison)
		return nil, true
	}
	h.metrics.deadLetters.WithLabelValues(poison.Reason).Inc()
	if h.o.DeadLetters != nil {
		h.o.DeadLetters.Added(policy.Topic)
	}
	if poison.Reason != reasonParked {
		h.o.Logger.Warn("poison record becomes a dead letter", append(attrs, "dead_letter_topic", policy.Topic)...)
	}
	if rec.Value == nil && poison.Reason != reasonTopicSkipped && errors.As(poison.Err, new(*router.Poison)) {
		h.warnValueLost(poison)
	}
	return newDeadLetter(rec, poison, policy.Topic, h.o.Name, time.Now()), false
}

// takeCorrected reports whether fix publishes the table's version of the row in place of this record.
func (h *poisonHandler) takeCorrected(poison *Poison) (found bool) {
	if h.correctedPositions != nil {
		_, found = h.correctedPositions.LoadAndDelete(poison.Position)
	}
	return found
}

// reportFailure calls failed or onReproducibleFailure.
func (h *poisonHandler) reportFailure(poison *Poison) {
	failed := h.onFailed
	if h.onReproducibleFailure != nil && poison.evident() {
		failed = h.onReproducibleFailure
	}
	failed(poison.Position, poison.Reason, poison.Reason+poison.detail())
}

func (h *poisonHandler) warnValueLost(poison *Poison) {
	h.o.Logger.Warn("the dead letter does not keep the row's value; recover it from MySQL",
		"reason", poison.Reason, "position", poison.Position, "table", poison.Table, "id", poison.idText())
}
