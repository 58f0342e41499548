package afterpublish

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/outbox"
)

// Limits that keep a checkpoint well below the size of a Kafka record.
const (
	maxFailures        = 50_000
	maxFailureMessages = 200 // failures that keep their message; the others keep only the reason
	maxSegments        = 32
)

// markingProgress is what remains to be marked. It is stored in the checkpoint and does no I/O.
type markingProgress struct {
	// Segments are in order. The last one grows with the checkpoint; the others are closed.
	Segments []*binlogSegment `json:"spans"`
	// SnapshotBatches are the published rows of a snapshot.
	SnapshotBatches compressedJSON[[]*batch] `json:"selected,omitzero"`
	// Emptied and Delayed are for a delayed delete, so a release that ignores them has no use for them.
	Emptied emptiedTables `json:"emptied,omitempty"`
	Delayed bool          `json:"delayed,omitempty"` // rows wait for it; only for the warnings after a change of the action
}

// binlogSegment is a stretch of the binlog that the relay published without a jump and under the same rules. Its sets are
// replaced, never changed.
type binlogSegment struct {
	Selectors []outbox.Selector `json:"rules"`
	Published *gtid.Set         `json:"published"`
	Marked    *gtid.Set         `json:"marked"`            // the part of Published that needs no more work
	Columns   json.RawMessage   `json:"columns,omitempty"` // for a reader that starts at Marked
	// LatestCommit is the greatest commit time that was read. A later transaction has only reused a published GTID.
	LatestCommit int64 `json:"latest_micros"`
	// BegunAtStart and Begun are the partially published transactions at the start and at the end.
	BegunAtStart []checkpoint.Begun `json:"before,omitempty"`
	BegunAtEnd   []checkpoint.Begun `json:"begun,omitempty"`
	// Failed says why rows were not published, by their position.
	Failed compressedJSON[map[string]string] `json:"failed,omitzero"`
	// Excluded are transactions whose rows must be left alone, because their outcomes are unknown.
	Excluded *gtid.Set `json:"excluded"`
	// Unlisted is nil unless Failed leaves out evident failures.
	Unlisted *unlistedFailures `json:"unlisted,omitempty"`
	// PartlyDone is ahead of Marked while tables cannot be marked, and otherwise nil. Only the rows of Waiting are unfinished
	// in it. A release that ignores both writes the other rows again, which changes nothing.
	PartlyDone    *gtid.Set          `json:"passed,omitempty"`
	WaitingTables []binlog.TableName `json:"waiting,omitempty"`

	overflowRanges     map[gtid.GTID]gtid.Range // the newest part of Excluded, for each GTID without its number
	failedTransactions *gtid.Set                // has every transaction in Failed; nil if that is not known yet
}

// loadProgress continues the ledger of c. If c was moved or the rules have changed, it starts a new span.
func loadProgress(c *checkpoint.Checkpoint, selectors []outbox.Selector, catchUps ...binlog.CatchUp) (*markingProgress, error) {
	p := &markingProgress{}
	if len(c.Marking) > 0 {
		if err := json.Unmarshal(c.Marking, p); err != nil {
			return nil, fmt.Errorf("reading the checkpoint's list of unmarked rows: %w", err)
		}
	}
	if len(p.Segments) > 0 {
		s := p.openSegment()
		s.BegunAtEnd = c.Begun
		// These rows get another chance, except those that the relay will leave out; see Marker.Retry.
		s.dropFailures(func(id gtid.GTID, n int) bool {
			return !s.coversRow(id, n) && (c.Stalled == nil || !c.Stalled.Through.Contains(id))
		})
		again := s.excludedToReread(c)
		s.Excluded, s.Unlisted = gtid.Minus(s.Excluded, again), s.Unlisted.without(again)
		if s.Published.ContainsSet(c.GTIDSet) && s.isDoneAt(c.GTIDSet) && reflect.DeepEqual(s.Selectors, selectors) {
			s.BegunAtEnd = nil
			return p, nil
		}
		lost := gtid.Minus(s.Published, c.GTIDSet)
		for _, again := range catchUps { // their rows stay published
			lost.Subtract(again.Passed)
		}
		p.forget(lost)
	}
	p.Segments = slices.DeleteFunc(p.Segments, func(s *binlogSegment) bool { return s.isDoneAt(s.Marked) && len(s.BegunAtEnd) == 0 })
	start := c.GTIDSet.Clone()
	p.Segments = append(p.Segments, &binlogSegment{
		Selectors: selectors, Published: start, Marked: start, Columns: c.Columns, BegunAtStart: c.Begun, Excluded: &gtid.Set{},
	})
	return p, nil
}

