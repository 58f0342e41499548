package afterpublish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/outbox"
)

// This file starts and stops followers, and records their progress in their segment. Only one follower runs at a time,
// and each starts at the Marked position of its segment.

// reconnectGracePeriod is how long the binlog reader may try to reconnect before the follower reports a failure.
const reconnectGracePeriod = 3 * time.Second

// recordFollowerProgress advances the Marked position of the follower's segment, so that the next checkpoint stores it.
// Marked never moves beyond position, which is the relay's own position. mu must be held.
func (m *Marker) recordFollowerProgress(position *gtid.Set) {
	c := m.cursor
	if c == nil {
		return
	}

	// For a closed segment, the limit is the segment's own end.
	if c.segment != m.progress.openSegment() {
		position = c.segment.Published
	}

	// Marked must stay before every postponed row.
	done, waiting := m.doneForAllTables()
	marked := partCoveredBy(position, done)
	if !c.segment.Marked.ContainsSet(marked) {
		marked.AddSet(c.segment.Marked)
		// A follower that starts at Marked needs the tables' columns at that position. Without them, Marked stays.
		columns, err := c.reader.Columns(marked)
		if err != nil {
			return
		}

		c.segment.advanceMarked(marked, columns)
		// Emptied remembers each TRUNCATE or DROP until all transactions before it are marked.
		m.progress.Emptied.dropFinished(m.progress.Segments[0].Marked)
		m.dirty = true
	}

	// While tables are failing, also record how far the follower has come for the other tables. If waiting is empty,
	// recordPartlyDone clears PartlyDone. It changes nothing until this follower has caught up with the old PartlyDone.
	if (c.segment.PartlyDone != nil || waiting != nil) &&
		c.segment.recordPartlyDone(partCoveredBy(position, c.done), waiting) {
		m.dirty = true
	}
}

// restartFollower records the follower's progress and stops it, so that a new follower starts at Marked. This discards
// whatever was read ahead of the checkpoint, which the server may have lost in a failover. The new follower also reads
// the postponed rows of failing tables again, so those rows are dropped from memory. mu must be held.
func (m *Marker) restartFollower() {
	if m.cursor != nil {
		m.recordFollowerProgress(m.progress.openSegment().Published)
		m.cursor.cancel()
		m.cursor, m.binlogFile = nil, ""
	}

	for _, t := range m.failingTables {
		t.dropRows()
	}
	async.Notify(m.wakeFollower)
}

// runFollower runs one follower on the oldest segment that has work. A segment that only waits for tables which are
// still failing has none. runFollower returns nil if it should be called again at once. If the server has purged binlog
// files that the follower needs, their rows are abandoned (they stay unmarked), and the follower continues after them.
func (m *Marker) runFollower(ctx context.Context) error {
	const haltAtGap, skipGap = false, true
	err := m.followNextSegment(ctx, haltAtGap)
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok && halt.Reason == binlog.ReasonPurged {
		m.mu.Lock()
		// Do not log the reader's error. Its text says that rows were never published, which is not true here.
		m.reportAbandoned(reasonPurged,
			"detail", "the binlog of published rows was purged before they were marked or deleted")
		m.mu.Unlock()
		return m.followNextSegment(ctx, skipGap)
	}
	return err
}

// followNextSegment runs a follower until it finishes a closed segment, fails or is restarted. It then updates the list
// of segments. skipGap lets the reader skip transactions that the server has purged.
func (m *Marker) followNextSegment(ctx context.Context, skipGap bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	f, err := m.newFollower(skipGap, cancel)
	if err != nil {
		return err
	}
	if f == nil {
		return async.Wait(ctx, m.wakeFollower)
	}
	defer f.reader.Close()
	defer f.writer.close()

	// The reader reconnects without limit and returns no error meanwhile. Stop it after a grace period, so that the status
	// shows the failure. contextWhile polls the function, and cancels the context once it returns false.
	var unreachable error
	connected, stop := contextWhile(ctx, func() bool {
		if s := f.reader.Status(); !s.Connected && s.LastError != nil && time.Since(s.FailingSince) > reconnectGracePeriod {
			unreachable = fmt.Errorf("reading the binlog: %w", s.LastError)
		}
		return unreachable == nil
	})

	err = f.run(connected)
	stop()

	m.mu.Lock()
	defer m.mu.Unlock()
	// restartFollower has stopped this follower, and has already recorded its progress.
	if m.cursor == nil {
		return nil
	}

	// The follower has ended by itself. restartFollower records its progress and clears m.cursor, which doneForAllTables
	// needs. So first get the tables for which this follower has postponed rows (waiting).
	_, waiting := m.doneForAllTables()
	m.restartFollower()

	// If err says that the server refused a binlog file from before its switch to GTIDs, skipAnonymousFile advances Marked
	// past that file.
	if f.segment.skipAnonymousFile(err, m.progress.openSegment().Published) {
		m.reportAbandoned(reasonPurged, "detail", "the server no longer sends the binlog from before gtid_mode=ON")
		m.dirty = true
		return nil
	}

	// Without an error, the follower has reached the end of a closed segment. Remove the segment, unless failing tables
	// still have rows in it.
	if err == nil && waiting != nil {
		f.segment.PartlyDone, f.segment.WaitingTables = f.segment.Published, waiting
		m.dirty = true
	} else if err == nil {
		m.progress.Segments = slices.DeleteFunc(m.progress.Segments, func(s *binlogSegment) bool { return s == f.segment })
		m.dirty = true
	}
	return cmp.Or(unreachable, err)
}

// newFollower creates a follower for the next segment with work, and sets m.cursor. It returns nil until the relay's
// own reader has connected, because that reader first checks that the server has the transactions of the checkpoint.
func (m *Marker) newFollower(skipGap bool, cancel func()) (*follower, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.login == nil {
		return nil, nil
	}

	// The new follower starts at Marked, so it reads the postponed rows of failing tables again. Until it postpones them
	// too, such a table does not keep Marked back.
	for _, t := range m.failingTables {
		t.doneBefore = nil
		t.dropRows()
	}

	s := m.nextSegment()
	// The segment's rules may differ from today's rules.
	rules, err := outbox.SelectingRouter(s.Selectors)
	if err != nil {
		return nil, err
	}

	o := binlog.Options{
		Login: *m.login, Addresses: []string{m.login.Address}, Start: s.Marked, Columns: s.Columns, Servers: m.servers,
		CatchUps: m.o.CatchUps, RenamedTo: m.o.currentName,
		// The relay's own reader has already applied the configured policy to each of these cases, so the follower must not
		// halt at them again.
		IgnoreStatementWrites: true, SkipUnknownXA: true, ContinueDiverged: true, SkipGap: skipGap,
	}
	for _, t := range rules.Tables() {
		o.Tables = append(o.Tables, catalog.TableName(t))
	}
	reader, err := m.o.OpenReader(o)
	if err != nil {
		return nil, err
	}

	m.cursor = &followerCursor{segment: s, reader: reader, done: s.Marked, cancel: cancel}
	w := m.followerTask.newWriter(cleanup.Stored)
	w.primary = w.primary.ForRowsOf(*m.login)
	return &follower{
		followerCursor: m.cursor, m: m, segmentIsClosed: s != m.progress.openSegment(), writer: w, router: rules,
		tables: map[*event.Table]*followedTable{}, read: s.Marked.Clone(),
		partlyDone: s.PartlyDone, unfinishedTables: s.WaitingTables,
	}, nil
}
