package afterpublish

import (
	"cmp"
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/outbox"
)

const (
	// snapshotPrefix begins the position of a snapshot row.
	snapshotPrefix = "snapshot:"
	// maxSelectedBytes is the compressed size, roughly, from which a snapshot waits for its rows to be marked.
	maxSelectedBytes = 128 << 10
	snapshotPatience = 30 * time.Second
)

// selection holds the rows of a snapshot until they are marked. Unlike binlog rows they cannot be found again: a second
// SELECT may return rows that the first one did not.
type selection struct {
	id     identifier
	empty  *batch // describes the table of the previous row
	wanted bool   // that table has an action
	swept  bool   // the sweeper deletes its delivered rows

	staged   *selectedRow   // the row that is being routed, or nil
	inFlight []*selectedRow // in order
	sealed   []*batch       // in the checkpoint that is being saved
	ready    []*batch       // in the stored checkpoint

	stalled     time.Time // since when the snapshot waits for a marker that fails; zero if it does not
	overflowing bool      // further rows are not remembered
}

type selectedRow struct {
	*row

	empty    *batch // describes the row's table
	size     int
	seq      uint64
	position string
	swept    bool // it is stored only if it fails
}

// leftToSweeper reports whether an acknowledged row needs no place in a checkpoint.
func (r *selectedRow) leftToSweeper() bool { return r.swept && r.Failure == "" }

// Select reports a snapshot row before it is routed. It counts only if Enqueued or Fail follows.
func (m *Marker) Select(seq uint64, position []byte, r *binlog.Row) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.selected
	if s.empty == nil || s.empty.source != r.Table {
		policy, _ := m.o.Rules.PolicyOf(nameOf(r.Table), r.Table.FoldCase)
		s.empty = newBatch(r.Table, nil)
		m.o.compareRecordOnly(s.empty)
		s.id.columns = s.empty.Columns
		s.wanted, s.swept = policy.Action != outbox.None, policy.Swept
	}
	s.staged = nil
	if s.wanted && s.overflowing {
		m.abandon(reasonOverflow, "position", string(position))
	} else if s.wanted {
		s.staged = &selectedRow{s.id.identify(r, s.empty.Key), s.empty, r.Size, seq, string(position) + "#0", s.swept}
	}
}

// Enqueued reports that the sink has taken the row of the last Select.
func (m *Marker) Enqueued() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.selected.keepStaged()
}

// ForgetDelivered makes room by dropping the rows that the next checkpoint would leave out. acked is as in State.
func (m *Marker) ForgetDelivered(acked func(seq uint64) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.selected.inFlight = slices.DeleteFunc(m.selected.inFlight, func(r *selectedRow) bool {
		return r.leftToSweeper() && acked(r.seq)
	})
}

// SnapshotFull reports whether the snapshot must wait until a checkpoint is saved and its rows are marked. After
// snapshotPatience of waiting for a marker that fails, the snapshot goes on and its further rows stay unmarked.
func (m *Marker) SnapshotFull() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.selected
	full := s.storedSize() >= maxSelectedBytes
	if !full || m.selecting.err(1) == nil {
		s.stalled = time.Time{}
	} else if s.stalled.IsZero() {
		s.stalled = time.Now()
	}
	s.overflowing = !s.stalled.IsZero() && time.Since(s.stalled) >= snapshotPatience
	return full && !s.overflowing
}

func (s *selection) storedSize() (size int) {
	for _, r := range s.inFlight {
		size += r.storedSize()
	}
	for _, b := range slices.Concat(s.sealed, s.ready) {
		for _, r := range b.Rows {
			size += r.storedSize()
		}
	}
	return size
}

func (r *row) storedSize() int {
	size := 4 * len(r.Sums)
	for _, part := range r.Key {
		size += len(part) / 2
	}
	return size
}

func (s *selection) keepStaged() {
	if s.staged != nil {
		s.inFlight, s.staged = append(s.inFlight, s.staged), nil
	}
}

func (s *selection) fail(position, message string) {
	if s.staged != nil && s.staged.position == position {
		s.keepStaged()
	}
	for _, r := range s.inFlight {
		if r.position == position {
			r.Failure = message
		}
	}
}

// seal makes batches of the acknowledged rows, and returns all batches that a checkpoint must hold. It forgets the
// delivered rows that the sweeper deletes. Until now they have counted as stored, because Kafka could reject them all.
func (s *selection) seal(acked func(seq uint64) bool) []*batch {
	var b *batch
	n := 0
	for ; n < len(s.inFlight) && acked(s.inFlight[n].seq); n++ {
		r := s.inFlight[n]
		if r.leftToSweeper() {
			continue
		}
		if b == nil || b.source != r.empty.source || b.full() {
			b = new(*r.empty)
			s.sealed = append(s.sealed, b)
		}
		b.Rows, b.bytes = append(b.Rows, r.row), b.bytes+r.size
	}
	s.inFlight = slices.Delete(s.inFlight, 0, n)
	return slices.Concat(s.ready, s.sealed)
}

func (s *selection) release() { s.ready, s.sealed = append(s.ready, s.sealed...), nil }

// markSelected writes the batches of stored checkpoints until an error occurs. The error of a table ends it only after
// the batches of the other tables.
func (m *Marker) markSelected(ctx context.Context) error {
	w := m.selecting.writer(cleanup.Acknowledged)
	defer w.close()
	for {
		m.mu.Lock()
		ready := slices.Clone(m.selected.ready)
		if len(ready)+len(m.selected.inFlight) == 0 {
			w.close()
		}
		m.mu.Unlock()
		var firstErr error
		failed := map[binlog.TableName]bool{}
		for _, b := range ready {
			if failed[b.Table] {
				continue
			}
			if _, err := m.write(ctx, w, b); w.isTableError(ctx, err) {
				firstErr, failed[b.Table] = cmp.Or(firstErr, err), true
				continue
			} else if err != nil {
				return err
			}
			if firstErr == nil {
				m.selecting.succeeded()
			}
			m.mu.Lock()
			m.selected.ready = slices.DeleteFunc(m.selected.ready, func(other *batch) bool { return other == b })
			m.dirty = m.dirty || len(m.selected.ready) == 0
			m.mu.Unlock()
		}
		if firstErr != nil {
			return firstErr
		}
		if err := async.Wait(ctx, m.wakeSelected); err != nil {
			return err
		}
	}
}
