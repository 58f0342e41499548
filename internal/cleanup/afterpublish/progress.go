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

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/table/outbox"
)

// This file defines the state that the marker stores in the checkpoint. The follower finds published rows by reading
// the binlog a second time. But the binlog does not show which rows failed, which were skipped, or which rules applied.
// Without that information, the follower would mark or delete rows that are not in Kafka.
//
// The state is a list of segments. For example, the relay has published transactions 1-100 and marked 1-90, when an
// operator moves the checkpoint to 150. The first segment keeps Published 1-100, so the follower still finishes 91-100.
// A second segment starts with both Published and Marked at 1-150, so the rows of 101-150 are left alone.
//
// A mistake must leave a published row unmarked, and never mark an unpublished row. "Marked" also means deleted in this
// file.

// These limits keep a checkpoint well below the maximum size of a Kafka record.
const (
	maxFailures        = 50_000 // failed rows in all segments together
	maxFailureMessages = 200    // failed rows that keep their whole message; later ones keep only the reason
	maxSegments        = 32
)

// markingProgress describes the rows that remain to be marked or deleted. It is stored as Checkpoint.Marking. Marker.mu
// guards it and its segments. Their methods take no lock and do no I/O.
type markingProgress struct {
	// Segments are ordered from oldest to newest. After loadProgress there is always at least one. The last segment is
	// called open, because it grows with each checkpoint. The others are closed.
	Segments []*binlogSegment `json:"spans"`
	// SnapshotBatches list the rows of a snapshot that remain to be marked. Those rows cannot be found in the binlog.
	SnapshotBatches compressedJSON[[]*batch] `json:"selected,omitzero"`
	// Emptied records the TRUNCATE and DROP statements that a delayed delete must allow for. A release without the delayed
	// delete can safely ignore this field and the next.
	Emptied emptiedTables `json:"emptied,omitempty"`
	// Delayed is set if rows are waiting for a delayed delete. It is used only to warn after a change of after_publish.
	Delayed bool `json:"delayed,omitempty"`
}

// binlogSegment is a stretch of the binlog that the relay published under the same rules, and without a jump of its
// position. Published, Marked, Excluded and PartlyDone are replaced and never modified, so they can be shared.
type binlogSegment struct {
	// Selectors are the tables and conditions of the rules, which decide whether a row was published or ignored.
	Selectors []outbox.Selector `json:"rules"`
	// Published is the position of the last stored checkpoint in this segment. The follower must not write rows beyond it.
	Published *gtid.Set `json:"published"`
	// Marked is the part of Published that needs no more work. A new follower starts there.
	Marked *gtid.Set `json:"marked"`
	// Columns are the tables' column layouts at Marked, which a binlog reader needs to start there.
	Columns json.RawMessage `json:"columns,omitempty"`
	// LatestCommit is the latest commit time that the relay has read, in microseconds. If a transaction in Published has a
	// later commit time, a restored server has reused its GTID, and the transaction was not published.
	LatestCommit int64 `json:"latest_micros"`
	// BegunAtStart and BegunAtEnd are the transactions that were partially published at the start and at the end of the
	// segment, each with the number of its rows that were published by then. Such transactions are not in Published.
	// BegunAtEnd is set only in a closed segment.
	BegunAtStart []checkpoint.Begun `json:"before,omitempty"`
	BegunAtEnd   []checkpoint.Begun `json:"begun,omitempty"`
	// Failed maps the position of each row that was not published ("GTID#row number") to its failure message. The map is
	// Failed.value. Code that changes the map must clear Failed.encoded, which caches the compressed form.
	Failed compressedJSON[map[string]string] `json:"failed,omitzero"`
	// Excluded contains transactions in which it is unknown which rows were published. Their rows are left alone, except
	// for those in Failed. The stored form also includes the transactions of Unlisted (see MarshalJSON). loadUnlisted
	// takes those out again after loadProgress has run.
	Excluded *gtid.Set `json:"excluded"`
	// Unlisted describes failed rows that were left out of Failed to save room. It is usually nil. It has only their
	// transactions, whose rows the follower classifies again to find the failures.
	Unlisted *unlistedFailures `json:"unlisted,omitempty"`
	// PartlyDone lets the other tables make progress while marking or deleting fails in WaitingTables. Marked cannot
	// advance then, so PartlyDone is ahead of it, and has the transactions that are finished for all other tables. It is
	// nil otherwise. A release that ignores both fields writes the finished rows again, which is harmless.
	PartlyDone    *gtid.Set           `json:"passed,omitempty"`
	WaitingTables []catalog.TableName `json:"waiting,omitempty"`

	// overflowRanges has the ranges that exclude has built since Failed last had room. The key is a GTID without its
	// number, so there is one range for each server and tag.
	overflowRanges map[gtid.GTID]gtid.Range
	// failedTransactions contains at least the transactions of the rows in Failed. It lets advanceMarked avoid a search.
	// It is nil until it is first computed.
	failedTransactions *gtid.Set
}

