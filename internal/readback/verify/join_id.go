package verify

// The join by id takes the rows that have no equal record, and the records that have no equal row. An id alone proves
// nothing: the row may have been edited, or have reused the id. So a row is delivered only if each difference has a
// known cause.
//
// For example, a rule puts updated_at into a header, and marking row 7 changes that column. The record with id 7 has
// its key and value, and only the loose headers differ, so the row is delivered. With another value it is different.
// During a possible loss it is also different if it is unmarked, because no marking explains its headers.

// idComparison is all that decides about such a row. "The record" is the last one with its id or, if it has no id, with
// its key. The zero value finds no record.
type idComparison struct {
	facts // of the row

	recordExists    bool // there is such a record
	hasUnusedRecord bool // one of them has not been taken by another row
	sameKey         bool
	sameValue       bool
	schemaDiffers   bool // the values have different Schema Registry ids, so they cannot be compared

	isEarlierVersion        bool // see isEarlierVersion
	isFromExistingPublisher bool // see isFromExistingPublisher
	isNearOpenLoss          bool // an open possible loss may include the row
	idIsShared              bool // see windowParams.sharesID

	isFromDebezium bool   // the record is Debezium's, and must be equal
	difference     string // see debeziumDifference
}

// idResult is what the join by id makes of a row. Missing means that no record is the row's; see explainAbsence.
type idResult struct {
	status         Status
	detail         string
	usesRecord     bool // the row uses up a record
	partlyCompared bool // it is delivered as far as it can be compared
}

// hasRecord reports whether the record may be the row's. A pending row may have reused the id of a deleted one.
func (v idComparison) hasRecord() bool {
	return v.recordExists && v.ids.has(hasID) && !v.state.has(awaitsPolling)
}

// decide returns the status of the row.
func (v idComparison) decide() idResult {
	publishable := !v.state.has(awaitsPolling) && !v.routing.has(isPoison)
	cannotBeEqual := v.schemaDiffers || v.inexact.has(headersMayDiffer)

	switch {
	case v.recordExists && !v.ids.has(hasID) && publishable && cannotBeEqual:
		return idResult{status: Unknown, detail: "the record has no id header and can only be " + detailComparedInPart +
			`; if the row may be lost, publish it with "outbox-relay replay --where"`}
	case !v.hasRecord():
		return idResult{status: Missing}
	}

	r := v.decideWithRecord()
	if r.status == Different && v.isFromExistingPublisher {
		r.status, r.detail = Delivered, "the row was published before this relay took over, and "+r.detail
	}
	return r
}

// decideWithRecord is decide for a row that has a record with its id.
func (v idComparison) decideWithRecord() idResult {
	// A row that is compared in part would accept the record of another row with its id.
	mayBeLost := v.isNearOpenLoss && v.inexact.has(headersMayDiffer) && !v.ids.has(hasUniqueID)
	needsOwnRecord := mayBeLost || v.idIsShared
	onlyHeadersMayDiffer := v.sameValue && v.inexact.has(headersMayDiffer)

	switch {
	case v.isFromDebezium:
		return idResult{status: Different, detail: v.difference}
	case v.isEarlierVersion && v.hasUnusedRecord:
		return idResult{status: Delivered, detail: "the row was published in an earlier form", usesRecord: true}
	case !v.sameKey && !v.inexact.has(routeMayDiffer):
		return idResult{status: Different, detail: "the key differs"}
	case v.inexact.has(mayShareIDAndKey) && !v.schemaDiffers && !v.sameValue:
		const why = "a record with the same id and key has a different value, and may come from another table or source"
		return idResult{status: Unknown, detail: why}
	case mayBeLost && v.state.has(isUnmarked) && !v.schemaDiffers:
		const why = "the row is not marked, and the record with its id has different content, " +
			"so that record may belong to another row"
		return idResult{status: Different, detail: why}
	case mayBeLost && !v.hasUnusedRecord:
		const why = `there are more rows than records with this id; to publish the rows, use "outbox-relay replay --where"`
		return idResult{status: Unknown, detail: why}
	case v.idIsShared && !v.hasUnusedRecord:
		return idResult{status: Unknown, detail: "there are more rows than records with this id and key"}
	case v.schemaDiffers, v.inexact.has(valueMayDiffer), onlyHeadersMayDiffer:
		return idResult{status: Delivered, detail: detailComparedInPart, partlyCompared: true, usesRecord: needsOwnRecord}
	case !v.sameValue:
		return idResult{status: Different, detail: "the value differs", usesRecord: needsOwnRecord}
	}
	return idResult{status: Different, detail: "the headers differ", usesRecord: needsOwnRecord}
}

// compareByID gathers what a group shows about one of its rows.
func (j *joiner) compareByID(g *matchPool, e *entry) idComparison {
	record := &g.last
	bothHaveSchema := e.schemaID != 0 && record.schemaID != 0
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
		v.idIsShared = j.window.sharesID(e)
	}
	return v
}

func (j *joiner) addByID(e *entry) error { return j.byID.add(j.ctx, e.identity, e.rank(0), e) }

// joinByID classifies the rows that have no equal record.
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

// matchByID acts on the decision about a row.
func (j *joiner) matchByID(g *matchPool, e *entry) error {
	if e.timing.has(mayBeOutsideRange) && j.tables.isKnownOlderThan(e, j.tableSelection().Since) {
		return nil
	}

	v, record := j.compareByID(g, e), &g.last
	r := v.decide()
	if r.usesRecord {
		g.take(kindRecord)
	}
	if v.hasRecord() {
		j.report.Duplicates += record.copies - 1
		e.setRecordLocation(record)
		e.copies = record.copies
	}

	switch r.status {
	case Missing:
		return j.matchDeadLetterOrInFlight(g, e, j.classifyAbsent)
	case Delivered:
		counted, err := j.finishDelivered(e, record, r.detail, r.partlyCompared)
		if counted && r.partlyCompared {
			j.partlyCompared++
		}
		return err
	case Different:
		e.status, e.detail = r.status, r.detail
		e.joined |= factIf(wasEditedAfterPublish, isRecordOfInsert(e, record))
		if j.topics.list[e.topic].Compacted {
			return j.addByKey(e)
		}
	}
	return j.finishRow(e, r.status, r.detail)
}
