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

// The reasons why a row's record cannot be built.
var (
	ErrColumnMismatch = errors.New("its columns do not fit the rules")
	ErrNoSchema       = errors.New("cannot load a row's schema")
)

// Window compares rows that the caller supplies with the newest records of their topics. The relay must be done with
// the rows. If a row comes both from its table and from the binlog, its INSERT is compared. One goroutine uses it.
type Window struct {
	windowParams

	run         *run
	add         func(*outboxread.Row) error
	hasCompared bool
	// matchedByDigest counts the rows that the first look has cleared by their digests. No later look compares them.
	matchedByDigest int64
}

// windowParams is what the parts of a run know about its Window. The caller sets the exported fields.
type windowParams struct {
	// HasUpdates says that the binlog has UPDATEs or DDL, which may explain a row whose key is not that of its INSERT.
	HasUpdates bool
	// ModeSwitched says that rows may have been published in the other source.mode.
	ModeSwitched bool
	// Transactions has those of all rows. In binlog mode, a record without an id counts only if it is not from another,
	// and proves nothing if this is nil.
	Transactions *gtid.Set
	// ExpectedTopics are topics that the rows probably have. They are looked up together.
	ExpectedTopics []string

	verifier       *Verifier
	rowInexact     inexactFacts // of the row that is being added
	insertHasNoRow bool         // likewise
	oldestMillis   int64        // the earliest timestamp that a record of the rows is known to have
	// positionsAreAmbiguous is set if positions do not tell the rows apart: they have moved, or other sources have the same.
	positionsAreAmbiguous bool
}

// Offsets has an offset for each partition of some topics.
type Offsets map[string][]int64

// ReadBounds says which records Compare reads.
type ReadBounds struct {
	// From are offsets before which the rows have no record. Other partitions are read from Since, or from the
	// timestamp of the oldest row's record.
	From  Offsets
	Since time.Time
	// Wide also reads from that time where From is known, and past Until where a later record may have replaced a row's.
	Wide bool
	// To are the offsets by which the rows were published. Other partitions are read to their ends.
	To Offsets
	// Until, if set, ends each partition at its first record of that time or later.
	Until time.Time
	// Shared, if set, has what others have fetched. Compacted topics are still read from their brokers, because their
	// gaps must be those of one time. Such a look can prove that rows are delivered, but nothing else.
	Shared *kafkaread.Shared
}

// NewWindow returns an empty Window, which works until ctx ends. The caller closes it. moved says that rows may have
// been published with other positions: in the other source.mode, or polled under another primary key. history is
// nil if today's rules apply to all rows.
func (v *Verifier) NewWindow(ctx context.Context, moved bool, history *rulehistory.History) *Window {
	r := v.newRun(Request{ListedStatuses: []Status{Missing, Different, Unknown, Expired, InFlight, BeforeHistory}})
	r.builder.useHistory(history)
	polls := v.Rows.Binlog == nil
	w := &Window{windowParams: windowParams{verifier: r.Verifier, oldestMillis: math.MaxInt64}, run: r, add: r.rowAdder(ctx)}
	r.window, r.store.filter = &w.windowParams, new(bloomFilter)
	r.store.entries, r.store.digests = r.newSmallSorter(), newDigestFilter(r.runParams, r.topics)
	if polls {
		r.request.ListedStatuses = append(r.request.ListedStatuses, Skipped)
	} else {
		r.store.unpaired = r.newSmallSorter()
	}
	w.positionsAreAmbiguous = moved || polls && v.OtherSources != nil
	timestamps, created := map[string]bool{}, "" // the columns that rules take them from, and created_at
	for _, t := range v.Rows.Tables {
		if t.Timestamp != "" {
			timestamps[strings.ToLower(t.Timestamp)], created = true, t.CreatedAt
		}
	}
	r.onRow = func(row *outboxread.Row, d *expectedSet) error {
		if d.millis <= 0 || !row.FromBinlog && (len(timestamps) == 0 || row.State == outboxread.Failed) {
			return nil
		}
		w.oldestMillis = min(w.oldestMillis, d.millis)
		isTimestamp := func(i int) bool { return timestamps[strings.ToLower(row.Table.Columns[i].Name)] }
		if !slices.ContainsFunc(row.Mutable, isTimestamp) {
			return nil
		}
		if i := row.Column(created); i < 0 || d.writtenMillis == 0 || slices.Contains(row.Mutable, i) {
			d.timing |= factIf(markingChangedTime, polls)
		} else { // marking has raised the timestamp
			w.oldestMillis = min(w.oldestMillis, d.writtenMillis-roundingMillis)
		}
		return nil
	}
	return w
}

// Close releases the temporary files.
func (w *Window) Close() { w.run.store.close() }

// AddOptions is what the caller of Window.Add knows about a row.
type AddOptions struct {
	// MaybeUpdated is set if the row may have changed since it was published. It is then matched by its id and key.
	MaybeUpdated bool
	// InsertOnly is set for an INSERT whose row is not added from its table.
	InsertOnly bool
}

