package verify

import (
	"cmp"
	"context"
	"fmt"
)

// joiner classifies the rows by what the parts of a run have gathered. Each join has a new one.
type joiner struct {
	*question
	caveats *caveats
	tables  *tableSet
	topics  *topicSet
	builder *formBuilder
	ledger  *ledger
	source  *rowSource
	rejects *rejects

	ctx         context.Context
	byID, byKey *sorter
	report      *Report
	counts      [len(statusNames)]int64
	partly      int64 // delivered rows that could not be compared in full
	badRows     []*badRow
}

const (
	comparedInPart = "compared in part, because the rule reads columns that change when a row is marked, " +
		"or the schema has changed"
	notMarked       = "the relay has not marked it as published"
	afterCheckpoint = `the relay has not reached this row yet; if that persists, see "outbox-relay status"`
)

// evidence is what a group holds before its rows.
type evidence struct {
	unused     [kindInFlight + 1]int64 // how many rows each kind can still explain
	first      entry                   // the record with the lowest offset
	last       entry                   // the record with the highest offset
	deadLetter entry
	records    int64
	newest     int64 // the latest timestamp of a record
	recent     int64 // unused records that may have been written in the range
}

func (g *evidence) keep(e *entry) {
	switch e.kind {
	case kindDeadLetter:
		g.deadLetter = *e
	case kindRecord:
		g.records++
		g.newest = max(g.newest, e.millis)
		if g.records == 1 || e.at.offset < g.first.at.offset {
			g.first = *e
		}
		if e.at.offset >= g.last.at.offset {
			g.last = *e
		}
	}
}

func (g *evidence) isEmpty() bool { return g.unused == [len(g.unused)]int64{} }

// absorb moves other evidence, of which no row has used any, into g.
func (g *evidence) absorb(other *evidence) {
	if other.isEmpty() {
		return
	}
	if other.records > 0 {
		g.keep(&other.last)
		g.records = g.records + other.records - 1
		g.recent += other.recent
	}
	if other.unused[kindDeadLetter] > 0 {
		g.deadLetter = other.deadLetter
	}
	for k, n := range other.unused {
		g.unused[k] += n
	}
	*other = evidence{}
}

// use reports whether there is evidence of a kind left, and takes one.
func (g *evidence) use(k kind) bool { return take(&g.unused[k]) }

func take(n *int64) bool {
	left := *n > 0
	*n = max(*n-1, 0)
	return left
}

// explain settles a row that is a dead letter or in flight, and otherwise calls next.
func (j *joiner) explain(g *evidence, e *entry, next func(*entry) error) error {
	switch {
	case !j.request.PastDeadLetters && !j.rejects.namesOtherRow(&g.deadLetter, e) && g.use(kindDeadLetter):
		e.foundAt(&g.deadLetter)
		return j.settle(e, DeadLettered, deadLetterDetail(g.deadLetter.detail))
	case g.use(kindInFlight):
		return j.settle(e, InFlight, cmp.Or(e.detail, afterCheckpoint))
	}
	return next(e)
}

// group is the rows and records with one content or id. Each row needs a record with a position of its own.
type group struct {
	evidence

	origin    uint64 // of the previous entry
	foreign   int64  // records of other sources
	unpaired  uint64 // origin of a delivered INSERT without its row, or of such a row without its INSERT; or 0
	half      kind   // which of the two it is
	delivered int64
	counted   bool   // one of the delivered rows is in the range
	example   string // one of them, for a Tally
}

func (j *joiner) joinContents() error {
	entries := j.ledger.entries
	if j.builder.past.varied {
		entries = j.newSmallSorter()
		defer entries.Close()
		if err := j.chooseForms(j.ctx, entries); err != nil {
			return err
		}
	}
	return j.eachPart(entries, func(g *group, e *entry) error {
		if e.isRow() {
			return j.matchContent(g, e)
		}
		if e.kind == kindOtherSource {
			g.foreign++
			if !j.topics.list[e.topic].Compacted {
				return nil
			}
			e.kind = kindRecord // it is no row's record, but it replaces the value of its key
			return j.addByKey(e)
		}
		repeated := e.origin == g.origin && e.origin != 0
		g.origin = e.origin
		g.keep(e)
		if !repeated {
			g.unused[e.kind]++
			if e.kind == kindRecord && !e.record.has(earlier) {
				g.recent++
			}
		}
		if e.kind != kindRecord && e.ids.has(hasID) {
			return j.addByID(e)
		}
		return nil
	}, func(g *group) error { return cmp.Or(j.passRecord(g), j.passDeadLetters(g)) })
}

