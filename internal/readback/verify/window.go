package verify

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// This file is the audit's interface to the comparison. Unlike the verify command, the audit reads the rows of each
// pass itself, and knows roughly at which offsets their records are. It creates a Window, adds the rows, and calls
// Compare with those offsets. If some rows are not found, it calls Compare again with wider bounds.
//
// Nearly all rows are delivered, so the first Compare starts with a cheap check of digests (digests.go), and sorts only
// the rows that this check does not confirm.

// Window.Add returns these errors if it cannot build a row's expected record.
var (
	ErrColumnMismatch = errors.New("its columns do not fit the rules")
	ErrNoSchema       = errors.New("cannot load a row's schema")
)

// Window compares the rows that its caller supplies with recent records of their topics. The relay must have finished
// publishing the rows. If a row is added both from its table and from the binlog, the INSERT is the version that is
// compared. A Window is not safe for concurrent use.
//
// A Window goes through three stages:
//  1. Until the first Compare, Add collects the rows. The run calls onRow (see NewWindow) and inexactFactsOf for them.
//  2. The first Compare reads Kafka. finishFirstRead then keeps only the rows that their digests have not confirmed.
//  3. Each later Compare drops the records that were read before, and compares those rows with a new read.
type Window struct {
	windowParams

	run         *run
	add         func(*outboxread.Row) error // adds a row to run
	hasCompared bool                        // a call of Compare has read Kafka
	// matchedByDigest counts the rows that the first Compare has confirmed by their digests. Later calls do not compare
	// those rows again.
	matchedByDigest int64
}

// windowParams holds the settings of a Window that its run needs. The caller sets the exported fields. In a run that
// has no Window, the pointer to windowParams is nil, which is why its methods accept a nil receiver.
type windowParams struct {
	// HasUpdates is set if the binlog has UPDATEs or DDL, which may explain why a row has another key than its INSERT.
	HasUpdates bool
	// ModeSwitched is set if some rows may have been published before source.mode was changed. The classification of
	// absent rows reads it. NewWindow's argument moved is broader, and only decides whether position headers are trusted.
	ModeSwitched bool
	// Transactions contains the transactions of all added rows. In binlog mode, a record without an id may belong to an
	// equal row of another pass, so it does not count if its position names a transaction outside this set. If the set is
	// nil, such a record never proves that a row was delivered.
	Transactions *gtid.Set
	// ExpectedTopics are the topics that the rows probably have. Their settings are fetched together, to save requests.
	ExpectedTopics []string

	verifier       *Verifier
	rowInexact     inexactFacts // valueMayDiffer if the row that is being added has AddOptions.MaybeUpdated
	insertHasNoRow bool         // the row that is being added has AddOptions.InsertOnly
	oldestMillis   int64        // the earliest timestamp that a record of the rows is known to have
	// positionsAreAmbiguous is set if a record's position header does not identify its row. Either the rows may have been
	// published with other positions than they have today, or another polled source may use the same positions.
	positionsAreAmbiguous bool
}

// Offsets maps the names of topics to one offset for each partition.
type Offsets map[string][]int64

// ReadBounds says which records Window.Compare reads.
type ReadBounds struct {
	// From has offsets before which the rows have no record. A partition that is not in From is read from the time Since,
	// or from the timestamp of the oldest row's record if that is earlier.
	From  Offsets
	Since time.Time
	// Wide extends the read in two ways. Each partition is read from the earlier of its From offset and the time just
	// described. Compacted topics are read past Until, because a later record may have replaced a row's record.
	Wide bool
	// To has offsets by which all rows had been published. A partition that is not in To is read to its end.
	To Offsets
	// Until, if set, stops the read of each partition at the first record with that timestamp or a later one.
	Until time.Time
	// Shared, if set, supplies records that other readers in the process have already fetched. A comparison that uses it
	// can prove that rows are delivered, but not that they are missing. Compacted topics are still read from the brokers,
	// because the offsets that compaction has removed must all be observed at the same time.
	Shared *kafkaread.Shared
}

