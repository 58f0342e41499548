package cleanup

import (
	"errors"
	"fmt"
	"time"
)

// This file defines the answer of the gate. Decide returns a Decision for each batch of rows: delete the rows, wait, or
// keep them, with a Reason for the last two. The fields of a Decision are unexported, so no other package can create a
// Decision that allows a DELETE. Status shows the operator the Reason for a long wait.

// Result says what the caller of Decide must do with the rows.
type Result uint8

// The results of Decide.
const (
	// Keep means that the caller must leave the rows in their table, and may continue with later rows. The kept rows can
	// be deleted later on other evidence, for example by the sweeper.
	Keep Result = iota
	// Wait means that the rows cannot be deleted yet. The caller must not treat them as finished, and must ask again
	// later.
	Wait
	// Delete means that the caller may delete the rows now.
	Delete
)

// Reason says why rows are not deleted. It is part of the JSON status.
type Reason string

// The reasons for waiting or for keeping rows. reasonTexts explains each of them.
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

// Words returns the reason as a clause for a message. An unknown reason, which can come from the status of a relay with
// a later release, is returned unchanged.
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

// Result returns what the caller must do with the rows.
func (d Decision) Result() Result { return d.result }

// Reason returns why the rows are not deleted. It is empty if the result is Delete.
func (d Decision) Reason() Reason { return d.reason }

// ErrBlocked means that the gate does not allow a DELETE. That is part of normal operation, so callers do not count it
// as a failure.
var ErrBlocked = errors.New("no row is deleted")

// Err returns nil if the rows may be deleted. Otherwise it returns an error that wraps ErrBlocked and states the
// reason.
func (d Decision) Err() error {
	if d.result == Delete {
		return nil
	}
	return fmt.Errorf("%w while %s", ErrBlocked, d.reason.Words())
}

// Status is the cleanup's part of a relay's status.
type Status struct {
	// WaitsFor says why the cleanup has been waiting since WaitingSince, although rows are due to be deleted. It is empty
	// if the cleanup is not waiting, or has waited only briefly.
	WaitsFor     Reason    `json:"waits_for,omitempty"`
	WaitingSince time.Time `json:"waiting_since,omitzero"`
	// BinlogFile is the binlog file that the marker is reading for a delayed delete. MySQL does not purge a file that is
	// being read, or any later file, so this explains why old binlog files remain on the server.
	BinlogFile string `json:"binlog_file,omitempty"`
}