func (j *joiner) matchContent(g *group, e *entry) error {
	completesPair := g.unpaired != 0 && e.origin == g.unpaired && e.kind != g.half
	switch {
	case e.shape.has(ignored) && e.shape.has(earlierRules):
		return j.settle(e, Ignored, `no rule matched the row at the time, and "otherwise" was set to ignore`)
	case e.shape.has(ignored):
		return j.settle(e, Ignored, `no rule matches the row, and "otherwise" is set to ignore`)
	case completesPair && e.ids.has(hasID) && !e.joined.has(logged):
		g.unpaired = 0 // only its primary key has changed
		return nil
	case !j.useRecord(g, e):
		e.joined |= when(outnumbered, g.records > 0)
		return j.explain(&g.evidence, e, j.addByID)
	case j.window != nil && !e.joined.has(logged):
		g.unpaired, g.half = e.origin, e.kind
	}
	g.delivered++
	if e.seq > g.last.seq {
		g.last.table = e.table
		g.last.seq = e.seq
		g.last.origin = e.origin
		if g.last.commit == 0 {
			g.last.millis = cmp.Or(e.millis, g.last.millis)
		}
		g.last.facts = facts{ids: e.ids & hasID, timing: e.timing & ordered, record: e.stream()}
	}
	if j.window == nil && j.OtherSources != nil && !e.ids.has(uniqueID) && g.example == "" {
		g.example = fmt.Sprintf("%s id %s", j.tables.list[e.table].name, e.id)
	}
	e.copies = g.records
	e.joined |= equalled
	if j.request.Debezium {
		if difference := otherPartition(e, &g.evidence); difference != "" {
			e.foundAt(&g.last)
			return j.settle(e, Different, difference)
		}
	}
	if j.window.mayBeOfOtherRow(e) || j.needsRecent(e) && !j.showsAge(e) {
		return j.settle(e, Unknown, "an identical record exists, but may belong to another row; "+
			"give the rule a header with {id}")
	}
	j.tables.noteWitness(e, &g.first)
	j.noteNewest(e, g.newest)
	counted, err := j.deliver(e, &g.first, "", false)
	g.counted = g.counted || counted
	return err
}

// useRecord takes an equal record for a row, if one is left.
func (j *joiner) useRecord(g *group, e *entry) bool {
	return (!j.needsRecent(e) || !j.showsAge(e) || take(&g.recent)) && g.use(kindRecord)
}

// needsRecent reports whether a row needs a record of the range. During a possible loss, one of the range without an id
// does: an earlier record may be that of an equal row which was deleted.
func (j *joiner) needsRecent(e *entry) bool {
	written := cmp.Or(e.written, e.millis)
	return len(j.losses) > 0 && !e.ids.has(hasID) && !e.timing.has(doubtful) && written > 0 && !j.beforeRange(written)
}

// showsAge reports whether the record of such a row could be told from an earlier one.
func (j *joiner) showsAge(e *entry) bool {
	return j.source.hasWholeBinlog() || e.kind == kindBinlogRow || !j.beforeRange(e.millis)
}

// deliver settles a row that has a record, unless the record shows that the row is outside the range.
func (j *joiner) deliver(e, record *entry, detail string, partly bool) (counted bool, err error) {
	if e.ids.has(hasID) {
		j.tables.list[e.table].writtenBy(e, record.millis)
		j.source.checkHistory(e, record.millis)
	}
	if e.timing.has(doubtful) && !j.inRange(record.millis) {
		j.checkOlderRecord(e)
		return false, nil
	}
	e.foundAt(record)
	e.record |= record.record & relayed
	e.recordOrigin = record.origin
	j.noteMatch(e, record, !partly)
	if j.repairsTruncation() {
		j.report.survivors.add(e)
	}
	if j.request.Partition != "" && e.state.has(waiting) {
		return true, j.settle(e, InFlight, notMarked)
	}
	return true, j.settle(e, Delivered, detail)
}

// passRecord passes the last record of a group on to the joins that need it.
func (j *joiner) passRecord(g *group) error {
	if g.records == 0 {
		return nil
	}
	g.last.copies = g.records
	if g.counted {
		j.report.Duplicates += g.records - g.delivered
	}
	var err error
	if g.delivered == 0 {
		err = j.addByID(&g.last)
	} else if g.example != "" {
		claim := entry{seq: g.delivered, copies: g.records + g.foreign, detail: g.example}
		claim.content = combine(g.last.content, g.last.owner)
		err = j.report.claims.add(j.ctx, 0, 0, &claim)
	}
	if err == nil && j.topics.list[g.last.topic].Compacted {
		return j.addByKey(&g.last)
	}
	return err
}

// passDeadLetters lets dead letters without an id and a value stand for rows of their key, unless equal rows have taken
// them. They may have been too large to keep their values.
func (j *joiner) passDeadLetters(g *group) (err error) {
	for d := &g.deadLetter; err == nil && d.shape.has(nullValue) && !d.ids.has(hasID) && g.use(kindDeadLetter); {
		err = j.addByID(d)
	}
	return err
}