// NewWindow returns an empty Window, which works until ctx ends. The caller must close it.
//
// moved is set if the rows may have been published with other positions than they have today, because source.mode or a
// polled table's primary key has changed. history is nil if the current rules apply to all rows.
func (v *Verifier) NewWindow(ctx context.Context, moved bool, history *rulehistory.History) *Window {
	r := v.newRun(Request{ListedStatuses: []Status{Missing, Different, Unknown, Expired, InFlight, BeforeHistory}})
	r.builder.useHistory(history)

	// Rows.Binlog is nil in poll mode.
	polls := v.Rows.Binlog == nil
	w := &Window{verifier: r.Verifier, oldestMillis: math.MaxInt64,
		run: r, add: r.rowAdder(ctx)}

	// The audit runs inside the relay, so a Window uses a fixed-size filter and small sorters.
	r.audit, r.store.filter = &w.windowParams, new(bloomFilter)
	r.store.entries, r.store.digests = r.newSmallSorter(), newDigestFilter(r.runParams, r.topics)

	if polls {
		r.request.ListedStatuses = append(r.request.ListedStatuses, Skipped)
	} else {
		r.store.unpaired = r.newSmallSorter() // pairs the rows from the tables with their INSERTs
	}
	// A polled row's position is its table and primary key, which a row of another source can have too.
	w.positionsAreAmbiguous = moved || polls && v.OtherSources != nil

	// timestamps has the columns from which rules take their records' timestamps, for all tables together. created is the
	// name of the created_at column in the last such table. A row that has no column of that name is treated below as
	// having no creation time.
	timestamps, created := map[string]bool{}, ""
	for _, t := range v.Rows.Tables {
		if t.Timestamp != "" {
			timestamps[strings.ToLower(t.Timestamp)], created = true, t.CreatedAt
		}
	}

	// Kafka is read by timestamp, so track the earliest timestamp that a record of the rows can have. The time of a row
	// from a table is its record's timestamp only if a rule takes the timestamp from a column.
	r.onRow = func(row *outboxread.Row, expected *expectedSet) error {
		// Ignore a row without a timestamp. Also ignore a row from a table if no rule takes timestamps from a column, or if
		// the row is marked as failed, because the relay has then normally not published it.
		if expected.kafkaMillis <= 0 || !row.FromBinlog && (len(timestamps) == 0 || row.State == outboxread.Failed) {
			return nil
		}
		w.oldestMillis = min(w.oldestMillis, expected.kafkaMillis)

		isTimestamp := func(i int) bool { return timestamps[strings.ToLower(row.Table.Columns[i].Name)] }
		if !slices.ContainsFunc(row.Mutable, isTimestamp) {
			return nil
		}

		// Marking may have overwritten the timestamp column, as it does with updated_at, so the record may be older than the
		// column shows. Use the row's creation time instead. If that column is absent or empty, or marking changes it too,
		// flag the row, so that it is not reported as missing when the read may have begun too late. Only poll mode needs the
		// flag, because binlog mode compares the INSERT, which has the original timestamp.
		if i := row.Column(created); i < 0 || expected.writtenMillis == 0 || slices.Contains(row.Mutable, i) {
			expected.timing |= factIf(markingChangedTime, polls)
		} else {
			// The column may have rounded the time up, so begin a little earlier.
			w.oldestMillis = min(w.oldestMillis, expected.writtenMillis-roundingMillis)
		}
		return nil
	}

	return w
}

// Close releases the temporary files.
func (w *Window) Close() { w.run.store.close() }

// AddOptions describes a row that is passed to Window.Add.
type AddOptions struct {
	// MaybeUpdated is set if the row may have changed since it was published. A record with the row's id and key then
	// counts even if its value differs.
	MaybeUpdated bool
	// InsertOnly is set for an INSERT from the binlog whose row is not also added from its table.
	InsertOnly bool
}

