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
	// maxSnapshotBytes is the compressed size, roughly, from which a snapshot waits for its rows to be marked.
	maxSnapshotBytes = 128 << 10
	maxSnapshotWait  = 30 * time.Second
)

// snapshotRows holds the rows of a snapshot until they are marked. Unlike binlog rows they cannot be found again: a second
// SELECT may return rows that the first one did not.
type snapshotRows struct {
	id            rowIdentifier
	batchTemplate *batch // describes the table of the previous row
	hasAction     bool   // that table has an action
	isSwept       bool   // the sweeper deletes its delivered rows

	staged     *snapshotRow   // the row that is being routed, or nil
	inFlight   []*snapshotRow // in order
	beingSaved []*batch       // in the checkpoint that is being saved
	stored     []*batch       // in the stored checkpoint

	waitingSince time.Time // since when the snapshot waits for a marker that fails; zero if it does not
	overflowing  bool      // further rows are not remembered
}

type snapshotRow struct {
	*row

	batchTemplate *batch // describes the row's table
	size          int
	seq           uint64
	position      string
	isSwept       bool // it is stored only if it fails
}

// isLeftToSweeper reports whether an acknowledged row needs no place in a checkpoint.
func (r *snapshotRow) isLeftToSweeper() bool { return r.isSwept && r.Failure == "" }

// StageSnapshotRow reports a snapshot row before it is routed. It counts only if Enqueued or Fail follows.
func (m *Marker) StageSnapshotRow(seq uint64, position []byte, r *binlog.Row) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.snapshot
	if s.batchTemplate == nil || s.batchTemplate.source != r.Table {
		policy, _ := m.o.Rules.PolicyOf(tableNameOf(r.Table), r.Table.FoldCase)
		s.batchTemplate = newBatch(r.Table, nil)
		m.o.limitToRecordColumns(s.batchTemplate)
		s.id.columns = s.batchTemplate.Columns
		s.hasAction, s.isSwept = policy.Action != outbox.None, policy.Swept
	}
	s.staged = nil
	if s.hasAction && s.overflowing {
		m.reportAbandoned(reasonOverflow, "position", string(position))
	} else if s.hasAction {
		s.staged = &snapshotRow{s.id.identify(r, s.batchTemplate.Key), s.batchTemplate, r.Size, seq, string(position) + "#0", s.isSwept}
	}
}

// SnapshotRowEnqueued reports that the sink has taken the row of the last Select.
func (m *Marker) SnapshotRowEnqueued() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.snapshot.keepStaged()
}

// ForgetDelivered makes room by dropping the rows that the next checkpoint would leave out. acked is as in State.
func (m *Marker) ForgetDelivered(acked func(seq uint64) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.snapshot.inFlight = slices.DeleteFunc(m.snapshot.inFlight, func(r *snapshotRow) bool {
		return r.isLeftToSweeper() && acked(r.seq)
	})
}

// SnapshotFull reports whether the snapshot must wait until a checkpoint is saved and its rows are marked. After
// maxSnapshotWait of waiting for a marker that fails, the snapshot goes on and its further rows stay unmarked.
func (m *Marker) SnapshotFull() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.snapshot
	full := s.storedSize() >= maxSnapshotBytes
	if !full || m.snapshotTask.errAfter(1) == nil {
		s.waitingSince = time.Time{}
	} else if s.waitingSince.IsZero() {
		s.waitingSince = time.Now()
	}
	s.overflowing = !s.waitingSince.IsZero() && time.Since(s.waitingSince) >= maxSnapshotWait
	return full && !s.overflowing
}

func (s *snapshotRows) storedSize() (size int) {
	for _, r := range s.inFlight {
		size += r.storedSize()
	}
	for _, b := range slices.Concat(s.beingSaved, s.stored) {
		for _, r := range b.Rows {
			size += r.storedSize()
		}
	}
	return size
}

func (r *row) storedSize() int {
	size := 4 * len(r.Checksums)
	for _, part := range r.Key {
		size += len(part) / 2
	}
	return size
}

func (s *snapshotRows) keepStaged() {
	if s.staged != nil {
		s.inFlight, s.staged = append(s.inFlight, s.staged), nil
	}
}

func (s *snapshotRows) recordFailure(position, message string) {
	if s.staged != nil && s.staged.position == position {
		s.keepStaged()
	}
	for _, r := range s.inFlight {
		if r.position == position {
			r.Failure = message
		}
	}
}

// batchesForCheckpoint makes batches of the acknowledged rows, and returns all batches that a checkpoint must hold. It forgets the
// delivered rows that the sweeper deletes. Until now they have counted as stored, because Kafka could reject them all.
func (s *snapshotRows) batchesForCheckpoint(acked func(seq uint64) bool) []*batch {
	var b *batch
	n := 0
	for ; n < len(s.inFlight) && acked(s.inFlight[n].seq); n++ {
		r := s.inFlight[n]
		if r.isLeftToSweeper() {
			continue
		}
		if b == nil || b.source != r.batchTemplate.source || b.isFull() {
			b = new(*r.batchTemplate)
			s.beingSaved = append(s.beingSaved, b)
		}
		b.Rows, b.bytes = append(b.Rows, r.row), b.bytes+r.size
	}
	s.inFlight = slices.Delete(s.inFlight, 0, n)
	return slices.Concat(s.stored, s.beingSaved)
}

func (s *snapshotRows) checkpointStored() {
	s.stored, s.beingSaved = append(s.stored, s.beingSaved...), nil
}

// markSnapshotRows writes the batches of stored checkpoints until an error occurs. The error of a table ends it only after
// the batches of the other tables.
func (m *Marker) markSnapshotRows(ctx context.Context) error {
	w := m.snapshotTask.newWriter(cleanup.Acknowledged)
	defer w.close()
	for {
		m.mu.Lock()
		ready := slices.Clone(m.snapshot.stored)
		if len(ready)+len(m.snapshot.inFlight) == 0 {
			w.close()
		}
		m.mu.Unlock()
		var firstErr error
		failed := map[binlog.TableName]bool{}
		for _, b := range ready {
			if failed[b.Table] {
				continue
			}
			if _, err := m.writeBatch(ctx, w, b); w.isTableError(ctx, err) {
				firstErr, failed[b.Table] = cmp.Or(firstErr, err), true
				continue
			} else if err != nil {
				return err
			}
			if firstErr == nil {
				m.snapshotTask.recordSuccess()
			}
			m.mu.Lock()
			m.snapshot.stored = slices.DeleteFunc(m.snapshot.stored, func(other *batch) bool { return other == b })
			m.dirty = m.dirty || len(m.snapshot.stored) == 0
			m.mu.Unlock()
		}
		if firstErr != nil {
			return firstErr
		}
		if err := async.Wait(ctx, m.wakeSnapshot); err != nil {
			return err
		}
	}
}
