package verify

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/readback/outboxread"
)

// run is one comparison. Its parts own all that it gathers, and it takes them through the phases. A part uses only
// those that are listed before it.
type run struct {
	*question

	caveats    *caveats
	tables     *tableSet
	topics     *topicSet
	builder    *formBuilder
	ledger     *ledger
	source     *rowSource
	identifier *identifier
	rejects    *rejects
	records    *recordReader
	finder     *finder

	onRow func(*outboxread.Row, *description) error // for Trace and Window
}

// compare takes the phases in the order that the package's comment explains.
func (r *run) compare(ctx context.Context) (*Report, error) {
	defer r.ledger.close()

	if err := r.loadLosses(ctx); err != nil {
		return nil, err
	}
	if err := r.readRows(ctx); err != nil {
		return nil, err
	}
	scanned := time.Now()
	position := r.loadCheckpoint(ctx)

	if err := r.finishRows(ctx, scanned); err != nil {
		return nil, err
	}
	return r.lookUp(ctx, func() error { return r.addInFlight(ctx, position, scanned) })
}

// lookUp reads the topics and classifies the rows. addInFlight adds the rows that the relay has yet to pass.
func (r *run) lookUp(ctx context.Context, addInFlight func() error) (*Report, error) {
	addInFlight = sync.OnceValue(addInFlight)
	if r.request.Halted.GTID != "" { // it dates the halt
		if err := addInFlight(); err != nil {
			return nil, err
		}
	}

	recent := func(topics []*topic) partitionRange { return r.finder.recentParts(ctx, topics) }
	topics, err := r.records.chooseParts(ctx, recent)
	if err != nil {
		return nil, err
	}
	if r.searches() {
		if err := r.topics.loadStarts(ctx, topics); err != nil {
			return nil, err
		}
	}

	report, err := r.compareWithin(ctx, reachRecent, addInFlight)
	if err != nil || report.absent == 0 || !slices.ContainsFunc(r.finder.topicsToRead(reachAll), r.finder.mayHaveOlder) {
		return report, err
	}

	// Record timestamps need not follow the rows' times, so only the whole topic proves that a record is absent.
	report.Close()
	return r.compareWithin(ctx, reachAll, addInFlight)
}

// compareWithin returns the statuses that the rows have if all topics are read throughout a reach.
func (r *run) compareWithin(ctx context.Context, within reach, addInFlight func() error) (*Report, error) {
	if err := r.finder.search(ctx, within); err != nil {
		return nil, err
	}

	// These ask only about their rows. Other reports also say whether the relay can go on.
	onlyRows := r.leftovers != nil || r.request.ID != ""
	for {
		if err := r.finder.readThroughout(ctx, r.finder.topicsToRead(within), within); err != nil {
			return nil, err
		}
		if r.topics.anyOpen() || !onlyRows {
			if err := addInFlight(); err != nil {
				return nil, err
			}
		}

		report, err := r.join(ctx)
		if err != nil || len(r.finder.topicsToRead(within)) == 0 {
			return report, err
		}
		report.Close()
	}
}

// join classifies the rows by the entries that the ledger has now.
func (r *run) join(ctx context.Context) (*Report, error) {
	r.Progress.Begin("comparing rows")
	report := &Report{
		run: r, findings: r.newSorter(), claims: r.newSorter(), Counts: map[Status]int64{},
		Covered: r.source.covered(), BinlogSince: r.source.binlogFrom.UTC(), HaltedSince: r.request.Halted.Since,
		leftovers: r.leftovers.newLeftoverRows(),
	}

	before := *r.caveats
	defer func() { *r.caveats = before }() // a second join starts from the same state

	j := r.newJoiner(ctx)
	j.byID, j.byKey, j.report = r.newSorter(), r.newSorter(), report
	defer j.byID.Close()
	defer j.byKey.Close()
	for _, join := range []func() error{j.joinContents, j.joinIDs, j.joinKeys, j.settleBadRows} {
		if err := join(); err != nil {
			report.Close()
			return nil, err
		}
	}

	for status, n := range j.counts {
		report.Counts[Status(status)] = n
		report.Rows += n
	}
	r.caveats.checkPartition(report.Counts)
	r.caveats.checkNamed(report.Rows)
	r.caveats.noteExcused(report.Counts)
	if report.Counts[InFlight] > 0 && r.request.ID == "" {
		r.caveats.note(`rows in flight are not in Kafka yet; "outbox-relay status" shows whether the relay is publishing`)
	}

	report.Notes = slices.Clone(r.caveats.notes)
	report.Doubts = slices.Clone(r.caveats.doubts)
	report.Incomplete = r.caveats.incomplete
	report.Premature = cmp.Or(r.caveats.premature(), report.Premature)
	if j.partly > 0 {
		report.Notes = append(report.Notes, fmt.Sprintf("%d delivered rows were %s", j.partly, comparedInPart))
	}
	return report, nil
}

func (v *Verifier) newRun(request Request) *run {
	q := &question{Verifier: v, request: request, named: request.IDs != nil, began: time.Now()}
	r := &run{question: q, caveats: &caveats{question: q}, tables: &tableSet{question: q}}
	r.topics = &topicSet{question: q, ruleTopics: map[ruleID][]string{}}
	r.builder = &formBuilder{
		question: q, caveats: r.caveats, topics: r.topics, described: map[string]*topic{},
		hasher: hasher{idHeaders: v.IDHeaders, sharedIDs: v.SharedIDs},
	}
	r.ledger = &ledger{
		question: q, topics: r.topics,
		entries: newSorter(v.TempDir), oldest: math.MaxInt64, filter: &rowFilter{thorough: true},
	}

	r.source = &rowSource{
		question: q, caveats: r.caveats, tables: r.tables, builder: r.builder, ledger: r.ledger,
		inspected: map[*outboxread.Table]bool{}, repeatable: map[uint64]bool{},
	}
	r.source.again = r.source.ownRows()

	r.identifier = newIdentifier(q, r.ledger, r.source)
	r.rejects = newRejects(q, r.caveats, r.tables, r.topics)
	r.records = &recordReader{
		question: q, caveats: r.caveats, topics: r.topics, builder: r.builder, ledger: r.ledger,
		identifier: r.identifier, rejects: r.rejects,
	}
	r.finder = &finder{
		question: q, tables: r.tables, topics: r.topics, builder: r.builder, ledger: r.ledger, records: r.records,
		hints: Hints{},
	}
	return r
}

func (r *run) newJoiner(ctx context.Context) *joiner {
	return &joiner{
		question: r.question, caveats: r.caveats, tables: r.tables, topics: r.topics, builder: r.builder,
		ledger: r.ledger, source: r.source, rejects: r.rejects, ctx: ctx,
	}
}