// loadProgress returns the progress that is stored in checkpoint c, for a new Marker. selectors are the current rules.
// If c was moved, or selectors differ from the stored rules, it closes the open segment and starts a new one at the
// position of c.
//
// The relay is about to read again from the position, c.GTIDSet. Three inputs name rows after that position which the
// relay will not publish again, so what is recorded about these rows must be kept:
//   - c.Begun lists the partially published transactions. The relay omits their leading rows.
//   - c.Stalled is set if the position is waiting for a stalled topic. In the transactions c.Stalled.Through, the relay
//     omits the rows of the topics that were not stalled.
//   - catchUps describe a move of the position backwards, to read the rows of one renamed table. In the transactions
//     Passed, the relay omits the rows of all other tables.
func loadProgress(
	c *checkpoint.Checkpoint, selectors []outbox.Selector, catchUps ...binlog.CatchUp,
) (*markingProgress, error) {
	p := &markingProgress{}
	if len(c.Marking) > 0 {
		if err := json.Unmarshal(c.Marking, p); err != nil {
			return nil, fmt.Errorf("reading the checkpoint's list of unmarked rows: %w", err)
		}
	}

	if len(p.Segments) > 0 {
		s := p.openSegment()
		// coversRow needs BegunAtEnd, so set it as if the segment were closed at c. It is cleared if the segment stays open.
		s.BegunAtEnd = c.Begun
		// The relay will read the rows after the checkpoint again, and they may succeed this time, so forget their failures
		// and exclusions. The failures in c.Stalled.Through are kept, because the relay retries only some of those rows. It
		// calls Marker.ForgetFailure for each row that it does retry.
		s.dropFailures(func(id gtid.GTID, n int) bool {
			return !s.coversRow(id, n) && (c.Stalled == nil || !c.Stalled.Through.Contains(id))
		})
		// Excluded still includes the transactions of Unlisted here, so one set serves for both.
		again := s.excludedToReread(c)
		s.Excluded, s.Unlisted = gtid.Minus(s.Excluded, again), s.Unlisted.without(again)

		// The usual case: neither the position nor the rules have changed, so the open segment continues. The first two terms
		// together test that Published equals the checkpoint's position.
		if s.Published.ContainsSet(c.GTIDSet) && s.endsWithin(c.GTIDSet) && reflect.DeepEqual(s.Selectors, selectors) {
			s.BegunAtEnd = nil
			return p, nil
		}

		// Otherwise the segment is closed, and keeps BegunAtEnd. If the checkpoint was moved back, the transactions after it
		// no longer count as published. Those of a catch-up still do, because the rows of the other tables stay published.
		lost := gtid.Minus(s.Published, c.GTIDSet)
		for _, again := range catchUps {
			lost.Subtract(again.Passed)
		}
		p.forget(lost)
	}

	// Drop the segments that are finished, and open a new one. A segment is finished if Marked has reached Published, and
	// it does not end with a partially published transaction, whose rows Marked does not cover.
	p.Segments = slices.DeleteFunc(p.Segments,
		func(s *binlogSegment) bool { return s.endsWithin(s.Marked) && len(s.BegunAtEnd) == 0 })
	start := c.GTIDSet.Clone()
	p.Segments = append(p.Segments, &binlogSegment{
		Selectors: selectors, Published: start, Marked: start, Columns: c.Columns, BegunAtStart: c.Begun,
		Excluded: &gtid.Set{},
	})
	return p, nil
}

// LearnColumns stores the column layouts that the relay's reader has at start, the position at which the session
// starts. It must be called before the first call of Marker.Connected, which lets the follower start.
//
// A new segment copies its layouts from the checkpoint, but the checkpoint has none after a first start, after a move,
// or for a new table. The follower would then have to ask the server. With a delayed delete it may do so a day later,
// when a rename or a dropped column has made the old layout unavailable.
func (m *Marker) LearnColumns(start *gtid.Set, columns json.RawMessage) {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := m.progress.openSegment()
	columnsChanged := len(columns) > 0 && !bytes.Equal(columns, s.Columns)
	// Columns must describe the tables at Marked, so the layouts fit only if the follower starts where the relay does.
	if columnsChanged && s.Marked.Equal(start) {
		s.Columns, m.dirty = columns, true
	}
}

// excludedToReread returns the excluded transactions that the relay will publish again in full after a start from c.
// All their rows then get a known outcome, so they need not stay excluded. That does not apply to transactions that
// were read during a stall or are partially published, because the relay omits some of their rows.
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

// forget removes transactions that are no longer part of the relay's position, after a rewind or because the server
// lost them. Their GTIDs may appear again, and must not count as published then. Excluded is not reduced, which can
// only leave rows unmarked.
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

