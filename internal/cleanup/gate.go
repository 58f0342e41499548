// Package cleanup contains the gate, which decides whether outbox rows may be deleted. A DELETE is the one action that
// the relay cannot undo: if the row's record is missing from Kafka, the event is lost. Many components delete rows, so
// the conditions for all of them are kept in one function, Decide.
//
// Just before each DELETE, the caller passes Decide its Evidence that Kafka has the rows, and the current facts about
// the rows and the process. The code that builds a DELETE requires a Decision that allows it, and only Decide can
// create such a Decision. The package does no I/O. Conditions on a single row, such as its checksum, are part of the
// SQL statement instead.
package cleanup

import "outbox-relay/internal/table/outbox"

// Evidence is the reason for believing that Kafka has the records of some rows. The zero value means that there is no
// evidence.
type Evidence uint8

// The kinds of evidence.
const (
	// Polled rows were claimed by the poller, and Kafka has acknowledged them.
	Polled Evidence = iota + 1
	// Acknowledged rows were published by a snapshot, a redrive or a repair, and Kafka has acknowledged them.
	Acknowledged
	// Stored rows were found by the marker in the binlog, before the position of a stored checkpoint. A checkpoint covers
	// only rows that the relay has finished publishing.
	Stored
	// Expired rows were found by retention. They are marked as published in their table, although another program may have
	// marked them.
	Expired
	// Archived rows are in an archive table, to which the cleanup copied them when it deleted them from their outbox
	// table.
	Archived
	// ReadBack rows were just compared with Kafka, and their records were found.
	ReadBack
	// GivenUp rows may be missing from Kafka, but an operator has chosen to discard them with fix --give-up.
	GivenUp
)

// Fact says whether one condition for deleting is met. The zero value is Unmet, so a caller that forgets to set a fact
// cannot cause a DELETE.
type Fact uint8

// The states of a condition.
const (
	Unmet Fact = iota
	Met
	// DoesNotApply is for a condition on a component that the caller does not have. For example, a command has no leader
	// lease, and a relay may run without the audit. Such a condition does not prevent a DELETE.
	DoesNotApply
)

// MetIf returns Met if met is true, and otherwise Unmet.
func MetIf(met bool) Fact {
	if met {
		return Met
	}
	return Unmet
}

// RowFacts are the facts about the rows of one batch. Decide reads each fact only for some kinds of evidence, so a
// caller need not set the others. Audited also tells Decide whether the audit runs: it is DoesNotApply without the
// audit.
type RowFacts struct {
	Due         Fact // the retention of the rows is over
	Audited     Fact // the audit has checked the rows
	NotUpdated  Fact // the DELETE excludes every row that has an unpublished UPDATE
	TopicsExist Fact // Kafka still lists every topic to which the rows may have been published
}

// ProcessFacts are the facts about the relay or the command that wants to delete rows.
type ProcessFacts struct {
	// Active means that the relay holds the leader lease and is not paused.
	Active Fact
	// CaughtUp means that the relay has recently been at the end of the binlog. A relay that is behind may not have read a
	// TRUNCATE yet, after which new rows can reuse the ids of the rows that are to be deleted.
	CaughtUp Fact
	// Surveyed means that a topic survey has finished within the last few seconds.
	Surveyed Fact
	// Losses are the open possible losses. The zero value means that they are unknown, and every kind then counts as open.
	//
	// The caller must read them after the results of the audit and the topic survey. Both record a loss before they report
	// progress, so in this order the caller cannot see the progress but miss the loss.
	Losses Losses
}

// CommandFacts returns the facts about a command such as fix, which has no leader lease, does not follow the binlog and
// runs no topic survey.
func CommandFacts(losses Losses) ProcessFacts {
	return ProcessFacts{Active: DoesNotApply, CaughtUp: DoesNotApply, Surveyed: DoesNotApply, Losses: losses}
}

// NeedsSurvey reports whether Decide requires a recent topic survey for this evidence and policy. A survey is required
// when time has passed since the evidence was obtained, because a topic may have been deleted or re-created in that
// time. Archived rows are a known limit: their evidence is old too, but their topics are not checked.
func NeedsSurvey(e Evidence, p *outbox.Policy) bool {
	return e == Expired || e == ReadBack || e == Stored && p.Delay > 0
}

