// Package poison describes rows that can never be published, for example because they are too large or have no valid
// topic. The router, the schema encoder and Kafka can each reject a row, and [Poison] is the error for all three. The
// package also defines the policies for such rows and the format of dead letters. It does no I/O.
package poison

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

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
	//  - The relay's own error, if the operator skipped the row's topic. It wraps a *router.Poison, although the router
	//    has accepted the row.
	Err   error
	Steps problem.Steps // advice that loses no rows; if empty, advice is derived from Reason and Err

	// RowName identifies a row that has no ID by its primary key. It is unset if Kafka rejected the record, because the
	// pump no longer has the row by then.
	RowName Name
}

// TooLarge is the reason for a valid record that exceeds the size limit of its topic.
const TooLarge router.Reason = "too_large"

// ReasonParked is the reason for a valid record whose key is parked. The record becomes a dead letter only so that it
// does not overtake an earlier dead letter of its key.
const ReasonParked = "parked"

// ReasonTopicSkipped is the poison reason of a valid row that was waiting for a topic which the operator skipped.
const ReasonTopicSkipped = "topic_skipped"

// FromRouter returns the Poison of a row that the router or the encoder has rejected.
func FromRouter(routed *router.Poison) *Poison {
	p := &Poison{
		Reason: string(routed.Reason), Position: routed.Position, Table: routed.Table, ID: routed.ID,
		Topic: routed.Topic, Err: routed,
	}
	switch routed.Reason {
	case router.ReasonRowTooLarge:
		p.Steps = problem.Hint("raise limits.row and restart")
	case router.ReasonSchemaMismatch:
		p.Steps = problem.Hint("register a schema that fits, or change the rule's schema settings, and reload")
	}
	return p
}

// FillGTID sets GTID from Position, unless GTID is already set.
func (p *Poison) FillGTID() {
	if p.GTID == "" {
		p.GTID, _ = CutPosition(p.Position)
	}
}

// IDText returns ID in the form that the commands print and accept. A binary id is converted to text.
func (p *Poison) IDText() string {
	if utf8.ValidString(p.ID) {
		return p.ID
	}
	return rowid.BytesText([]byte(p.ID))
}

// IsPredictableFromBinlog reports whether fix can find this row, and all rows with the same fault, by reading the
// binlog. That is true for a binlog row that is too large, or that the router or the encoder rejects. Kafka's other
// rejections cannot be predicted.
func (p *Poison) IsPredictableFromBinlog() bool {
	_, _, logged := ParsePosition(p.Position)
	return logged && (p.Reason == string(TooLarge) || errors.As(p.Err, new(*router.Poison)))
}

// IsReproducible reports whether the row and the rules alone show that the row is poison, or a skip of its topic covers
// it.
func (p *Poison) IsReproducible() bool {
	routed, ok := errors.AsType[*router.Poison](p.Err)
	return ok && routed.Reason != router.ReasonSchemaMismatch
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
		text = fmt.Sprintf("row %s of %s can never be published (%s)", p.IDText(), p.Table, p.Reason)
	}
	return text + p.DetailText()
}

// DetailText returns the part of the error message that follows the row and the reason. It begins with ": " unless it
// is empty.
func (p *Poison) DetailText() (text string) {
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

// ValidTopicOrEmpty returns name if Kafka allows it as the name of a topic, and otherwise "".
func ValidTopicOrEmpty(name string) string {
	if router.CheckTopic([]byte(name)) != nil {
		return ""
	}
	return name
}

// Rule returns the index of the row's rule, or router.NoRule if that is unknown.
func (p *Poison) Rule() int {
	if routed, ok := errors.AsType[*router.Poison](p.Err); ok {
		return routed.Rule
	}
	return int(router.NoRule)
}