// recordFailure records in the open segment that the row at position was not published. If the list of failed rows is
// full, it excludes the row's transaction instead and returns false. position must be that of a binlog row. reason is
// stored in place of message once maxFailureMessages rows are listed. Neither may be empty, because rowOutcome takes an
// empty message to mean that the row was published.
func (p *markingProgress) recordFailure(position, reason, message string) bool {
	s, n := p.openSegment(), p.countFailures()
	id, _, _ := poison.ParsePosition(position)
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

	// A listed failure also ends the current overflow, so that the next overflow starts a new range.
	s.Failed.value[position], s.Failed.encoded, s.overflowRanges = message, nil, nil
	if s.failedTransactions != nil {
		s.failedTransactions.Add(id)
	}
	return true
}

// exclude adds a transaction to Excluded, together with all transactions since the list of failed rows became full. For
// example, failures in transactions 10 and 50 exclude 10-50. A single range keeps the checkpoint small. The price is
// that the published rows in between stay unmarked.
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

// endsWithin reports whether the set read contains all of Published. It disregards BegunAtEnd.
func (s *binlogSegment) endsWithin(read *gtid.Set) bool { return read.ContainsSet(s.Published) }

// coversRow reports whether the relay processed row n of transaction id before the end of the segment, whether or not
// the row failed. Rows count from 0. It returns false for the rows in BegunAtStart, which belong to the previous
// segment. For example, if a segment was closed after 3 rows of a transaction, that segment covers rows 0 to 2, and the
// next segment covers the rest once the transaction is in its Published.
func (s *binlogSegment) coversRow(id gtid.GTID, n int) bool {
	return n >= begunRows(s.BegunAtStart, id) && (s.Published.Contains(id) || n < begunRows(s.BegunAtEnd, id))
}

// rowOutcome reports whether the follower still has to handle row n of transaction id (due). A row in Failed is due
// too, and failure is then its message. An empty failure does not yet prove that the row was published, because the
// caller must still check Unlisted. The caller also applies PartlyDone and Emptied.
func (s *binlogSegment) rowOutcome(id gtid.GTID, n int) (failure string, due bool) {
	if !s.coversRow(id, n) || s.Marked.Contains(id) {
		return "", false
	}

	if len(s.Failed.value) > 0 {
		failure = s.Failed.value[id.String()+"#"+strconv.Itoa(n)]
	}
	// A listed failure is certain, even in an excluded transaction. Any other row there has an unknown outcome, and is
	// left alone.
	return failure, failure != "" || !s.Excluded.Contains(id)
}

// advanceMarked sets Marked and the column layouts at that position, which may be nil if they are unknown. It drops the
// failures and exclusions of the transactions that are now marked. The caller must not modify marked afterwards.
func (s *binlogSegment) advanceMarked(marked *gtid.Set, columns json.RawMessage) {
	s.Marked, s.Columns, s.Excluded = marked, columns, gtid.Minus(s.Excluded, marked)
	s.Unlisted = s.Unlisted.without(marked)

	// With a delayed delete, many failures stay in the list over many calls. Searching the list and compressing it again
	// each time would delay the pump, which needs the same lock. So stop here if no failure can be dropped.
	if s.failedTransactions != nil && gtid.Intersect(s.failedTransactions, marked).IsEmpty() {
		return
	}

	// Drop the marked failures, and rebuild failedTransactions from the rest.
	s.failedTransactions = &gtid.Set{}
	var kept []gtid.GTID
	s.dropFailures(func(id gtid.GTID, _ int) bool {
		if !marked.Contains(id) {
			kept = append(kept, id)
		}
		return marked.Contains(id)
	})

	// Adding to a GTID set is fastest in ascending order.
	slices.SortFunc(kept, func(a, b gtid.GTID) int { return cmp.Compare(a.Number, b.Number) })
	for _, id := range kept {
		s.failedTransactions.Add(id)
	}
}

// recordPartlyDone records that the follower has finished the transactions in done, except for the rows of the tables
// in except, which become WaitingTables. If except is empty, it clears both fields. It sorts except in place, keeps
// done and except without copying them, and reports whether the segment has changed.
func (s *binlogSegment) recordPartlyDone(done *gtid.Set, except []catalog.TableName) bool {
	// A restarted follower is reading the transactions again. Keep the old record until that follower has caught up.
	if s.PartlyDone != nil && !done.ContainsSet(s.PartlyDone) {
		return false
	}

	if len(except) == 0 {
		done = nil
	}
	slices.SortFunc(except, catalog.TableName.Compare)
	changed := !slices.Equal(except, s.WaitingTables) || done != nil && !done.Equal(s.PartlyDone)
	s.PartlyDone, s.WaitingTables = done, except
	return changed
}

// dropFailures removes the failed rows for which drop returns true. drop receives a row's transaction and number.
func (s *binlogSegment) dropFailures(drop func(id gtid.GTID, n int) bool) {
	maps.DeleteFunc(s.Failed.value, func(position, _ string) bool {
		id, n, _ := poison.ParsePosition(position)
		return drop(id, n)
	})
	s.Failed.encoded = nil
	if len(s.Failed.value) == 0 {
		s.Failed.value = nil
	}
}

// begunRows returns how many rows of transaction id were published according to begun, or 0 if begun does not list it.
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
