package verify

// The join by id takes the rows that have no equal record, and the records that have no equal row. An id alone proves
// nothing: the row may have been edited, or have reused the id. So a row is delivered only if each difference has a
// known cause.
//
// For example, a rule puts updated_at into a header, and marking row 7 changes that column. The record with id 7 has
// its key and value, and only the loose headers differ, so the row is delivered. With another value it is different.
// During a possible loss it is also different if it is unmarked, because no marking explains its headers.

// idEvidence is all that decides about such a row. "The record" is the last one with its id or, if it has no id, with
// its key. The zero value finds no record.
type idEvidence struct {
	facts // of the row

	found       bool // there is such a record
	spare       bool // one of them has not been taken by another row
	sameKey     bool
	sameValue   bool
	otherSchema bool // the values have different Schema Registry ids, so they cannot be compared

	earlierForm bool // see isEarlierForm
	formerRelay bool // see isOfFormerRelay
	nearLoss    bool // an open possible loss may include the row
	sharedID    bool // see windowFacts.sharesID

	debezium   bool   // the record is Debezium's, and must be equal
	difference string // see debeziumDifference
}

// idResult is what the join by id makes of a row. Missing means that no record is the row's; see whyAbsent.
type idResult struct {
	status Status
	detail string
	takes  bool // the row uses up a record
	partly bool // it is delivered as far as it can be compared
}

// hasRecord reports whether the record may be the row's. A pending row may have reused the id of a deleted one.
func (v idEvidence) hasRecord() bool { return v.found && v.ids.has(hasID) && !v.state.has(waiting) }

// decide returns the status of the row.
func (v idEvidence) decide() idResult {
	publishable := !v.state.has(waiting) && !v.shape.has(poison)
	cannotBeEqual := v.otherSchema || v.loose.has(looseHeaders)

	switch {
	case v.found && !v.ids.has(hasID) && publishable && cannotBeEqual:
		return idResult{status: Unknown, detail: "the record has no id header and can only be " + comparedInPart +
			`; if the row may be lost, publish it with "outbox-relay replay --where"`}
	case !v.hasRecord():
		return idResult{status: Missing}
	}

	r := v.compare()
	if r.status == Different && v.formerRelay {
		r.status, r.detail = Delivered, "the row was published before this relay took over, and "+r.detail
	}
	return r
}

// compare is decide for a row that has a record with its id.
func (v idEvidence) compare() idResult {
	// A row that is compared in part would accept the record of another row with its id.
	mayBeLost := v.nearLoss && v.loose.has(looseHeaders) && !v.ids.has(uniqueID)
	needsOwn := mayBeLost || v.sharedID
	onlyLooseHeaders := v.sameValue && v.loose.has(looseHeaders)

	switch {
	case v.debezium:
		return idResult{status: Different, detail: v.difference}
	case v.earlierForm && v.spare:
		return idResult{status: Delivered, detail: "the row was published in an earlier form", takes: true}
	case !v.sameKey && !v.loose.has(looseRoute):
		return idResult{status: Different, detail: "the key differs"}
	case v.loose.has(ambiguous) && !v.otherSchema && !v.sameValue:
		const why = "a record with the same id and key has a different value, and may come from another table or source"
		return idResult{status: Unknown, detail: why}
	case mayBeLost && v.state.has(unmarked) && !v.otherSchema:
		const why = "the row is not marked, and the record with its id has different content, " +
			"so that record may belong to another row"
		return idResult{status: Different, detail: why}
	case mayBeLost && !v.spare:
		const why = `there are more rows than records with this id; to publish the rows, use "outbox-relay replay --where"`
		return idResult{status: Unknown, detail: why}
	case v.sharedID && !v.spare:
		return idResult{status: Unknown, detail: "there are more rows than records with this id and key"}
	case v.otherSchema, v.loose.has(looseValue), onlyLooseHeaders:
		return idResult{status: Delivered, detail: comparedInPart, partly: true, takes: needsOwn}
	case !v.sameValue:
		return idResult{status: Different, detail: "the value differs", takes: needsOwn}
	}
	return idResult{status: Different, detail: "the headers differ", takes: needsOwn}
}

// idEvidenceOf gathers what a group shows about one of its rows.
func (j *joiner) idEvidenceOf(g *evidence, e *entry) idEvidence {
	record := &g.last
	framed := e.schema != 0 && record.schema != 0
	sameSchema := record.schema == e.schema && g.first.schema == e.schema
	v := idEvidence{
		facts: e.facts, found: g.records > 0, spare: g.unused[kindRecord] > 0,
		sameKey: record.key == e.key, sameValue: record.value == e.value, otherSchema: framed && !sameSchema,
	}

	switch {
	case !v.hasRecord():
	case j.request.Debezium:
		v.debezium, v.difference = true, debeziumDifference(e, record)
	default:
		v.earlierForm = j.isEarlierForm(e, record)
		v.formerRelay = j.isOfFormerRelay(e, record)
		v.nearLoss = j.tables.nearLoss(e)
		v.sharedID = j.window.sharesID(e)
	}
	return v
}

func (j *joiner) addByID(e *entry) error { return j.byID.add(j.ctx, e.identity, e.rank(0), e) }

// joinIDs classifies the rows that have no equal record.
func (j *joiner) joinIDs() error {
	return j.eachPart(j.byID, func(g *group, e *entry) error {
		if e.isRow() {
			return j.matchID(&g.evidence, e)
		}
		g.keep(e)
		g.unused[e.kind]++
		return nil
	}, func(*group) error { return nil })
}

// matchID acts on the decision about a row.
func (j *joiner) matchID(g *evidence, e *entry) error {
	if e.timing.has(doubtful) && j.tables.writtenBefore(e, j.tableRange().Since) {
		return nil
	}

	v, record := j.idEvidenceOf(g, e), &g.last
	r := v.decide()
	if r.takes {
		g.use(kindRecord)
	}
	if v.hasRecord() {
		j.report.Duplicates += record.copies - 1
		e.foundAt(record)
		e.copies = record.copies
	}

	switch r.status {
	case Missing:
		return j.explain(g, e, j.settleAbsent)
	case Delivered:
		counted, err := j.deliver(e, record, r.detail, r.partly)
		if counted && r.partly {
			j.partly++
		}
		return err
	case Different:
		e.status, e.detail = r.status, r.detail
		e.joined |= when(edited, isOfInsert(e, record))
		if j.topics.list[e.topic].Compacted {
			return j.addByKey(e)
		}
	}
	return j.settle(e, r.status, r.detail)
}
