package verify

// verify reduces each outbox row and each Kafka record to an entry (entry.go), and matches the entries by their hashes.
// The hashes show only whether a row has an identical record. To choose the row's status, verify needs more, such as
// whether the row is poison, or whether its time can be trusted. This file defines that knowledge as flags, in eight
// groups. The flags are set as rows and records are read and matched, and the code that picks a status tests them.
//
// For example, row 7 is marked as published, and its rule puts updated_at into a header. Marking has changed that
// column, so the row gets headersMayDiffer. A record with id 7 and the same key and value then makes the row delivered,
// although one header differs. Without the flag, the row would be reported as different.

// facts has all flags of one entry. Each group has its own type, and fits in one byte because every entry is written to
// disk for each sort.
type facts struct {
	// These groups describe a record. For a row, they describe its expected record, so they are replaced when the row is
	// compared by the expected record of another rule period.
	ids     idFacts
	routing routingFacts
	inexact inexactFacts

	// These groups describe the row, whichever rules apply.
	timing  timeFacts
	state   stateFacts
	history historyFacts

	// These groups are mostly filled while records are read and matched with rows.
	provenance provenanceFacts
	joined     joinFacts
}

// idFacts says how well a record identifies its row. The flags are set from the record's headers. If a position header
// names the row's table and primary key, useOwnerAsID can also set hasID and hasUniqueID.
type idFacts uint8

const (
	// hasID means that the record has some id, such as an id header, an idempotency_key or a CloudEvents id.
	hasID idFacts = 1 << iota
	// hasRowID means that the record has the id of the row itself. An idempotency_key is not enough, because several rows
	// may share one.
	hasRowID
	// hasUniqueID means that no row of another table or source has the same id. A row id together with an idempotency_key
	// or a CloudEvents source counts as unique.
	hasUniqueID
)

// routingFacts describes the result of applying one version of the rules to a row.
type routingFacts uint8

const (
	// matchesNoRule means that the rules ignore the row, so no record is expected.
	matchesNoRule routingFacts = 1 << iota
	// isPoison means that the row is a poison row. Its expected record is incomplete or empty.
	isPoison
	// isOversized means that the record is too large for Kafka, and that the rule's poison policy was to skip such rows.
	isOversized
	// hasNullValue means that the record's value is null. It is also set for records and dead letters read from Kafka.
	hasNullValue
	// hasEmptyKey means that the record's key is null or empty.
	hasEmptyKey
	// hasNoPosition means that the rule omits the position header, which normally says where the relay read the row.
	hasNoPosition
	// usesEarlierRules means that the expected record is not the one that today's rules build.
	usesEarlierRules
	// mustNotBeRepaired forbids a repair to publish the expected record. Either the record could not be rebuilt exactly,
	// or it could overwrite a newer value in a compacted topic.
	mustNotBeRepaired
)

// inexactFacts says why a row cannot be compared exactly with its record. The usual cause is that marking the row has
// changed a column that its rule reads. Without these flags, the record is expected to be identical.
type inexactFacts uint8

const (
	// headersMayDiffer means that the published record may have other headers than the expected record.
	headersMayDiffer inexactFacts = 1 << iota
	// valueMayDiffer means that the published record may have another value.
	valueMayDiffer
	// routeMayDiffer means that the row may have been published under another rule, to another topic or with another key.
	routeMayDiffer
	// mayShareIDAndKey means that a record with the row's id and key but another value is ambiguous. It may be this row's
	// record from before an update, or the record of a row in another table. Only the audit sets the flag.
	mayShareIDAndKey
	// hasNoIDOrPosition means that the record has neither an id nor a position header that identifies the row. Even an
	// identical record may then belong to another row. Only the audit sets the flag.
	hasNoIDOrPosition
)

// timeFacts says how reliable a row's time and order are. A row from the binlog has its exact commit time. A row from a
// table has only a time column, which the application fills.
type timeFacts uint8