// LearnColumns reports the columns that the relay's reader has for the session's start, before the first Connected.
//
// A new span copies those of the checkpoint, which lacks them after a first start, a move, or for a new table. Under a
// delay, the follower may ask the server a day later. A rename or a dropped column has made that impossible by then.
func (m *Marker) LearnColumns(start *gtid.Set, columns json.RawMessage) {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := m.progress.openSegment()
	columnsChanged := len(columns) > 0 && !bytes.Equal(columns, s.Columns)
	if columnsChanged && s.Marked.Equal(start) {
		s.Columns, m.dirty = columns, true
	}
}

// excludedToReread returns the excluded transactions whose rows all get a new outcome after a start from c.
func (s *binlogSegment) excludedToReread(c *checkpoint.Checkpoint) *gtid.Set {
	again := gtid.Minus(s.Excluded, s.Published)
	if c.Stalled != nil {
		again.Subtract(c.Stalled.Through)
	}
	for _, b := range c.Begun {
		if id, err := gtid.Parse(b.GTID); err == nil {
			again.Remove(id)
		}
	}
	return again
}

func (p *markingProgress) openSegment() *binlogSegment { return p.Segments[len(p.Segments)-1] }

// forget removes transactions that the position has lost. Their GTIDs may come again.
func (p *markingProgress) forget(lost *gtid.Set) {
	p.Emptied.forget(lost)
	for _, s := range p.Segments {
		s.Published, s.Marked = gtid.Minus(s.Published, lost), gtid.Minus(s.Marked, lost)
		if s.PartlyDone != nil {
			s.PartlyDone = gtid.Minus(s.PartlyDone, lost)
		}
		s.dropFailures(func(id gtid.GTID, _ int) bool { return lost.Contains(id) })
	}
}

func (p *markingProgress) countFailures() (n int) {
	for _, s := range p.Segments {
		n += len(s.Failed.value)
	}
	return n
}

// recordFailure records a row that was not published. If there is no room, it excludes the row's transaction, with all since
// the first that had no room, and reports false.
func (p *markingProgress) recordFailure(position, reason, message string) bool {
	s, n := p.openSegment(), p.countFailures()
	id, _ := parsePosition(position)
	if n >= maxFailures {
		s.exclude(id)
		return false
	}
	if n >= maxFailureMessages {
		message = reason
	}
	if s.Failed.value == nil {
		s.Failed.value = map[string]string{}
	}
	s.Failed.value[position], s.Failed.encoded, s.overflowRanges = message, nil, nil
	if s.failedTransactions != nil {
		s.failedTransactions.Add(id)
	}
	return true
}

func (s *binlogSegment) exclude(id gtid.GTID) {
	if s.Excluded.Contains(id) {
		return
	}
	if s.overflowRanges == nil {
		s.overflowRanges = map[gtid.GTID]gtid.Range{}
	}
	origin := gtid.GTID{UUID: id.UUID, Tag: id.Tag}
	r, ok := s.overflowRanges[origin]
	if !ok {
		r = gtid.Range{UUID: id.UUID, Tag: id.Tag, First: id.Number}
	}
	r.First = min(r.First, id.Number)
	r.Last = max(r.Last, id.Number)
	s.overflowRanges[origin], s.Excluded = r, s.Excluded.Clone()
	s.Excluded.AddRange(r)
}