// Add adds a row. All rows must be added before the first call of Compare. After ErrColumnMismatch or ErrNoSchema, the
// row has not been added.
func (w *Window) Add(row *outboxread.Row, how AddOptions) error {
	// The run reads these two fields while it adds the row. It increments rowCount as soon as it has built the expected
	// record, so rowCount shows at which step an error occurred.
	w.rowInexact, w.insertHasNoRow = factIf(valueMayDiffer, how.MaybeUpdated), how.InsertOnly
	rowsBefore := w.run.store.rowCount
	err := w.add(row)
	if err == nil || w.run.store.rowCount > rowsBefore {
		return err
	}

	// The row was not counted, so building its expected record has failed. If the row can be routed, the cause must be its
	// schema. Only Route's error matters, so the commit time is given as 0.
	if _, routeErr := w.run.Rows.Route(row, 0, new(router.Record)); routeErr != nil {
		return ErrColumnMismatch
	}
	return fmt.Errorf("%w: %w", ErrNoSchema, err)
}

// inexactFactsOf returns the reasons why an expected record of the row that is being added cannot be compared exactly.
// w may be nil.
func (w *windowParams) inexactFactsOf(expected *expectedRecord) inexactFacts {
	if w == nil {
		return 0
	}

	// A row that may have been updated is matched by its id and key, which a row of another table or source may share.
	// This applies if the caller has set MaybeUpdated, ids are shared (SharedIDs), and the record's id is not unique. It
	// does not apply if the expected record already allows for another value, as it does when marking changes the value.
	mayShareID := w.rowInexact == valueMayDiffer && w.verifier.SharedIDs && !expected.inexact.has(valueMayDiffer) &&
		!expected.ids.has(hasUniqueID)
	// A record with neither an id nor a reliable position cannot be tied to one row. positionHash is 0 if the rule omits
	// the position header.
	isUnidentifiable := !expected.ids.has(hasID) && (w.positionsAreAmbiguous || expected.positionHash == 0)

	return w.rowInexact | factIf(mayShareIDAndKey, mayShareID) |
		factIf(hasNoIDOrPosition|headersMayDiffer, isUnidentifiable)
}

// expectedTopics returns the topics whose settings are fetched together. It leaves out dead-letter topics, because the
// Kafka user may not be allowed to read their settings. w may be nil.
func (w *windowParams) expectedTopics() []string {
	if w == nil {
		return nil
	}
	isOfDeadLetters := func(name string) bool { return slices.Contains(w.verifier.DeadLetterTopics, name) }
	return slices.DeleteFunc(slices.Clone(w.ExpectedTopics), isOfDeadLetters)
}

// sharesID reports whether the row e is matched by an id and key that a row of another table or source may also have.
// The join by id asks this. Unlike the flag mayShareIDAndKey, which inexactFactsOf sets only because of MaybeUpdated,
// sharesID holds whatever the reason is why the value may differ. w may be nil.
func (w *windowParams) sharesID(e *entry) bool {
	return w != nil && w.verifier.SharedIDs && e.inexact.has(valueMayDiffer) && !e.ids.has(hasUniqueID)
}

// mayBelongToOtherRow reports whether an equal record fails to prove that the row e was delivered, because nothing ties
// the record to this row. w may be nil.
func (w *windowParams) mayBelongToOtherRow(e *entry) bool {
	if w == nil {
		return false
	}
	// In binlog mode, a record without an id is tied to this pass only by its transaction, which needs w.Transactions.
	ofAnyTransaction := !e.ids.has(hasID) && w.verifier.Rows.Binlog != nil && w.Transactions == nil
	return e.inexact.has(hasNoIDOrPosition) || ofAnyTransaction
}

// Topics returns the names of the topics that Compare reads, including the dead-letter topics.
func (w *Window) Topics() (names []string) {
	if w.run.store.rowCount == 0 {
		return nil
	}

	for _, t := range w.run.topics.list {
		if t.name != "" && !slices.Contains(w.run.DeadLetterTopics, t.name) {
			names = append(names, t.name)
		}
	}
	return append(names, w.run.DeadLetterTopics...)
}

