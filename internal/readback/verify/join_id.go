package verify

// After the join by content (join.go) has matched rows with identical records, this join groups the remaining rows and
// records by id. A record with a row's id does not show that the row was delivered: the row may have been edited since,
// or may have reused the id of a deleted row. So the row is delivered only if every difference has a known cause.
//
// For example, a rule puts updated_at into a header, and marking row 7 as published changes that column. The record
// with id 7 has the row's key and value, and only its headers differ, so the row is delivered. If the value differed
// too, the row would be different. During a possible loss, the row is also different if it is unmarked and its id may
// not be unique, because no marking explains the headers, and the record may be another row's.

// idComparison has everything that decides the status of one row in this join, so that decide can be a pure function.
// "The record" is the last record with the row's id or, if the row's expected record has no id, with its key. The zero
// value means that there is no record.
type idComparison struct {
	facts // the row's flags; see facts.go

	recordExists    bool
	hasUnusedRecord bool // some record of the group has not been used by another row
	sameKey         bool
	sameValue       bool
	schemaDiffers   bool // the values have different Schema Registry ids, so they cannot be compared

	isEarlierVersion        bool // forgotten rules or a schema migration explain the difference
	isFromExistingPublisher bool // the existing publisher has published the record
	isNearOpenLoss          bool // an open possible loss may include the row
	idIsShared              bool // in the audit, another table or source can have the same id and key

	isFromDebezium bool   // the record is Debezium's, so no difference is accepted
	difference     string // describes how Debezium's record differs
}

// idResult is the decision about one row. Missing only means that no record belongs to the row. The caller then looks
// for the reason.
type idResult struct {
	status         Status
	detail         string
	usesRecord     bool // the row uses up a record, so that no other row can use it
	partlyCompared bool // the row is delivered, but some parts of its record could not be compared
}

// hasRecord reports whether the record may belong to the row, whereas recordExists only says that the group has a
// record. A match by key alone does not count. Nor does a match for a row that is still waiting to be polled, because
// that row may have reused the id of a deleted row. Whether another row has used the record is not considered.
func (v idComparison) hasRecord() bool {
	return v.recordExists && v.ids.has(hasID) && !v.state.has(awaitsPolling)
}

// decide returns the status of the row.
func (v idComparison) decide() idResult {
	// The row can have a record unless it is still waiting to be polled or is a poison row. That record cannot be
	// identical if it has another schema, or if its headers may differ, usually because marking has changed a column.
	publishable := !v.state.has(awaitsPolling) && !v.routing.has(isPoison)
	cannotBeEqual := v.schemaDiffers || v.inexact.has(headersMayDiffer)

	switch {
	case v.recordExists && !v.ids.has(hasID) && publishable && cannotBeEqual:
		// No record could be identical, and there is no id to match. A record with the row's key may or may not be the row's.
		return idResult{status: Unknown, detail: "the record has no id header and can only be " + detailComparedInPart +
			`; if the row may be lost, publish it with "outbox-relay replay --where"`}
	case !v.hasRecord():
		return idResult{status: Missing}
	}

	r := v.decideWithRecord()
	// The existing publisher did not use the relay's rules, so its record may differ. isFromExistingPublisher is set only
	// if the difference is acceptable, which normally means that only the headers differ.
	if r.status == Different && v.isFromExistingPublisher {
		r.status, r.detail = Delivered, "the row was published before this relay took over, and "+r.detail
	}
	return r
}

// decideWithRecord returns the status of a row that has a record with its id. The first case that applies decides:
//  1. The record is Debezium's: different.
//  2. The record is an earlier version of the row, and no other row has used it: delivered.
//  3. The key differs without a known cause: different.
//  4. The record may belong to another row (four cases): unknown, or different if the row was never marked.
//  5. Every difference has a known cause: delivered.
//  6. The value or the headers differ without a known cause: different.
//
// Step 4 must precede step 5, which would accept another row's record. For example, two marked rows have the id 7
// during a possible loss, their headers may differ, and Kafka has one record with their key and value. The first row
// is delivered in step 5 and uses up the record. The second row is then unknown in step 4.
func (v idComparison) decideWithRecord() idResult {
	// Step 5 compares a row only in part, and normally lets several rows count the same record. Where that could hide a
	// loss, each row must use up a record of its own. That applies if an open possible loss may include a row with inexact
	// headers and no unique id, or if the id is shared.
	mayBeLost := v.isNearOpenLoss && v.inexact.has(headersMayDiffer) && !v.ids.has(hasUniqueID)
	needsOwnRecord := mayBeLost || v.idIsShared
	onlyHeadersMayDiffer := v.sameValue && v.inexact.has(headersMayDiffer)

	switch {
	case v.isFromDebezium:
		return idResult{status: Different, detail: v.difference}
	// Such a record is accepted although it differs, so it may count for only one row.
	case v.isEarlierVersion && v.hasUnusedRecord:
		return idResult{status: Delivered, detail: "the row was published in an earlier form", usesRecord: true}
	// Another key is acceptable only if marking may have changed a column that decides the row's rule, topic or key.
	case !v.sameKey && !v.inexact.has(routeMayDiffer):
		return idResult{status: Different, detail: "the key differs"}
	// In the audit, the row may have been updated, and other tables or sources may use its id and key. A record with
	// another value is then either this row's record from before the update, or the record of another row.
	case v.inexact.has(mayShareIDAndKey) && !v.schemaDiffers && !v.sameValue:
		const why = "a record with the same id and key has a different value, and may come from another table or source"
		return idResult{status: Unknown, detail: why}
	case mayBeLost && v.state.has(isUnmarked) && !v.schemaDiffers:
		// The row was never marked, so marking cannot explain the difference. Nor can a change of the schema.
		const why = "the row is not marked, and the record with its id has different content, " +
			"so that record may belong to another row"
		return idResult{status: Different, detail: why}
	case mayBeLost && !v.hasUnusedRecord:
		const why = `there are more rows than records with this id; to publish the rows, use "outbox-relay replay --where"`
		return idResult{status: Unknown, detail: why}
	case v.idIsShared && !v.hasUnusedRecord:
		return idResult{status: Unknown, detail: "there are more rows than records with this id and key"}
	// Every remaining difference has a known cause: another schema, or a column that has changed since publishing.
	case v.schemaDiffers, v.inexact.has(valueMayDiffer), onlyHeadersMayDiffer:
		return idResult{status: Delivered, detail: detailComparedInPart, partlyCompared: true, usesRecord: needsOwnRecord}
	case !v.sameValue:
		return idResult{status: Different, detail: "the value differs", usesRecord: needsOwnRecord}
	}
	return idResult{status: Different, detail: "the headers differ", usesRecord: needsOwnRecord}
}