// isDoneAt reports whether a reader at this position has passed all published transactions.
func (s *binlogSegment) isDoneAt(read *gtid.Set) bool { return read.ContainsSet(s.Published) }

// coversRow reports whether row n of a transaction was passed within the span.
func (s *binlogSegment) coversRow(id gtid.GTID, n int) bool {
	return n >= begunRows(s.BegunAtStart, id) && (s.Published.Contains(id) || n < begunRows(s.BegunAtEnd, id))
}

// rowOutcome reports whether row n of a transaction is still to be marked, and why it failed if it did.
func (s *binlogSegment) rowOutcome(id gtid.GTID, n int) (failure string, due bool) {
	if !s.coversRow(id, n) || s.Marked.Contains(id) {
		return "", false
	}
	if len(s.Failed.value) > 0 {
		failure = s.Failed.value[id.String()+"#"+strconv.Itoa(n)]
	}
	return failure, failure != "" || !s.Excluded.Contains(id)
}

// advanceMarked moves Marked forward and drops what only the marked transactions needed.
func (s *binlogSegment) advanceMarked(marked *gtid.Set, columns json.RawMessage) {
	s.Marked, s.Columns, s.Excluded = marked, columns, gtid.Minus(s.Excluded, marked)
	s.Unlisted = s.Unlisted.without(marked)
	// Under a delay, many failures stay for many steps. Searching and encoding them at each would hold up the pump.
	if s.failedTransactions != nil && gtid.Intersect(s.failedTransactions, marked).IsEmpty() {
		return
	}
	s.failedTransactions = &gtid.Set{}
	var kept []gtid.GTID
	s.dropFailures(func(id gtid.GTID, _ int) bool {
		if !marked.Contains(id) {
			kept = append(kept, id)
		}
		return marked.Contains(id)
	})
	slices.SortFunc(kept, func(a, b gtid.GTID) int { return cmp.Compare(a.Number, b.Number) }) // a set appends fastest
	for _, id := range kept {
		s.failedTransactions.Add(id)
	}
}

// recordPartlyDone records that a follower has done some transactions, except for the rows of some tables. It reports whether that
// is news.
func (s *binlogSegment) recordPartlyDone(done *gtid.Set, except []binlog.TableName) bool {
	if s.PartlyDone != nil && !done.ContainsSet(s.PartlyDone) { // it is reading them again
		return false
	}
	if len(except) == 0 {
		done = nil
	}
	slices.SortFunc(except, binlog.TableName.Compare)
	changed := !slices.Equal(except, s.WaitingTables) || done != nil && !done.Equal(s.PartlyDone)
	s.PartlyDone, s.WaitingTables = done, except
	return changed
}

func (s *binlogSegment) dropFailures(drop func(id gtid.GTID, n int) bool) {
	maps.DeleteFunc(s.Failed.value, func(position, _ string) bool { return drop(parsePosition(position)) })
	s.Failed.encoded = nil
	if len(s.Failed.value) == 0 {
		s.Failed.value = nil
	}
}

// parsePosition splits the position of a binlog row.
func parsePosition(position string) (id gtid.GTID, n int) {
	i := strings.LastIndexByte(position, '#')
	id, _ = gtid.Parse(position[:max(i, 0)])
	n, _ = strconv.Atoi(position[i+1:])
	return id, n
}

func begunRows(begun []checkpoint.Begun, id gtid.GTID) int {
	for _, b := range begun {
		if b.GTID == id.String() {
			return b.Rows
		}
	}
	return 0
}

func union(a, b *gtid.Set) *gtid.Set {
	out := a.Clone()
	out.AddSet(b)
	return out
}