// EndOffsets returns the current end offsets of the topics. It leaves out topics to which Kafka denies access.
func (v *Verifier) EndOffsets(ctx context.Context, topics []string) (Offsets, error) {
	counts, partitionsOf := map[string]int32{}, v.Cluster.PartitionsOfAll(ctx, topics)
	for _, name := range topics {
		if n, err := partitionsOf(name); err == nil {
			counts[name] = n
		} else if !kafkaread.Denied(err) {
			return nil, err
		}
	}

	ends, endsOf := Offsets{}, v.Cluster.OffsetsOfAll(ctx, counts, sarama.OffsetNewest)
	for name := range counts {
		var err error
		if ends[name], err = endsOf(name); err != nil {
			return nil, err
		}
	}
	return ends, nil
}

// of returns the offset for partition n of a topic, and whether o has one.
func (o Offsets) of(topic string, n int32) (offset int64, known bool) {
	if int(n) >= len(o[topic]) {
		return 0, false
	}
	return o[topic][n], true
}

// Compare reads the records within bounds and classifies the rows. Each call forgets the records of the previous call.
// The report lists the rows that are missing, different, unknown, expired, in flight or older than the rule history,
// and in poll mode also the skipped rows. The caller must close the report.
//
// Compare fails with kafkaread.ErrOpenTransaction if an open Kafka transaction hides offsets within bounds, because a
// row's record may be among them.
func (w *Window) Compare(ctx context.Context, bounds ReadBounds) (*Report, error) {
	r := w.run

	// Query MySQL before taking one of the process's few comparison slots, so that a slow server does not delay the audits
	// of other sources.
	if !w.hasCompared {
		if err := r.identifier.loadSourceGTIDs(ctx, r.began); err != nil {
			return nil, err
		}
	}

	release, err := acquireComparisonSlot(ctx)
	if err != nil {
		return nil, err
	}
	defer release()

	if err := w.dropRecords(ctx); err != nil {
		return nil, err
	}
	err = r.records.readTopics(ctx, func(topics []*topic) rangeChooser { return w.rangesToRead(ctx, topics, bounds) })
	if err != nil {
		return nil, err
	}
	if err := w.finishFirstRead(ctx); err != nil {
		return nil, err
	}

	for _, t := range r.topics.list {
		for n := range t.partitions {
			p := &t.partitions[n]
			if p.hasHiddenRecords {
				return nil, fmt.Errorf("topic %s: %w", t.name, kafkaread.ErrOpenTransaction)
			}

			// Setting p.start to 0 tells the classification that retention cannot have removed a row's record. That holds if
			// Kafka retains an offset before the read, or still has everything from the caller's From offset on. Without a From
			// offset, from is 0, so the second test changes nothing.
			if from, _ := bounds.From.of(t.name, int32(n)); p.start < p.recentFrom || p.start <= from {
				p.start = 0
			}
		}
	}

	report, err := r.join(ctx)
	if err != nil {
		return nil, err
	}

	report.MatchedByDigest = w.matchedByDigest
	report.Rows += w.matchedByDigest
	report.Counts[Delivered] += w.matchedByDigest
	return report, nil
}

// EachRowWithoutInsert visits the rows that were added from a table but not from the binlog, whether or not they are
// delivered. It must be called after Compare, and it leaves out the rows that were confirmed by their digests. table
// and id are as in Finding.
func (w *Window) EachRowWithoutInsert(ctx context.Context, visit func(table, id string)) error {
	release, err := acquireComparisonSlot(ctx)
	if err != nil {
		return err
	}
	defer release()

	return w.run.store.entries.each(ctx, func(e *entry) error {
		if e.isWithoutInsert() {
			visit(w.run.tables.list[e.table].name, string(e.id))
		}
		return nil
	}, nil)
}

