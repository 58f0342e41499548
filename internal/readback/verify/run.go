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

// This file drives one comparison of rows with Kafka. Start reading at compare.
//
// Each row and each record is reduced to an entry, which holds hashes instead of the payload. A join sorts the entries
// on disk, so that rows and their records become adjacent, and gives each row a status. Kafka is read in stages, to
// avoid reading whole topics: a join may show that more records are needed, and is then repeated after they have been
// read.

// run is one comparison. Its components hold all of the state, and the run takes them through the phases. Each
// component uses only components that are listed before it.
type run struct {
	*runParams // the request, which all components share

	caveats    *caveats          // the warnings for the report
	tables     *tableSet         // the tables of the rows
	topics     *topicSet         // the topics of the rows, and their offsets
	builder    *recordBuilder    // builds the expected records of a row
	store      *entryStore       // holds the entries until they are joined
	source     *rowSource        // reads rows from the tables and the binlog
	identifier *recordIdentifier // finds out from a record's position header which row it belongs to
	poisonRows *poisonRowIndex   // the dead letters and corrected rows
	records    *recordReader     // reads records from Kafka
	planner    *readPlanner      // chooses the offsets to read

	// onRow, if set, is called with each row and its expected records. Trace and Window use it.
	onRow func(*outboxread.Row, *expectedSet) error
}

// compare reads the rows, then the relay's checkpoint, then Kafka, and last the binlog after that checkpoint. The order
// matters, because the relay keeps running. A row before the checkpoint was acknowledged before Kafka is read, and a
// row after the checkpoint is found in the binlog and counts as in flight. So a row that is in neither place is
// missing.
func (r *run) compare(ctx context.Context) (*Report, error) {
	defer r.store.close()

	if err := r.loadRelayState(ctx); err != nil {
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
	if r.request.OnlyIfRowsWereDeleted && !r.store.hasDeletedRow && !r.source.hasUnreadableBinlog {
		return nil, ErrNoDeletedRows
	}
	return r.readKafkaAndJoin(ctx, func() error { return r.addInFlight(ctx, position, scanned) })
}

// readKafkaAndJoin reads the topics and classifies the rows. addInFlight adds the INSERTs after the relay's checkpoint
// to the comparison, and is called at most once.
func (r *run) readKafkaAndJoin(ctx context.Context, addInFlight func() error) (*Report, error) {
	addInFlight = sync.OnceValue(addInFlight)

	// If the relay has halted at a known transaction, addInFlight finds its commit time. That time limits how far back
	// Kafka is read, so it is needed first.
	if r.request.Halted.GTID != "" {
		if err := addInFlight(); err != nil {
			return nil, err
		}
	}

	recent := func(topics []*topic) rangeChooser { return r.planner.recentRanges(ctx, topics) }
	topics, err := r.records.chooseRanges(ctx, recent)
	if err != nil {
		return nil, err
	}
	// The search for single records must know the first offset that Kafka retains before it reads anything.
	if r.stopsAtFirstRecord() {
		if err := r.topics.loadStartOffsets(ctx, topics); err != nil {
			return nil, err
		}
	}

	// Try the recent records first. They suffice if every row is found, or if there can be no older records. absentRows
	// counts the rows whose status an older record could change.
	report, err := r.compareAtDepth(ctx, depthRecent, addInFlight)
	if err != nil || report.absentRows == 0 ||
		!slices.ContainsFunc(r.planner.topicsToRead(depthAll), r.planner.mayHaveOlderRecords) {
		return report, err
	}

	// A record's timestamp may be much older than its row, so only reading the whole topic proves that a record is absent.
	report.Close()
	return r.compareAtDepth(ctx, depthAll, addInFlight)
}

// compareAtDepth returns the report that reading all topics back to depth would give. It actually reads less: it
// searches for the records first, and reads a topic in full only if the status of one of its rows depends on that.
func (r *run) compareAtDepth(ctx context.Context, depth readDepth, addInFlight func() error) (*Report, error) {
	if err := r.planner.search(ctx, depth); err != nil {
		return nil, err
	}

	// A trace and a comparison of leftover rows need the rows in flight only if some row was not found. Other reports
	// always need them, because they also warn if the relay is going to halt at one of those rows.
	onlyRows := r.leftovers != nil || r.isTrace()
	for {
		if err := r.planner.readFully(ctx, r.planner.topicsToRead(depth), depth); err != nil {
			return nil, err
		}
		if r.topics.anyNeedsFullRead() || !onlyRows {
			if err := addInFlight(); err != nil {
				return nil, err
			}
		}

		// The join may flag further topics for a full read. Its report is then discarded, and the loop repeats. The loop
		// ends, because topicsToRead never returns a topic that has already been read to this depth.
		report, err := r.join(ctx)
		if err != nil || len(r.planner.topicsToRead(depth)) == 0 {
			return report, err
		}
		report.Close()
	}
}

// join classifies the rows by the entries that are in the store so far, and returns a new report.
func (r *run) join(ctx context.Context) (*Report, error) {
	r.Progress.Begin("comparing rows")
	report := &Report{
		run: r, findings: r.newSorter(), deliveredCounts: r.newSorter(), Counts: map[Status]int64{},
		Covered: r.source.describeCoverage(), BinlogSince: r.source.binlogReadFrom.UTC(), HaltedSince: r.request.Halted.Since,
		leftovers: r.leftovers.newResults(),
	}

	// The join may be repeated with more records, so the warnings that it adds must not outlast it.
	before := *r.caveats
	defer func() { *r.caveats = before }()

	// Match rows with equal records, then the remaining rows by id, and then by key in compacted topics. Last, look for
	// the corrected versions of poison rows that were deleted.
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
	if report.Counts[InFlight] > 0 && !r.isTrace() {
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

// newRun creates the components of a comparison. It does no I/O.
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

// newJoiner returns a joiner, which holds the state of one join. The caller sets its sorters and its report.
func (r *run) newJoiner(ctx context.Context) *joiner {
	return &joiner{
		runParams: r.runParams, caveats: r.caveats, tables: r.tables, topics: r.topics, builder: r.builder,
		store: r.store, source: r.source, poisonRows: r.poisonRows, ctx: ctx,
	}
}