// Add adds a row. All rows come before the first Compare.
func (w *Window) Add(row *outboxread.Row, how AddOptions) error {
	w.rowInexact, w.insertHasNoRow = factIf(valueMayDiffer, how.MaybeUpdated), how.InsertOnly
	described := w.run.store.rowCount
	err := w.add(row)
	if err == nil || w.run.store.rowCount > described {
		return err
	}
	if _, routing := w.run.Rows.Route(row, 0, new(router.Record)); routing != nil {
		return ErrColumnMismatch
	}
	return fmt.Errorf("%w: %w", ErrNoSchema, err)
}

// inexactFactsOf returns the facts of d, a form of the row that is being added. w may be nil.
func (w *windowParams) inexactFactsOf(d *expectedRecord) inexactFacts {
	if w == nil {
		return 0
	}
	mayShareID := w.rowInexact == valueMayDiffer && w.verifier.SharedIDs && !d.inexact.has(valueMayDiffer) && !d.ids.has(hasUniqueID)
	isUnidentifiable := !d.ids.has(hasID) && (w.positionsAreAmbiguous || d.positionHash == 0)

	return w.rowInexact | factIf(mayShareIDAndKey, mayShareID) | factIf(hasNoIDOrPosition|headersMayDiffer, isUnidentifiable)
}

// expectedTopics returns the topics to look up together. w may be nil.
func (w *windowParams) expectedTopics() []string {
	if w == nil {
		return nil
	}
	isOfDeadLetters := func(name string) bool { return slices.Contains(w.verifier.DeadLetterTopics, name) }
	return slices.DeleteFunc(slices.Clone(w.ExpectedTopics), isOfDeadLetters) // their settings may be denied
}

// sharesID reports whether a row of another table or source can have the id and key of a row. w may be nil.
func (w *windowParams) sharesID(e *entry) bool {
	return w != nil && w.verifier.SharedIDs && e.inexact.has(valueMayDiffer) && !e.ids.has(hasUniqueID)
}

// mayBelongToOtherRow reports whether a record that equals a row's proves nothing. w may be nil.
func (w *windowParams) mayBelongToOtherRow(e *entry) bool {
	if w == nil {
		return false
	}
	ofAnyTransaction := !e.ids.has(hasID) && w.verifier.Rows.Binlog != nil && w.Transactions == nil
	return e.inexact.has(hasNoIDOrPosition) || ofAnyTransaction
}

// Topics returns the topics that Compare reads.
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

// EndOffsets returns the present ends of some topics, apart from those that the account may not see.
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

func (o Offsets) of(topic string, n int32) (offset int64, known bool) {
	if int(n) >= len(o[topic]) {
		return 0, false
	}
	return o[topic][n], true
}

// Compare reads Kafka and classifies the rows. Each call reads afresh. The report lists the rows that are missing,
// different, unknown, expired or in flight, and in poll mode those that were skipped. The caller closes it.
func (w *Window) Compare(ctx context.Context, bounds ReadBounds) (*Report, error) {
	r := w.run
	if !w.hasCompared { // before the turn, which must not wait for one source's server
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
			if from, _ := bounds.From.of(t.name, int32(n)); p.start < p.recentFrom || p.start <= from {
				p.start = 0 // whatever retention has removed is older than the rows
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

// EachRowWithoutInsert visits the rows of the tables whose INSERTs were not added, whether or not they are delivered. It
// follows Compare, and leaves out the rows that their digests have cleared. table and id are as in Finding.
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

// rangesToRead returns the part of each partition that a look covers.
func (w *Window) rangesToRead(ctx context.Context, topics []*topic, bounds ReadBounds) rangeChooser {
	since := w.run.offsetsSince(ctx, partitionCounts(topics), min(w.oldestMillis, bounds.Since.UnixMilli()))
	var until kafkaread.Lookup[[]partition]
	if !bounds.Until.IsZero() {
		until = w.run.offsetsSince(ctx, partitionCounts(topics), bounds.Until.UnixMilli())
	}
	return func(t *topic) ([]partition, error) {
		parts, err := since(t.name)
		var later []partition
		if err == nil && until != nil && (!bounds.Wide || !t.Compacted) {
			later, err = until(t.name)
		}
		if err != nil {
			return nil, err
		}
		return bounds.narrow(t, parts, later), nil
	}
}

// narrow applies the look's offsets to the parts since its time. later are those since Until, or nil.
func (bounds *ReadBounds) narrow(t *topic, parts, later []partition) []partition {
	for n := range t.Partitions {
		p, end := &parts[n], parts[n].end
		if t.Compacted { // a time leads past the records that compaction has removed, and their gap must show
			p.recentFrom = max(p.recentFrom-1, 0)
		} else {
			p.shared = bounds.Shared
		}
		from, known := bounds.From.of(t.name, n)
		if known && from <= p.end && (!bounds.Wide || from < p.recentFrom) {
			p.recentFrom = from
		}
		p.startWasGuessed = bounds.Wide && !known && p.recentFrom > 0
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

// finishFirstRead clears rows by their digests, and pairs the others.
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

// dropRecords drops those of the previous look.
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
