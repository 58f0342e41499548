package verify

// facts is what is known about an entry, by subject. Each subject is one byte, because every row and record is encoded
// for each sort.
type facts struct {
	// These three describe a form, so they change when a row assumes another one.
	ids     idFacts
	routing routingFacts
	inexact inexactFacts

	timing  timeFacts
	state   stateFacts
	history historyFacts
	record  recordFacts
	joined  joinFacts
}

// idFacts says how well its headers identify a record, or the record of a row. The hasher sets them, and useOwnerAsID lets
// a position stand for an id.
type idFacts uint8

const (
	hasID       idFacts = 1 << iota // the fingerprint's identity includes an id
	hasRowID                        // the id is more than an idempotency_key, which rows may share
	hasUniqueID                     // it does not repeat in other tables or sources either
)

// routingFacts says what one version of the rules makes of a row. They are set when the form is built.
type routingFacts uint8

const (
	matchesNoRule     routingFacts = 1 << iota // no rule matches
	isPoison                                   // the rule yields no record, or only a part of one
	isOversized                                // Kafka would reject the record, and the rule skips such rows
	hasNullValue                               // the record has no value; also set for evidence
	hasEmptyKey                                // its key is null or empty
	hasNoPosition                              // it has no position header
	usesEarlierRules                           // the rules are not today's
	mustNotBeRepaired                          // a repair must not publish this form; the join by key also sets it
)

// inexactFacts says why a form cannot be compared exactly, for example because marking has changed a column that its rule
// reads. Without them, only an equal record is the row's.
type inexactFacts uint8

const (
	headersMayDiffer  inexactFacts = 1 << iota // the headers may have been different at the INSERT
	valueMayDiffer                             // so may the value
	routeMayDiffer                             // so may the rule, the topic or the key
	mayShareIDAndKey                           // a record with its id and key, but another value, may be another table's
	hasNoIDOrPosition                          // the record has no id, and no position that only this row can have
)

// timeFacts says how far a row's time and order can be trusted. Pairing a row with its INSERT ends the doubts.
type timeFacts uint8

const (
	isInInsertOrder    timeFacts = 1 << iota // seq follows the inserts
	timeZoneIsAssumed                        // the time is a DATETIME whose zone is not configured
	markingChangedTime                       // marking has changed the timestamp, and no column shows how old the record can be

	hasNoTime            // the row has no time, so it may be outside the range
	isInRangeInOtherZone // it is in the range only if its time is in another zone
	mayBeBackdated       // its time is before the range, but it may have been written later
	timeIsOutsideRange   // its time is not in the range, so it counts only with an INSERT that is

	// mayBeOutsideRange is any reason why a row may not be in the selected range.
	mayBeOutsideRange = hasNoTime | isInRangeInOtherZone | mayBeBackdated | timeIsOutsideRange
)

// stateFacts is what its table says about a row's delivery, at the time of reading.
type stateFacts uint8

const (
	isUnmarked          stateFacts = 1 << iota // nothing in the row shows that it was published
	awaitsPolling                              // it is unmarked, and a polling relay will publish it
	isFailedOrSkipped                          // it is marked as failed, or is poison under the skip policy
	hasUnpolledStatus                          // polling skips a row with its status
	looksAlreadySent                           // see outboxread.Row
	needsMarking                               // Request.Marks would mark it, once Kafka has it
	wasMarkedBeforeLoss                        // it was marked as published before Request.Loss began
)

// historyFacts is what the relay's stored history says about a row. They may excuse its absence; see excuse.go.
type historyFacts uint8

const (
	coverageIsCertain    historyFacts = 1 << iota // see rulehistory.Place
	mayPredateRelay                               // see rulehistory.Place
	wasSkippedByOperator                          // an operator has skipped it
	wasSkippedByPermit                            // it is wasSkippedByOperator only as far as it cannot be published
	cannotBeRebuilt                               // it has no form for the rules of its time
	mayHaveBeenLeftOut                            // some of the rules that may be of its time leave it out
	mayBeInOtherTopic                             // some of them choose another topic
	mayHaveBeenRepaired                           // it has changed since its INSERT or is marked as published, as after fix
)

// recordFacts says where a record comes from. Its headers show the first four, and the join by content the others.
type recordFacts uint8

const (
	wasPublishedByRelay     recordFacts = 1 << iota // no command has published it; a delivered row takes this from its first record
	cameFromBinlog                                  // its position is a transaction
	cameFromSnapshot                                // its position is in a snapshot
	wasCommittedBeforeRange                         // its transaction is before the range
	matchesBinlogRow                                // it matches a row of the binlog
	matchesTableRow                                 // it matches a row of a table
)

// joinFacts is what the joins have found out about a row. Pairing sets the first two.
type joinFacts uint8

const (
	isPairedWithInsert     joinFacts = 1 << iota // it is in its table, and its INSERT was read from the binlog
	topicOrKeyChanged                            // its topic or key is not that of its INSERT
	hasRecordLocation                            // entry.at is the record or dead letter that explains its status
	hasEqualRecord                               // it has an equal record
	equalRecordsAreTaken                         // other rows have taken all of its equal records
	wasEditedAfterPublish                        // it has changed since its record was published
	absenceMayBeExpected                         // it has no record, but that may have expired, or it has the failed status
	correctionWasPublished                       // it is deleted, and its dead letter says that a command has published a correction
)

// Each has reports whether at least one of some facts is set.

func (f idFacts) has(some idFacts) bool           { return f&some != 0 }
func (f routingFacts) has(some routingFacts) bool { return f&some != 0 }
func (f inexactFacts) has(some inexactFacts) bool { return f&some != 0 }
func (f timeFacts) has(some timeFacts) bool       { return f&some != 0 }
func (f stateFacts) has(some stateFacts) bool     { return f&some != 0 }
func (f historyFacts) has(some historyFacts) bool { return f&some != 0 }
func (f recordFacts) has(some recordFacts) bool   { return f&some != 0 }
func (f joinFacts) has(some joinFacts) bool       { return f&some != 0 }

// factIf returns a fact if it holds, and otherwise none.
func factIf[F ~uint8](fact F, holds bool) F {
	if holds {
		return fact
	}
	return 0
}

// pack returns all facts as one number.
func (f *facts) pack() uint64 {
	return uint64(f.ids) | uint64(f.routing)<<8 | uint64(f.inexact)<<16 | uint64(f.timing)<<24 |
		uint64(f.state)<<32 | uint64(f.history)<<40 | uint64(f.record)<<48 | uint64(f.joined)<<56
}

func (f *facts) unpack(n uint64) {
	f.ids, f.routing, f.inexact, f.timing = idFacts(n), routingFacts(n>>8), inexactFacts(n>>16), timeFacts(n>>24)
	f.state, f.history, f.record, f.joined = stateFacts(n>>32), historyFacts(n>>40), recordFacts(n>>48), joinFacts(n>>56)
}
