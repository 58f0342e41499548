package afterpublish

import (
	"cmp"
	"context"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/outbox"
)

// This file marks or deletes the rows that a snapshot publishes. The marker finds other rows by reading the binlog
// again, but a snapshot cannot be repeated: a second SELECT may return rows that the first did not, and that were never
// published. So the marker remembers each row's key and checksums, and stores them in the checkpoint, in batches. The
// checksums let the marker leave a row alone if it has changed since it was published.
//
// To keep the checkpoint small, the snapshot waits whenever too many rows are remembered (SnapshotFull).

const (
	// snapshotPrefix is the prefix of a snapshot row's position, which distinguishes it from a position in the binlog.
	snapshotPrefix = "snapshot:"
	// maxSnapshotBytes is the estimated compressed size of the remembered rows at which a snapshot has to wait.
	maxSnapshotBytes = 128 << 10
	// maxSnapshotWait is how long a snapshot waits while marking is failing.
	maxSnapshotWait = 30 * time.Second
)

// snapshotRows remembers the rows of a snapshot until they are marked or deleted. Marker.mu guards it. A row goes
// through four stages, each of which is a field:
//  1. staged: the pump is routing the row (StageSnapshotRow). The rows of a table without an action are not staged.
//  2. inFlight: the sink has accepted the row (SnapshotRowEnqueued), or routing has failed (recordFailure).
//  3. beingSaved: the row is acknowledged, and Marker.State has put it into a batch of the checkpoint that is being
//     saved.
//  4. stored: that checkpoint is durable (Marker.Stored), so markSnapshotRows marks or deletes the rows. A new Marker
//     starts with the batches of the loaded checkpoint in this stage.
//
// A row that was skipped or dead-lettered also counts as acknowledged, but only after its Failure has been set. Such a
// row goes through the same stages, and is marked as failed.
type snapshotRows struct {
	id            rowIdentifier
	batchTemplate *batch // an empty batch that describes the table of the latest row
	hasAction     bool   // that table has an after_publish action
	isSwept       bool   // in that table, only the sweeper deletes published snapshot rows (Policy.Swept)

	staged     *snapshotRow   // the row that is being routed, or nil
	inFlight   []*snapshotRow // rows that are not in a checkpoint yet, in the order of the snapshot
	beingSaved []*batch       // batches in the checkpoint that is being saved
	stored     []*batch       // batches in the stored checkpoint, which may be written

	waitingSince time.Time // when the snapshot began to wait while marking is failing; otherwise zero
	overflowing  bool      // that wait has reached maxSnapshotWait, so further rows are not remembered
}

// snapshotRow is a row that is staged or in flight.
type snapshotRow struct {
	*row

	batchTemplate *batch // an empty batch that describes the row's table
	size          int    // the size of the original row, in bytes
	seq           uint64 // the sequence number under which Kafka's acknowledgement is tracked
	position      string // in the form that Marker.RecordFailure receives
	isSwept       bool   // the row is left to the sweeper unless it fails to publish
}

// isLeftToSweeper reports whether the row can be forgotten once Kafka has acknowledged it. If its table deletes rows
// only after the audit or a delay, that acknowledgement is not enough for a DELETE, so the sweeper deletes the row
// later.
func (r *snapshotRow) isLeftToSweeper() bool { return r.isSwept && r.Failure == "" }

// StageSnapshotRow must be called for each snapshot row before the row is routed. The marker keeps the row only if
// SnapshotRowEnqueued or RecordFailure follows. Otherwise the rules have ignored the row, which must not be marked, and
// the next call drops it.
func (m *Marker) StageSnapshotRow(seq uint64, position []byte, r *binlog.Row) {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := &m.snapshot
	// At the first row, and whenever the table or its columns change, describe the table again. The checksums are limited
	// to the columns that the rules read, so that a change to another column does not keep a row from being marked.
	if s.batchTemplate == nil || s.batchTemplate.source != r.Table {
		policy, _ := m.o.Rules.PolicyOf(tableNameOf(r.Table), r.Table.FoldCase)
		s.batchTemplate = newBatch(r.Table)
		m.o.limitToRecordColumns(s.batchTemplate)
		s.id.columns = s.batchTemplate.Columns
		s.hasAction, s.isSwept = policy.Action != outbox.None, policy.Swept
	}

	s.staged = nil
	// While the marker is overflowing, the row is not remembered, and reportAbandoned reports that it stays unmarked.
	// Otherwise identify copies the key and the checksums out of r. The position gets the suffix "#0", because
	// RecordFailure receives positions that end with a row number, which is 0 in a snapshot.
	if s.hasAction && s.overflowing {
		m.reportAbandoned(reasonOverflow, "position", string(position))
	} else if s.hasAction {
		s.staged = &snapshotRow{
			s.id.identify(r, s.batchTemplate.Key), s.batchTemplate, r.Size, seq, string(position) + "#0", s.isSwept}
	}
}

// SnapshotRowEnqueued must be called when the sink has accepted the row of the last StageSnapshotRow.
func (m *Marker) SnapshotRowEnqueued() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.snapshot.keepStaged()
}

