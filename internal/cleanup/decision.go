package cleanup

import (
	"errors"
	"fmt"
	"time"
)

// Result is what happens to rows.
type Result uint8

// The verdicts.
const (
	// Keep passes the rows. They stay until there is other evidence.
	Keep Result = iota
	// Wait means that the caller must ask again, and must not pass the rows.
	Wait
	Delete
)

// Reason says why rows are not deleted. It is part of the JSON status.
type Reason string

// The reasons.
const (
	NoEvidence        Reason = "no_evidence"
	Inactive          Reason = "inactive"
	NotDue            Reason = "retention"
	LossOpen          Reason = "possible_loss"
	AwaitsAudit       Reason = "audit"
	UnpublishedUpdate Reason = "rows_updated"
	BehindBinlog      Reason = "lag"
	AwaitsSurvey      Reason = "kafka"
	TopicAbsent       Reason = "topic_absent"
)

var reasonTexts = map[Reason]string{
	NoEvidence:        "there is no evidence that the rows are in Kafka",
	Inactive:          "the relay is paused or does not hold the leader lease",
	NotDue:            "the retention of the rows has not ended",
	LossOpen:          "a possible loss is open",
	AwaitsAudit:       "the audit has not verified the delivery of the rows yet",
	UnpublishedUpdate: "some rows have an UPDATE that is not published",
	BehindBinlog:      "the relay has not reached the end of the binlog",
	AwaitsSurvey:      "Kafka has not confirmed that the topics still exist",
	TopicAbsent:       "a topic to which the relay has published no longer exists",
}

// Words returns the reason as a clause. One from a later release is returned as it is.
func (r Reason) Words() string {
	if text, known := reasonTexts[r]; known {
		return text
	}
	return string(r)
}

// Decision is the result of Decide. The zero value keeps the rows.
type Decision struct {
	result Result
	reason Reason
}

// Result returns what happens to the rows.
func (d Decision) Result() Result { return d.result }

// Reason is empty for Delete.
func (d Decision) Reason() Reason { return d.reason }

// ErrBlocked is the error of a Decision that permits no DELETE. It is no failure.
var ErrBlocked = errors.New("no row is deleted")

// Err returns nil if the rows may be deleted, and otherwise wraps ErrBlocked.
func (d Decision) Err() error {
	if d.result == Delete {
		return nil
	}
	return fmt.Errorf("%w while %s", ErrBlocked, d.reason.Words())
}

// Status is the cleanup's part of a relay's status.
type Status struct {
	// WaitsFor says why rows that are due have not been deleted since WaitingSince. Short waits are left out.
	WaitsFor     Reason    `json:"waits_for,omitempty"`
	WaitingSince time.Time `json:"waiting_since,omitzero"`
	// BinlogFile is the file that the delayed delete reads. The server purges neither an open file nor later ones.
	BinlogFile string `json:"binlog_file,omitempty"`
}
