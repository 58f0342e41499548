package watch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/support/quote"
)

const (
	// clockSlack is how much later than its record's timestamp a row's time may be.
	clockSlack = 2 * time.Second
	// A delivered row is remembered until the relay is rememberRows further, so that a repeat of it is noticed.
	rememberRows = 10 * time.Minute
	// A record is remembered for rememberRecords, so that it is found if its row is read later.
	rememberRecords = time.Hour
)

// judge classifies the events of a ledger. It reads from no server.
type judge struct {
	*Options

	ledger   *ledger
	topics   *topics
	routes   *routes
	survey   survey
	matching *Matching
	pairing  pairing
	began    int64 // when the round began

	pending   string // the SQL condition of rows that are not yet sent; empty if the table does not show that
	heldScan  int64  // when the held rows were last read
	tableOnly bool   // the binlog is not read
	keepsRows bool   // the relay neither marks nor deletes rows
	sharedIDs bool   // the topics have different events with one id
	nameless  bitset // the content of the records without an id

	tableTimed, binlogSkewed bool // see clocks

	// What could not be checked.
	sharedRows    bool // rows have had the same id or content
	sharedRepeats bool // and more records than rows
	severalTopics bool // a row has had records in more than one
	passedOver    bool // a row has still waited after later ones were delivered
	keyless       bool // records have had no key

	strangers int64 // ids of the period's records that no row has, in the last round

	totals Counts // of the rows that need no more attention
	delays histogram
}

func newJudge(w *Watcher) *judge {
	return &judge{
		Options: &w.Options, matching: &w.Matching, topics: w.topics, pending: w.Table.Pending,
		ledger: newLedger(w.TempDir), routes: newRoutes(),
	}
}

// verdict is one pass over the ledger.
type verdict struct {
	*judge

	report   *Report
	order    *orderCheck
	next     *ledger // nil unless another round follows
	waiting  Counts  // of the rows that have no record
	earliest int64   // when the first of the late ones was due
}

// conclude classifies all events. If another round follows, it keeps those that it needs.
func (j *judge) conclude(ctx context.Context) (*Report, error) {
	v := verdict{judge: j, report: newReport(j.TempDir), order: newOrderCheck(j.TempDir)}
	defer v.order.close()
	j.strangers = 0
	before := j.totals
	if j.Follow {
		v.next = newLedger(j.TempDir)
	}
	err := j.ledger.each(ctx, j.heldScan, func(g *group) error { return v.classifyGroup(ctx, g) })
	if err == nil {
		err = v.order.each(ctx, func(late, early ordered) error {
			j.totals.Reordered++
			return v.find(ctx, Reordered, &row{id: late.id, at: late.at}, &late.record, fmt.Sprintf(
				"it arrived after %s at offset %d, which has the same key and was committed later",
				early.id, early.record.offset))
		})
	}
	if v.next != nil {
		if err == nil {
			j.ledger, v.next = v.next, j.ledger
		}
		v.next.close()
	}
	if err != nil { // the next round counts the same events
		j.totals = before
		v.report.Close()
		return nil, err
	}
	j.totals.OrderChecked += v.order.compared
	v.report.Counts = j.totals.plus(v.waiting)
	if c := j.totals; nearlyAll(int(c.DelayChecked), int(c.DelayChecked+c.copiedTimes)) {
		v.report.Delay = j.delays.percentiles()
	}
	if v.waiting.Waiting > 0 {
		v.report.LongestWait = (time.Duration(j.survey.at-v.earliest)*time.Microsecond + j.Late).Seconds()
	}
	return v.report, nil
}

// classifyGroup also passes on what the next round needs.
func (v *verdict) classifyGroup(ctx context.Context, g *group) error {
	if len(g.rows) == 0 && g.records[0].at < v.began { // the row of a newer record may not have been read yet
		v.strangers += int64(count(v.inPeriod(g.records[0].at)))
	}
	events, spare := v.pair(g, v.survey.at)
	for i := range events {
		e := &events[i]
		keep, err := v.classify(ctx, e)
		if err == nil && keep && v.next != nil {
			err = v.next.keep(ctx, g.hash, e.row, e.own)
		}
		if err != nil {
			return err
		}
	}
	if v.next == nil {
		return nil
	}
	return v.next.keep(ctx, g.hash, nil, slices.DeleteFunc(spare, func(r record) bool {
		return r.seen < v.began && min(r.at, r.seen) <= v.began-rememberRecords.Microseconds()
	}))
}

// classify counts and reports an event, and returns whether the next round needs it.
func (v *verdict) classify(ctx context.Context, e *event) (keep bool, err error) {
	r, own := e.row, e.own
	if r.is(outside) {
		return r.is(scanned), nil
	}
	recent := r.is(scanned) || r.due > v.survey.furthest.at-rememberRows.Microseconds() && r.at != 0
	v.sharedRows = v.sharedRows || e.shared()
	if len(own) == 0 {
		kind, err := v.absent(ctx, e)
		if kind == Unknown && !recent && v.next != nil {
			v.waiting.Unknown--
			v.totals.Unknown++
			return false, err
		}
		return true, err
	}
	// A row that has overtaken this one may have been committed after this round read the binlog.
	if v.next != nil && r.counted == 0 && min(own[0].at, own[0].seen) >= v.began {
		v.waiting.TooNew++
		return true, nil
	}
	return recent, v.delivered(ctx, e)
}