// rangesToRead returns a function that gives, for each partition of a topic, the offsets that bounds selects.
// offsetsSince gives each partition's range from its first record at or after a time (recentFrom) to its end. A zero
// bounds.Since therefore starts at the oldest record.
func (w *Window) rangesToRead(ctx context.Context, topics []*topic, bounds ReadBounds) rangeChooser {
	since := w.run.offsetsSince(ctx, partitionCounts(topics), min(w.oldestMillis, bounds.Since.UnixMilli()))
	var until kafkaread.Lookup[[]partition]
	if !bounds.Until.IsZero() {
		until = w.run.offsetsSince(ctx, partitionCounts(topics), bounds.Until.UnixMilli())
	}

	return func(t *topic) ([]partition, error) {
		parts, err := since(t.name)
		var later []partition
		// Until applies if it is set, except in a wide read of a compacted topic.
		if err == nil && until != nil && (!bounds.Wide || !t.Compacted) {
			later, err = until(t.name)
		}
		if err != nil {
			return nil, err
		}
		return bounds.narrow(t, parts, later), nil
	}
}

// narrow applies the offsets in bounds to parts, and returns parts. On entry, each element of parts ranges from the
// start time of the read to the end of its partition. later has the same ranges from the time Until, or is nil if Until
// does not apply.
//
// narrow also sets windowStart, endedEarly and startWasGuessed, which keep the classification from concluding too much
// from a partial read.
func (bounds *ReadBounds) narrow(t *topic, parts, later []partition) []partition {
	for n := range t.Partitions {
		p, end := &parts[n], parts[n].end

		// Looking up an offset by time skips the records that compaction has removed. Start one offset earlier, so that the
		// comparison sees the empty offset and can tell that compaction has run.
		if t.Compacted {
			p.recentFrom = max(p.recentFrom-1, 0)
		} else {
			p.shared = bounds.Shared
		}

		// recentFrom is where the read begins. The caller's offset replaces the one that was found by time, unless it is past
		// the end of the partition. A wide read takes it only if it is earlier. If a wide read has no such offset and does
		// not begin at 0, it may have missed older records.
		from, known := bounds.From.of(t.name, n)
		if known && from <= p.end && (!bounds.Wide || from < p.recentFrom) {
			p.recentFrom = from
		}
		p.startWasGuessed = bounds.Wide && !known && p.recentFrom > 0

		// Stop at the caller's To offset, unless that is before the start. Then stop at the time Until, if that is earlier.
		if to, known := bounds.To.of(t.name, n); known && p.recentFrom <= to {
			p.end = min(p.end, to)
		}
		if later != nil {
			p.end = max(p.recentFrom, min(p.end, later[n].recentFrom))
		}

		p.windowStart, p.endedEarly = p.recentFrom, p.end < end
	}
	return parts
}

// finishFirstRead does its work only after the first read of Kafka. It confirms as many rows as possible by their
// digests, passes the other rows and records on to the full comparison, and pairs the rows from the tables with their
// INSERTs. If it fails, a later Compare does not repeat these steps, so the Window must not be compared again.
func (w *Window) finishFirstRead(ctx context.Context) (err error) {
	if w.hasCompared {
		return nil
	}

	r := w.run
	w.hasCompared = true
	w.matchedByDigest, err = r.store.digests.forwardUnmatched(ctx, r.store)
	r.store.digests.close()
	r.store.digests = nil
	if err != nil {
		return err
	}

	return r.store.pairRows(ctx, r.tables, &r.builder.ruleHistory)
}

// dropRecords removes the records of the previous Compare from the store, and keeps the rows.
func (w *Window) dropRecords(ctx context.Context) error {
	if !w.hasCompared {
		return nil
	}

	r := w.run
	old := r.store.entries
	defer old.Close()
	r.store.entries = r.newSmallSorter()

	return old.each(ctx, func(e *entry) error {
		if !e.isRow() {
			return nil
		}
		return r.store.add(ctx, e)
	}, nil)
}