const (
	// isInInsertOrder means that the rows were read in the order of their INSERTs, so entry.seq shows which is older.
	isInInsertOrder timeFacts = 1 << iota
	// timeZoneIsAssumed means that the time comes from a DATETIME column, and that poll.time_zone is not set. The server's
	// zone is assumed, which may be wrong by hours.
	timeZoneIsAssumed
	// markingChangedTime means that marking has changed the column from which the rule takes the record's timestamp, and
	// that no other column shows how old the record can be.
	markingChangedTime

	// The next four flags are for a row that was read although it may be outside the requested time range (--since and
	// --until). They are cleared if the row's INSERT is found in the binlog within that range.
	//
	// hasNoTime means that the row has no time at all.
	hasNoTime
	// isInRangeInOtherZone means that the row is in the range only if its time is in another zone than was assumed.
	isInRangeInOtherZone
	// mayBeBackdated means that the row's time is before the range, but that the row may have been inserted later. For
	// example, the column may contain the time of a business event.
	mayBeBackdated
	// timeIsOutsideRange means that the row's time is outside the range. The row was read only to see whether it is still
	// waiting to be polled, and it is dropped unless its INSERT is in the range.
	timeIsOutsideRange

	// mayBeOutsideRange combines those four flags.
	mayBeOutsideRange = hasNoTime | isInRangeInOtherZone | mayBeBackdated | timeIsOutsideRange
)

// stateFacts describes the delivery status that a row had in its table when it was read.
type stateFacts uint8

const (
	// isUnmarked means that the row is pending: it is marked neither as published nor as failed.
	isUnmarked stateFacts = 1 << iota
	// awaitsPolling means that the row is pending and the relay is in poll mode, so the relay will still publish it.
	awaitsPolling
	// isFailedOrSkipped means that the row is marked as failed, or is a poison row whose rule has the policy skip.
	isFailedOrSkipped
	// hasUnpolledStatus means that, in poll mode, the row is neither pending, claimed, published nor failed. The poller
	// does not publish such a row.
	hasUnpolledStatus
	// looksAlreadySent means that the row is pending, but a column such as state = 'SENT' suggests that the existing
	// publisher has published it.
	looksAlreadySent
	// needsMarking means that the caller wants to mark the row as published if Kafka has it (Request.PreparesMarking).
	needsMarking
	// wasMarkedBeforeLoss means that the row was marked as published before the start of the possible loss that is being
	// checked (Request.Loss), so it is not part of that loss.
	wasMarkedBeforeLoss
)

// historyFacts is what the rule history in the checkpoint shows about a row. These flags can explain why the row has no
// record; see applyHistory.
type historyFacts uint8

const (
	// coverageIsCertain means that a binlog position or an AUTO_INCREMENT value shows whether the row is older than the
	// relay's start. Otherwise entry.historyCoverage depends on the row's time column alone.
	coverageIsCertain historyFacts = 1 << iota
	// mayPredateRelay means that the row may have been in its table when the relay first began to publish that table.
	mayPredateRelay
	// wasSkippedByOperator means that a skip or a permit covers the row.
	wasSkippedByOperator
	// wasSkippedByPermit is set in addition if only a permit covers the row. A permit also lets the relay publish the
	// corrected row, so it explains a missing record only while the row is still poison.
	wasSkippedByPermit
	// cannotBeRebuilt means that no record can be built under the rules of the row's time, usually because a column was
	// dropped.
	cannotBeRebuilt
	// mayHaveBeenLeftOut means that one of the versions of the rules that may have applied to the row ignores or skips it.
	mayHaveBeenLeftOut
	// mayBeInOtherTopic means that one of those versions sends the row to another topic than the one that is compared.
	mayBeInOtherTopic
	// mayHaveBeenRepaired means that the row has changed since its INSERT, or is marked as published. Either suggests that
	// fix has published the row, even if it was skipped at first.
	mayHaveBeenRepaired
)

// provenanceFacts says where a Kafka record came from.
type provenanceFacts uint8