func (v *verdict) delivered(ctx context.Context, e *event) error {
	r, own := e.row, e.own
	first, fresh := own[0], r.counted == 0
	if fresh {
		v.totals.Delivered++
		v.totals.OnlyCounted += int64(count(e.shared()))
		if err := v.measure(ctx, e); err != nil {
			return err
		}
	}
	v.sharedRepeats = v.sharedRepeats || e.shared() && len(own) > 1
	v.keyless = v.keyless || first.key == 0
	indistinct := v.sharedIDs && r.content == 0
	elsewhere := func(other record) bool { return v.topicOf(other) != v.topicOf(first) }
	if !indistinct && !e.shared() && slices.ContainsFunc(own, elsewhere) {
		v.severalTopics = true
		own = slices.DeleteFunc(slices.Clone(own), elsewhere)
	}
	if len(own) > 1 && r.counted < 2 && !indistinct {
		v.totals.Repeated++
		detail := fmt.Sprintf("it has %s, one more in %s", quote.Count(len(own), "record"), v.topics.locate(own[1]))
		if err := v.find(ctx, Repeated, r, &first, detail); err != nil {
			return err
		}
	}
	r.counted = uint64(len(own))
	// If records were removed, the first that remains may be a repeat.
	if !r.is(logged) || first.key == 0 || indistinct || e.shared() || v.topicOf(first).mayHaveRemoved(r) {
		return nil
	}
	return v.order.add(ctx, r, first, fresh)
}

func (j *judge) topicOf(r record) *topic { return j.topics.partitions[r.partition].topic }

// absent counts a row that lacks a record, and reports it unless an earlier round has said the same.
func (v *verdict) absent(ctx context.Context, e *event) (Kind, error) {
	r := e.row
	kind, detail := v.explain(e)
	switch kind {
	case Missing:
		v.waiting.Missing++
	case Unknown:
		v.waiting.Unknown++
	case Late:
		if v.waiting.Waiting == 0 || r.due < v.earliest {
			v.earliest = r.due
		}
		v.passedOver = v.passedOver || e.held && v.survey.furthest.follows(e.place)
		v.waiting.Late++
		v.waiting.Waiting++
	default:
		v.waiting.TooNew++
	}
	if kind == r.told {
		return kind, nil
	}
	r.told = kind
	return kind, v.find(ctx, kind, r, nil, detail)
}

// explain says why a row lacks a record. The kind is none if the row is too new to tell.
func (j *judge) explain(e *event) (_ Kind, detail string) {
	r, common := e.row, "id"
	if j.matching.ByContent {
		common = "content"
	}
	topics := j.routes.topicsOf(r.route, j.topics.list)
	switch {
	case r.told == Missing, r.told == Unknown:
		return r.told, ""
	case r.is(nameless) && !j.matching.ByContent:
		return Unknown, "the row has no id"
	case e.group.crowded:
		return Unknown, fmt.Sprintf("more than %d rows or %d records have this %s", maxEqual, maxRecords, common)
	case r.due > j.survey.at:
		return r.told, ""
	case e.held && !j.keepsRows:
		return Late, "it still waits in the table"
	case slices.ContainsFunc(topics, func(t *topic) bool { return t.mayHaveRemoved(r) }):
		return Unknown, "retention or compaction has removed records of its time"
	case slices.ContainsFunc(topics, func(t *topic) bool { return t.mayHide(r) }):
		return Late, "an open Kafka transaction hides records"
	case j.pending == "" && !j.survey.passed(e.place, j.Late):
		return Late, "the relay has not gone past it, so it may be behind or stopped"
	case r.is(nameless):
		return Unknown, "the row has no payload, or one that is too large to compare"
	case e.shared() && len(e.group.records) > 0 && !j.matching.ByContent && !j.matching.given:
		return Unknown, "several rows had this id, and it has fewer records"
	case len(topics) == 0:
		return Unknown, fmt.Sprintf("these topics have no row whose %s is %q; add its topic to --topics",
			j.Table.RouteColumn, j.routes.list[r.route].value)
	case j.mayBeNameless(r):
		return Unknown, "its record may be one of those without an id"
	case j.mayBeStranger(e):
		return Unknown, "a record of its time matches no row; it may be this row's, with another " + common
	case e.early:
		return Unknown, "a record has its " + common + ", but is older than the row"
	case r.at != 0 && r.at < j.survey.oldest && r.due < j.topics.earliest:
		return Unknown, "it is older than the first record, so the relay may have begun after it"
	case e.shared():
		return Missing, fmt.Sprintf("%d of %d rows with this %s %s; it is not certain which",
			e.lacking, len(e.group.rows), common, quote.Plural(e.lacking, "is missing", "are missing"))
	case j.pending != "":
		return Missing, "it has no record, and no longer waits in the table"
	}
	return Missing, "it has no record, although later rows have one"
}

// mayHide reports whether a row's record may follow an open transaction.
func (t *topic) mayHide(r *row) bool {
	return slices.ContainsFunc(t.partitions, func(p *partition) bool {
		return p.scan.Hidden && !p.furthest.follows(r)
	})
}

func (t *topic) mayHaveRemoved(r *row) bool {
	return t.removed != 0 && (r.at <= t.removed+clockSlack.Microseconds() || r.is(unproven))
}

func (v *verdict) find(ctx context.Context, kind Kind, r *row, first *record, detail string) error {
	f := Finding{Kind: kind, ID: r.id, Detail: detail}
	if r.at != 0 {
		f.Time = time.UnixMicro(r.at).UTC()
	}
	if first != nil {
		f.Record = new(v.topics.locate(*first))
	}
	return v.report.add(ctx, &f)
}