// Decide says what to do with the rows of a batch. p is the cleanup policy of their table. The result is one of these:
//   - Delete: the caller may run the DELETE now.
//   - Wait: the caller should ask again later.
//   - Keep: the caller should leave these rows in their table, and continue with other rows.
//
// The marker deletes in two ways. A delayed delete (Stored with p.Delay > 0) keeps each row for a time after its
// commit, and an immediate delete (Stored without a Delay) does not. p.Retention is a different time: it applies only
// to Expired and Archived rows. All three kinds of rows that are kept for a time are said to have a retention.
//
// For example, a table has action: delete with a delay (p.Delay) of one day, and a row is committed on Monday. The row
// waits until Tuesday, and until the audit has checked it. If its topic was re-created in the meantime, the topic
// survey opens a possible loss, and the row waits until that loss is resolved. If its topic no longer exists, the row
// is kept instead, so that it does not block the deleting of later rows.
func Decide(e Evidence, p *outbox.Policy, rows RowFacts, process ProcessFacts) Decision {
	if !acceptsEvidence(e, p) {
		return Decision{Keep, NoEvidence}
	}

	// In poll mode, a row that stays in its table would be published again, so its DELETE never waits.
	if e == Polled {
		return Decision{result: Delete}
	}

	delayed := e == Stored && p.Delay > 0
	hasRetention := delayed || e == Expired || e == Archived
	needsSurvey := NeedsSurvey(e, p)

	switch {
	case process.Active == Unmet:
		return Decision{Wait, Inactive}
	case hasRetention && rows.Due == Unmet:
		return Decision{Wait, NotDue}
	case process.Losses.Hold(e, p, rows.Audited != DoesNotApply):
		// The repair of an open possible loss may need these rows. Hold reports whether a loss blocks the DELETE:
		//   - Every loss blocks ReadBack and GivenUp rows.
		//   - If the audit runs (the last argument), Stored and Expired rows rely on its progress. They are blocked by the
		//     losses that make that progress unreliable (LossesVoidingAudit), which include losses of records in Kafka.
		//   - Otherwise, only a loss of records in Kafka blocks the rows with a retention.
		//   - No loss blocks Acknowledged rows, or an immediate delete without the audit. Users choose that policy because
		//     their table must stay small.
		return Decision{Wait, LossOpen}
	case (e == Stored || e == Expired) && rows.Audited == Unmet:
		// Only the marker and retention wait for the audit. Of the other rows, ReadBack rows were just compared with Kafka,
		// Archived and GivenUp rows need no check, and Acknowledged is not accepted for a table with the audit.
		return Decision{Wait, AwaitsAudit}
	// Retention excludes updated rows by the ids in the table's row list, so it waits while that list is incomplete.
	case e == Expired && rows.NotUpdated == Unmet: // other DELETEs detect an updated row by its checksum
		return Decision{Wait, UnpublishedUpdate}
	case (delayed || e == ReadBack) && process.CaughtUp == Unmet:
		// These rows are deleted by id long after their INSERT, so newer rows may have taken their ids. See CaughtUp.
		return Decision{Wait, BehindBinlog}
	case needsSurvey && process.Surveyed == Unmet:
		return Decision{Wait, AwaitsSurvey}
	case needsSurvey && rows.TopicsExist == Unmet:
		return Decision{Keep, TopicAbsent}
	}
	return Decision{result: Delete}
}

// acceptsEvidence reports whether a table's policy ever deletes rows on the given kind of evidence.
func acceptsEvidence(e Evidence, p *outbox.Policy) bool {
	switch e {
	case Polled, Stored, ReadBack, GivenUp:
		return p.Action == outbox.Delete
	case Acknowledged:
		// Swept is set if the table has the audit or a delay. An acknowledgement is then not enough, and the sweeper deletes
		// the rows later, after it has found them in Kafka.
		return p.Action == outbox.Delete && !p.Swept
	case Expired, Archived:
		return p.Retention > 0
	}
	return false
}
