// Package cleanup decides whether outbox rows may be deleted. That is the one thing that the relay cannot undo.
//
// A DELETE cannot be built without a Decision that permits it, and only Decide returns one. Each batch asks just
// before its statement. Conditions on the row itself, such as its checksum, stay in SQL. The package does no I/O.
package cleanup

import "outbox-relay/internal/table/outbox"

// Evidence says why rows count as delivered. The zero value is no evidence.
type Evidence uint8

// The kinds of evidence.
const (
	// Polled rows were claimed by the poller, and Kafka has acknowledged them.
	Polled Evidence = iota + 1
	// Acknowledged rows were published by a snapshot, a redrive or a repair.
	Acknowledged
	// Stored rows are in the binlog, before a stored checkpoint.
	Stored
	// Expired rows are marked as published, by any program.
	Expired
	// Archived rows were moved to an archive.
	Archived
	// ReadBack rows were just found in Kafka.
	ReadBack
	// GivenUp rows are not delivered. An operator has said that consumers do not need them.
	GivenUp
)

// Fact is the state of one condition. The zero value is Unmet, so a fact that nobody has set deletes nothing.
type Fact uint8

// The states of a condition.
const (
	Unmet Fact = iota
	Met
	// DoesNotApply is for what the caller does not have: a command has no lease, and a relay may have no audit.
	DoesNotApply
)

// MetIf returns Met or Unmet.
func MetIf(met bool) Fact {
	if met {
		return Met
	}
	return Unmet
}

// RowFacts are the facts about the rows of one batch.
type RowFacts struct {
	Due         Fact // their retention is over
	Audited     Fact // the audit has passed them
	NotUpdated  Fact // the statement leaves out every row with an unpublished UPDATE
	TopicsExist Fact // Kafka still shows the topics that may have their records
}

// ProcessFacts has the facts about the relay or the command that deletes.
type ProcessFacts struct {
	Active   Fact // it has the leader lease, and is not paused
	CaughtUp Fact // it has lately been at the end of the binlog, so it knows of each TRUNCATE
	Surveyed Fact // it has just compared the written topics with those that Kafka has
	// Losses must be read last, because the audit and the survey report a loss before they advance.
	Losses Losses
}

// CommandFacts returns the facts about a process that is no relay.
func CommandFacts(losses Losses) ProcessFacts {
	return ProcessFacts{Active: DoesNotApply, CaughtUp: DoesNotApply, Surveyed: DoesNotApply, Losses: losses}
}

// NeedsSurvey reports whether Decide looks at the topics. It does if they may have changed since the evidence.
func NeedsSurvey(e Evidence, p *outbox.Policy) bool {
	return e == Expired || e == ReadBack || e == Stored && p.Delay > 0
}

// Decide says what happens to the rows of a batch.
//
// For example, a row is committed on Monday under a delay of a day. It waits until Tuesday, and until the audit has
// passed it. If its topic was re-created meanwhile, the survey opens a possible loss, and the row waits for the repair.
// If its topic is gone, it is kept, so that the rows after it can go.
func Decide(e Evidence, p *outbox.Policy, rows RowFacts, process ProcessFacts) Decision {
	if !acceptsEvidence(e, p) {
		return Decision{Keep, NoEvidence}
	}
	if e == Polled { // a row that stays would be published again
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
		return Decision{Wait, LossOpen}
	case (e == Stored || e == Expired) && rows.Audited == Unmet:
		return Decision{Wait, AwaitsAudit}
	case e == Expired && rows.NotUpdated == Unmet: // the others have checksums
		return Decision{Wait, UnpublishedUpdate}
	case (delayed || e == ReadBack) && process.CaughtUp == Unmet:
		return Decision{Wait, BehindBinlog}
	case needsSurvey && process.Surveyed == Unmet:
		return Decision{Wait, AwaitsSurvey}
	case needsSurvey && rows.TopicsExist == Unmet:
		return Decision{Keep, TopicAbsent}
	}
	return Decision{result: Delete}
}

// acceptsEvidence reports whether a policy deletes rows on a kind of evidence.
func acceptsEvidence(e Evidence, p *outbox.Policy) bool {
	switch e {
	case Polled, Stored, ReadBack, GivenUp:
		return p.Action == outbox.Delete
	case Acknowledged:
		return p.Action == outbox.Delete && !p.Swept
	case Expired, Archived:
		return p.Retention > 0
	}
	return false
}
