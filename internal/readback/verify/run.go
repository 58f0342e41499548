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
	*runParams

	caveats    *caveats
	tables     *tableSet
	topics     *topicSet
	builder    *recordBuilder
	store      *entryStore
	source     *rowSource
	identifier *recordIdentifier
	poisonRows *poisonRowIndex
	records    *recordReader
	planner    *readPlanner

	onRow func(*outboxread.Row, *expectedSet) error // for Trace and Window
}

// compare takes the phases in the order that the package's comment explains.
func (r *run) compare(ctx context.Context) (*Report, error) {
	defer r.store.close()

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
	return r.readKafkaAndJoin(ctx, func() error { return r.addInFlight(ctx, position, scanned) })
}

// readKafkaAndJoin reads the topics and classifies the rows. addInFlight adds the rows that the relay has yet to pass.
func (r *run) readKafkaAndJoin(ctx context.Context, addInFlight func() error) (*Report, error) {
	addInFlight = sync.OnceValue(addInFlight)
	if r.request.Halted.GTID != "" { // it dates the halt
		if err := addInFlight(); err != nil {
			return nil, err
		}
	}

	recent := func(topics []*topic) rangeChooser { return r.planner.recentRanges(ctx, topics) }
	topics, err := r.records.chooseRanges(ctx, recent)
	if err != nil {
		return nil, err
	}
	if r.stopsAtFirstRecord() {
		if err := r.topics.loadStartOffsets(ctx, topics); err != nil {
			return nil, err
		}
	}

	report, err := r.compareAtDepth(ctx, depthRecent, addInFlight)
	if err != nil || report.absentRows == 0 || !slices.ContainsFunc(r.planner.topicsToRead(depthAll), r.planner.mayHaveOlderRecords) {
		return report, err
	}

	// Record timestamps need not follow the rows' times, so only the whole topic proves that a record is absent.
	report.Close()
	return r.compareAtDepth(ctx, depthAll, addInFlight)
}

// compareAtDepth returns the statuses that the rows have if all topics are read throughout a reach.
func (r *run) compareAtDepth(ctx context.Context, depth readDepth, addInFlight func() error) (*Report, error) {
	if err := r.planner.search(ctx, depth); err != nil {
		return nil, err
	}

	// These ask only about their rows. Other reports also say whether the relay can go on.
	onlyRows := r.leftovers != nil || r.request.ID != ""
	for {
		if err := r.planner.readFully(ctx, r.planner.topicsToRead(depth), depth); err != nil {
			return nil, err
		}
		if r.topics.anyNeedsFullRead() || !onlyRows {
			if err := addInFlight(); err != nil {
				return nil, err
			}
		}

		report, err := r.join(ctx)
		if err != nil || len(r.planner.topicsToRead(depth)) == 0 {
			return report, err
		}
		report.Close()
	}
}

// join classifies the rows by the entries that the ledger has now.
func (r *run) join(ctx context.Context) (*Report, error) {
	r.Progress.Begin("comparing rows")
	report := &Report{
		run: r, findings: r.newSorter(), deliveredCounts: r.newSorter(), Counts: map[Status]int64{},
		Covered: r.source.describeCoverage(), BinlogSince: r.source.binlogReadFrom.UTC(), HaltedSince: r.request.Halted.Since,
		leftovers: r.leftovers.newResults(),
	}

	before := *r.caveats
	defer func() { *r.caveats = before }() // a second join starts from the same state

	j := r.newJoiner(ctx)
	j.byID, j.byKey, j.report = r.newSorter(), r.newSorter(), report
	defer j.byID.Close()
	defer j.byKey.Close()
	for _, join := range []func() error{j.joinByContent, j.joinByID, j.joinByKey, j.finishDeletedPoisonRows} {
		if err := join(); err != nil {
			report.Close()
			return nil, err
		}
	}

	for status, n := range j.counts {
		report.Counts[Status(status)] = n
		report.Rows += n
	}
	r.caveats.warnAboutPartition(report.Counts)
	r.caveats.warnAboutUnmatchedIDs(report.Rows)
	r.caveats.warnAboutOlderRows(report.Counts)
	if report.Counts[InFlight] > 0 && r.request.ID == "" {
		r.caveats.addNote(`rows in flight are not in Kafka yet; "outbox-relay status" shows whether the relay is publishing`)
	}

	report.Notes = slices.Clone(r.caveats.notes)
	report.IncompleteReasons = slices.Clone(r.caveats.incompleteReasons)
	report.Incomplete = r.caveats.incomplete
	report.PrematureReason = cmp.Or(r.caveats.prematureReason(), report.PrematureReason)
	if j.partlyCompared > 0 {
		report.Notes = append(report.Notes, fmt.Sprintf("%d delivered rows were %s", j.partlyCompared, detailComparedInPart))
	}
	return report, nil
}

func (v *Verifier) newRun(request Request) *run {
	q := &runParams{Verifier: v, request: request, selectsByID: request.IDs != nil, began: time.Now()}
	r := &run{runParams: q, caveats: &caveats{runParams: q}, tables: &tableSet{runParams: q}}
	r.topics = &topicSet{runParams: q, ruleTopics: map[ruleID][]string{}}
	r.builder = &recordBuilder{
		runParams: q, caveats: r.caveats, topics: r.topics, describedTopics: map[string]*topic{},
		hasher: recordHasher{idHeaders: v.IDHeaders, sharedIDs: v.SharedIDs},
	}
	r.store = &entryStore{
		runParams: q, topics: r.topics,
		entries: newSorter(v.TempDir), oldestMillis: math.MaxInt64, filter: &bloomFilter{isGrowable: true},
	}

	r.source = &rowSource{
		runParams: q, caveats: r.caveats, tables: r.tables, builder: r.builder, store: r.store,
		partitionChecked: map[*outboxread.Table]bool{}, sharedContents: map[uint64]bool{},
	}
	r.source.repairReaders = r.source.newRowReaders()

	r.identifier = newRecordIdentifier(q, r.store, r.source)
	r.poisonRows = newPoisonRowIndex(q, r.caveats, r.tables, r.topics)
	r.records = &recordReader{
		runParams: q, caveats: r.caveats, topics: r.topics, builder: r.builder, store: r.store,
		identifier: r.identifier, poisonRows: r.poisonRows,
	}
	r.planner = &readPlanner{
		runParams: q, tables: r.tables, topics: r.topics, builder: r.builder, store: r.store, records: r.records,
		hints: OffsetHints{},
	}
	return r
}

func (r *run) newJoiner(ctx context.Context) *joiner {
	return &joiner{
		runParams: r.runParams, caveats: r.caveats, tables: r.tables, topics: r.topics, builder: r.builder,
		store: r.store, source: r.source, poisonRows: r.poisonRows, ctx: ctx,
	}
}
