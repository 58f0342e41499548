package verify

import "outbox-relay/internal/table/rulehistory"

// A delete cannot be undone, so it needs more than the status Delivered. For example, row 7 is published, its table is
// truncated, and a new row 7 never reaches Kafka. The old record has the new row's id. Under a rule without an id, it
// may have its content. Only a record with both proves the row.

// match is what its record shows about a row. The zero value shows nothing.
type match struct {
	id      bool // the record has the row's id
	content bool // it has the row's value, and the other parts as far as they can still be built
	young   bool // its time shows that the row is not due
	// selected is set if a snapshot has published it. With snapshot.where, the history cannot tell that.
	selected bool
}

// proof is all that decides whether a leftover may be deleted. The zero value keeps it.
type proof struct {
	status  Status
	record  match
	era     rulehistory.Coverage
	dated   bool // the row has a time, so it is known to be due without a record
	pending bool // it is not marked as failed
	givenUp bool // see wasGivenUp
	sent    bool // see isSent
}

// fate is what becomes of a leftover.
type fate uint8

const (
	fateKeep    fate = iota // it is not due, or is marked as failed
	fateGivenUp             // it stays pending on purpose
	fateSent                // its table calls it sent, so it is the operator's to delete
	fateList                // it stays, and that is a problem
	fateDelete              // Kafka has it
)

// decide returns the fate of a row. onlyOwn is Leftovers.OnlyOwn.
func (p proof) decide(onlyOwn bool) fate {
	foreign := onlyOwn && p.era == rulehistory.BeforeStart && !p.record.selected

	switch {
	case p.record.young, p.status == InFlight:
		return fateKeep
	case p.isReadBack() && !foreign, p.isReplaced():
		return fateDelete
	case !p.pending:
		return fateKeep
	case p.sent:
		return fateSent
	case p.givenUp:
		return fateGivenUp
	}
	return fateList
}

func (p proof) isReadBack() bool { return p.status == Delivered && p.record.id && p.record.content }

// isReplaced reports whether compaction has removed the row's record. A newer record of its key does not show that it
// ever had one, so the relay must have been publishing its table to this cluster.
func (p proof) isReplaced() bool {
	return p.status == Compacted && p.dated && p.era == rulehistory.Recorded && !p.givenUp
}

// whyListed returns the reason for fateList.
func (p proof) whyListed(t *topic) string {
	switch {
	case p.status == Ignored: // only the rows that today's rules match are read
		return "an earlier rule ignored it"
	case t.isAbsent():
		return "topic " + t.name + " " + ErrNoTopic.Error()
	case p.status == Compacted:
		return "the row's key has a newer record, but the row itself may never have been published"
	case p.status != Delivered:
		return p.status.Words()
	case p.era == rulehistory.BeforeStart:
		return BeforeStart.Words()
	case p.record.id:
		return "a record has the row's id, but their values cannot be compared"
	}
	return "an identical record exists, but may belong to another row"
}

// proofOf returns the proof of a row with its final status.
func (j *joiner) proofOf(e *entry, status Status) proof {
	return proof{
		status: status, record: e.match, era: e.era, dated: e.written > 0, pending: e.state.has(unmarked),
		givenUp: j.staysQuietly(e, status), sent: j.isSent(e, status),
	}
}

// matchOf compares a delivered row with its record. whole is false if the join has compared them only in part. Rows are
// due if they were written before due, in milliseconds.
func matchOf(row, record *entry, whole bool, due int64) match {
	// The row's own time may be in another zone. If it has none, a snapshot's or a repair's is the best there is.
	datesRow := record.record.has(streamed) || row.written == 0

	return match{
		id:       row.ids.has(hasID),
		content:  whole || record.value == row.value,
		young:    row.match.young || datesRow && record.millis >= due,
		selected: record.record.has(selected),
	}
}