// compareByID gathers the inputs for the decision about row e. g summarizes the records with the row's id, and g.last
// is meaningless if there are none.
func (j *joiner) compareByID(g *matchPool, e *entry) idComparison {
	record := &g.last
	bothHaveSchema := e.schemaID != 0 && record.schemaID != 0
	// A schemaID is 0 for a value without a Schema Registry id. Both the first and the last record must have the row's.
	sameSchema := record.schemaID == e.schemaID && g.first.schemaID == e.schemaID
	v := idComparison{
		facts: e.facts, recordExists: g.recordCount > 0, hasUnusedRecord: g.unused[kindRecord] > 0,
		sameKey: record.key == e.key, sameValue: record.value == e.value, schemaDiffers: bothHaveSchema && !sameSchema,
	}

	switch {
	case !v.hasRecord():
	case j.request.Debezium:
		v.isFromDebezium, v.difference = true, debeziumDifference(e, record)
	default:
		v.isEarlierVersion = j.isEarlierVersion(e, record)
		v.isFromExistingPublisher = j.isFromExistingPublisher(e, record)
		v.isNearOpenLoss = j.tables.isNearOpenLoss(e)
		v.idIsShared = j.audit.sharesID(e)
	}
	return v
}

// addByID adds an entry to the join by id, whose groups are formed by e.identity. Unlike the join by content, this join
// needs no order among the records of a group, so the rank has no tie-breaker.
func (j *joiner) addByID(e *entry) error { return j.byID.add(j.ctx, e.identity, e.rank(0), e) }

// joinByID classifies the rows that have no identical record. In each group, the records, dead letters and INSERTs in
// flight are visited before the rows. A record is in this join only if the join by content has matched no row with it.
// Identical records arrive as one entry, so only one row can use them up.
func (j *joiner) joinByID() error {
	return j.eachSubgroup(j.byID, func(g *joinGroup, e *entry) error {
		if e.isRow() {
			return j.matchByID(&g.matchPool, e)
		}
		g.add(e)
		g.unused[e.kind]++
		return nil
	}, func(*joinGroup) error { return nil })
}

// matchByID decides the status of row e, and hands the row to the next step for that status.
func (j *joiner) matchByID(g *matchPool, e *entry) error {
	// Omit a row with an uncertain time if a later row of its table shows that it is older than the requested range.
	if e.timing.has(mayBeOutsideRange) && j.tables.isKnownOlderThan(e, j.tableSelection().Since) {
		return nil
	}

	v, record := j.compareByID(g, e), &g.last
	r := v.decide()
	if r.usesRecord {
		g.take(kindRecord)
	}
	if v.hasRecord() {
		// The join by content passes on one entry for all identical records, and copies is their number.
		e.setRecordLocation(record)
		e.copies = record.copies
		if err := j.countDuplicates(e, record.copies-1); err != nil {
			return err
		}
	}

	switch r.status {
	case Missing:
		// A dead letter or an INSERT in flight may account for the row. Otherwise classifyAbsent looks for the reason.
		return j.matchDeadLetterOrInFlight(g, e, j.classifyAbsent)
	case Delivered:
		// counted is false if the record's timestamp shows that the row is outside the requested range.
		counted, err := j.finishDelivered(e, record, r.detail, r.partlyCompared)
		if counted && r.partlyCompared {
			j.partlyCompared++
		}
		return err
	case Different:
		e.status, e.detail = r.status, r.detail
		// If the record was published for this very row, and not for an earlier row with its id, the row has changed since.
		e.joined |= factIf(wasEditedAfterPublish, isRecordOfInsert(e, record))
		// In a compacted topic, the join by key must check that a repair would not overwrite a newer value.
		if j.topics.list[e.topic].Compacted {
			return j.addByKey(e)
		}
	}
	return j.finishRow(e, r.status, r.detail)
}