// ForgetDelivered makes room without waiting for a checkpoint, by dropping the acknowledged rows that are left to the
// sweeper. acked reports whether Kafka has acknowledged the rows with a given sequence number.
func (m *Marker) ForgetDelivered(acked func(seq uint64) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.snapshot.inFlight = slices.DeleteFunc(m.snapshot.inFlight, func(r *snapshotRow) bool {
		return r.isLeftToSweeper() && acked(r.seq)
	})
}

// SnapshotFull reports whether the snapshot must wait until a checkpoint is saved and its rows are marked. The pump
// asks before each group of rows that it reads, so the limit can be exceeded by one such group.
//
// If marking keeps failing, SnapshotFull sets overflowing after maxSnapshotWait and returns false. The snapshot then
// continues, and its further rows stay unmarked. A later call clears overflowing once there is room or marking works.
func (m *Marker) SnapshotFull() bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := &m.snapshot
	full := s.storedSize() >= maxSnapshotBytes
	// The wait is timed only while the list is full and marking is failing. As long as marking works, it will make room,
	// so the wait needs no limit.
	if !full || m.snapshotTask.errAfter(1) == nil {
		s.waitingSince = time.Time{}
	} else if s.waitingSince.IsZero() {
		s.waitingSince = time.Now()
	}

	s.overflowing = !s.waitingSince.IsZero() && time.Since(s.waitingSince) >= maxSnapshotWait
	return full && !s.overflowing
}

// storedSize estimates how many bytes the remembered rows take in a checkpoint. It includes the rows in flight that are
// left to the sweeper, because Kafka could still reject them all, and failed rows have to be stored.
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

// storedSize estimates the row's size after compression: four bytes for each checksum, and half the text of its key.
func (r *row) storedSize() int {
	size := 4 * len(r.Checksums)
	for _, part := range r.Key {
		size += len(part) / 2
	}
	return size
}

// keepStaged moves the staged row, if there is one, to the rows in flight.
func (s *snapshotRows) keepStaged() {
	if s.staged != nil {
		s.inFlight, s.staged = append(s.inFlight, s.staged), nil
	}
}

// recordFailure sets the failure message of the row at position. That row is still staged if routing it failed, and is
// in flight if Kafka rejected it.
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

// batchesForCheckpoint returns all batches that the next checkpoint must contain. It first moves the rows in flight
// into new batches, up to the first row that is not acknowledged. Rows that are left to the sweeper are dropped
// instead.
//
// If a save fails, checkpointStored is not called. The batches then stay in beingSaved, and the next call returns them
// again.
func (s *snapshotRows) batchesForCheckpoint(acked func(seq uint64) bool) []*batch {
	var b *batch
	n := 0
	for ; n < len(s.inFlight) && acked(s.inFlight[n].seq); n++ {
		r := s.inFlight[n]
		if r.isLeftToSweeper() {
			continue
		}

		// A batch has a limited size, and its rows must all have the same table and columns (source). The template has no
		// rows, so its copies do not share any.
		if b == nil || b.source != r.batchTemplate.source || b.isFull() {
			b = new(*r.batchTemplate)
			s.beingSaved = append(s.beingSaved, b)
		}
		b.Rows, b.bytes = append(b.Rows, r.row), b.bytes+r.size
	}

	s.inFlight = slices.Delete(s.inFlight, 0, n)
	return slices.Concat(s.stored, s.beingSaved)
}

// checkpointStored makes the batches of the saved checkpoint available to markSnapshotRows.
func (s *snapshotRows) checkpointStored() {
	s.stored, s.beingSaved = append(s.stored, s.beingSaved...), nil
}

// markSnapshotRows writes the batches of each stored checkpoint, and returns only with an error. It runs concurrently
// with the pump and the saves. If one table fails, it still writes the batches of the other tables before it returns
// that table's error.
//
// A batch leaves the list only after it was written without an error, so the next attempt repeats a failed batch.
// Stored batches do not change, so they are written without holding mu.
func (m *Marker) markSnapshotRows(ctx context.Context) error {
	// The evidence for the gate is Kafka's acknowledgement. The writer can be used again after close.
	w := m.snapshotTask.newWriter(cleanup.Acknowledged)
	defer w.close()

	for {
		m.mu.Lock()
		ready := slices.Clone(m.snapshot.stored)
		if len(ready)+len(m.snapshot.inFlight) == 0 {
			w.close() // do not keep a connection open while no snapshot is running
		}
		m.mu.Unlock()

		var firstErr error
		failed := map[catalog.TableName]bool{}
		for _, b := range ready {
			if failed[b.Table] {
				continue
			}

			// writeBatch does not fail for rows that have changed, but reports them as abandoned. An error that concerns only
			// this table postpones the table's remaining batches. Any other error ends the attempt.
			if _, err := m.writeBatch(ctx, w, b); w.isTableError(ctx, err) {
				firstErr, failed[b.Table] = cmp.Or(firstErr, err), true
				continue
			} else if err != nil {
				return err
			}
			// After one table has failed, SnapshotFull must keep seeing that marking fails.
			if firstErr == nil {
				m.snapshotTask.recordSuccess()
			}

			m.mu.Lock()
			m.snapshot.stored = slices.DeleteFunc(m.snapshot.stored, func(other *batch) bool { return other == b })
			// After the last batch, ask for a checkpoint by setting dirty, so that the finished batches do not stay in the
			// stored one.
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