const (
	// wasPublishedByRelay means that the record has no replay header, so it is not from a replay or a repair. A delivered
	// row copies the flag from its first record. The audit does not set the flag.
	wasPublishedByRelay provenanceFacts = 1 << iota
	// cameFromBinlog means that the record's position header names a binlog transaction. This flag and the next are set
	// only when leftover rows are compared.
	cameFromBinlog
	// cameFromSnapshot means that the position header names a row of a snapshot.
	cameFromSnapshot
	// wasCommittedBeforeRange means that the record's transaction is older than --since. The flag is set only during a
	// possible loss, for a record without an id, which could otherwise be taken for the record of a newer, equal row.
	wasCommittedBeforeRange
	// matchesBinlogRow means that the record was matched with a row from the binlog. In a compacted topic, this flag and
	// the next help to decide whether the record is newer than another row of its key.
	matchesBinlogRow
	// matchesTableRow means that the record was matched with a row from a table.
	matchesTableRow
)

// joinFacts is what was found out about a row by matching it, first with its INSERT and then with records.
type joinFacts uint8

const (
	// isPairedWithInsert means that the row was read both from its table and from the binlog, and the two entries were
	// merged.
	isPairedWithInsert joinFacts = 1 << iota
	// topicOrKeyChanged means that the audit found another topic or key in the table's row than in its INSERT, although
	// the binlog has no UPDATE. The two are then compared separately.
	topicOrKeyChanged
	// hasRecordLocation means that entry.at is the location of the record or dead letter that explains the row's status.
	hasRecordLocation
	// hasEqualRecord means that Kafka has a record that is identical to the expected record.
	hasEqualRecord
	// equalRecordsAreTaken means that identical records exist, but none is left for this row. For example, three equal
	// rows have only two records.
	equalRecordsAreTaken
	// wasEditedAfterPublish means that Kafka has the record of the row's INSERT, and that the row has changed since.
	wasEditedAfterPublish
	// absenceMayBeExpected means that the row has no record, but may not be lost: the record may have expired, or the row
	// is marked as failed.
	absenceMayBeExpected
	// correctionWasPublished means that the row is a deleted poison row, and that the state of its dead letter shows that
	// a command has published the corrected row.
	correctionWasPublished
)

// Each has method reports whether at least one of the given flags is set. So f.has(a|b) means a or b.

func (f idFacts) has(some idFacts) bool                 { return f&some != 0 }
func (f routingFacts) has(some routingFacts) bool       { return f&some != 0 }
func (f inexactFacts) has(some inexactFacts) bool       { return f&some != 0 }
func (f timeFacts) has(some timeFacts) bool             { return f&some != 0 }
func (f stateFacts) has(some stateFacts) bool           { return f&some != 0 }
func (f historyFacts) has(some historyFacts) bool       { return f&some != 0 }
func (f provenanceFacts) has(some provenanceFacts) bool { return f&some != 0 }
func (f joinFacts) has(some joinFacts) bool             { return f&some != 0 }

// factIf returns the flag if the condition is true, and otherwise 0.
func factIf[F ~uint8](fact F, holds bool) F {
	if holds {
		return fact
	}
	return 0
}

// pack returns all eight groups as one number, for encoding.
func (f *facts) pack() uint64 {
	return uint64(f.ids) | uint64(f.routing)<<8 | uint64(f.inexact)<<16 | uint64(f.timing)<<24 |
		uint64(f.state)<<32 | uint64(f.history)<<40 | uint64(f.provenance)<<48 | uint64(f.joined)<<56
}

// unpack is the inverse of pack.
func (f *facts) unpack(n uint64) {
	f.ids, f.routing, f.inexact, f.timing = idFacts(n), routingFacts(n>>8), inexactFacts(n>>16), timeFacts(n>>24)
	f.state, f.history = stateFacts(n>>32), historyFacts(n>>40)
	f.provenance, f.joined = provenanceFacts(n>>48), joinFacts(n>>56)
}
