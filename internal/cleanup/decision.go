package cleanup

import (
	"errors"
	"fmt"
	"time"
)

// Verdict is what happens to rows.
type Verdict uint8

// The verdicts.
const (
	// Keep passes the rows. They stay until there is other evidence.
	Keep Verdict = iota
	// Wait means that the caller must ask again, and must not pass the rows.
	Wait
	Delete
)

// Reason says why rows are not deleted. It is part of the JSON status.
type Reason string

// The reasons.
const (
	NoEvidence  Reason = "no_evidence"
	Inactive    Reason = "inactive"
	Young       Reason = "retention"
	LossOpen    Reason = "possible_loss"
	Unaudited   Reason = "audit"
	Updated     Reason = "rows_updated"
	Behind      Reason = "lag"
	Unsurveyed  Reason = "kafka"
	TopicAbsent Reason = "topic_absent"
)

var words = map[Reason]string{
	NoEvidence:  "there is no evidence that the rows are in Kafka",
	Inactive:    "the relay is paused or does not hold the leader lease",
	Young:       "the retention of the rows has not ended",
	LossOpen:    "a possible loss is open",
	Unaudited:   "the audit has not verified the delivery of the rows yet",
	Updated:     "some rows have an UPDATE that is not published",
	Behind:      "the relay has not reached the end of the binlog",
	Unsurveyed:  "Kafka has not confirmed that the topics still exist",
	TopicAbsent: "a topic to which the relay has published no longer exists",
}

// Words returns the reason as a clause. One from a later release is returned as it is.
func (r Reason) Words() string {
	if text, known := words[r]; known {
		return text
	}
	return string(r)
}

// Decision is the result of Decide. The zero value keeps the rows.
type Decision struct {
	verdict Verdict
	reason  Reason
}

// Verdict returns what happens to the rows.
func (d Decision) Verdict() Verdict { return d.verdict }

// Reason is empty for Delete.
func (d Decision) Reason() Reason { return d.reason }

// ErrHeld is the error of a Decision that permits no DELETE. It is no failure.
var ErrHeld = errors.New("no row is deleted")

// Err returns nil if the rows may be deleted, and otherwise wraps ErrHeld.
func (d Decision) Err() error {
	if d.verdict == Delete {
		return nil
	}
	return fmt.Errorf("%w while %s", ErrHeld, d.reason.Words())
}

// Status is the cleanup's part of a relay's status.
type Status struct {
	// WaitsFor says why rows that are due have not been deleted since WaitingSince. Short waits are left out.
	WaitsFor     Reason    `json:"waits_for,omitempty"`
	WaitingSince time.Time `json:"waiting_since,omitzero"`
	// BinlogFile is the file that the delayed delete reads. The server purges neither an open file nor later ones.
	BinlogFile string `json:"binlog_file,omitempty"`
}
