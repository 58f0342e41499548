package fix

import (
	"context"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/status"
)

// One faulty deploy can cause a stall and a halt at the same time. This file has the helpers with which the resolvers
// for poison rows and for stalls allow for each other.
//
// The halt is normally resolved first, because a halted relay may not reach all rows of the stalled topic. The work on
// the halt must therefore not wait for the held rows. A permit still keeps the order of the rows, because the relay
// itself publishes them. With exactly-once delivery, the stall has to be resolved first (see haltAwaitsStall).
//
// In binlog mode, resolving the halt first can postpone the cleanup of the corrected rows. The stall keeps the
// checkpoint before those rows, so the relay may have to read them again (skipRereadsPermitRows). fix then marks them
// only after it has resolved the stall too (rowsWithDeferredCleanup, markDeferred).

// nonBlockingHeldRows returns the number of held rows that the work on a halt must not wait for, because they stay in
// flight until an operator resolves their stall. A result above 0 therefore also means that a stall will outlast the
// halt.
func (pr *problemRun) nonBlockingHeldRows() int {
	if pr.haltAwaitsStall() {
		return 0
	}
	return pr.skippableHeldRows()
}

// skippableHeldRows returns the number of rows that are held for stalled topics which the relay offers to skip.
func (pr *problemRun) skippableHeldRows() (rows int) {
	if pr.status.Stall == nil {
		return 0
	}

	for _, t := range pr.status.Stall.Topics {
		if t.SkipCommand != "" { // a topic without this command may recover by itself
			rows += t.Rows
		}
	}
	return rows
}

// haltAwaitsStall reports whether a stall has to be resolved before a halt. With exactly-once delivery, the relay
// leaves a halt only after it has committed its Kafka transaction, and that commit needs the stalled topic.
func (pr *problemRun) haltAwaitsStall() bool {
	return pr.Config.Kafka.Delivery == config.DeliveryExactlyOnce
}

// isAfterHalt reports whether a row was committed after the transaction at which the relay is halted. GTIDs of
// different servers cannot be ordered, so it returns false for those.
func (pr *problemRun) isAfterHalt(r permit.Row) bool {
	if pr.status.Halt == nil {
		return false
	}
	halt, _ := gtid.Parse(pr.status.Halt.GTID)
	row, _ := gtid.Parse(r.GTID)
	return row.UUID == halt.UUID && row.Number > halt.Number
}

// hasRecordsInFlight reports whether the relay has records in flight other than nonBlockingHeldRows.
func (pr *problemRun) hasRecordsInFlight() bool {
	return pr.status.Sink.InFlightRecords > pr.nonBlockingHeldRows()
}

// otherTopicsAreBusy reports whether, during a stall, the relay is still catching up on the topics that are not
// stalled. Stall.OthersFlow is false if the relay is not publishing those topics at all.
func (pr *problemRun) otherTopicsAreBusy() bool {
	othersFlow := pr.status.Stall != nil && pr.status.Stall.OthersFlow
	return othersFlow && (!pr.status.CaughtUp || pr.hasRecordsInFlight())
}

// stallDuplicatesWarning returns the text to append to the plan for a halt during a stall, or "" if there is no such
// stall. Resolving the halt starts a new session, which duplicates some rows. The checkpoint of a stall cannot record
// how much of the halted transaction is published, or that a corrected row has gone to another topic.
func (pr *problemRun) stallDuplicatesWarning() string {
	if pr.nonBlockingHeldRows() == 0 || pr.Config.Source.Polls() {
		return ""
	}
	return "; some rows written since the stall began will be duplicated"
}

// skipRereadsPermitRows reports whether a later skip of the stalled topic would make the relay read the rows of its
// permit again. Those rows must then not be marked or deleted yet, because the relay would halt at a row that has
// changed since the permit was made.
//
// A stall keeps the checkpoint's position from advancing. Checkpoint.Stalled normally says which rows beyond that
// position are published, so that a new session can omit them. The field is nil after a permit has sent a row to
// a different topic than its INSERT chose (see NoteRerouted in relay/hold). If the checkpoint cannot be read,
// the function assumes that the field is nil.
func (pr *problemRun) skipRereadsPermitRows(ctx context.Context) bool {
	// Either no stall will outlast the halt, or the relay is in poll mode, which has no permits.
	if pr.nonBlockingHeldRows() == 0 || pr.Config.Source.Polls() {
		return false
	}
	c, err := pr.Source.Checkpoint(ctx)
	return err != nil || c.Stalled == nil
}

// rowsWithDeferredCleanup returns the corrected rows that an earlier run of fix has published with a permit, but has
// not marked or deleted because skipRereadsPermitRows was true.
func (pr *problemRun) rowsWithDeferredCleanup(ctx context.Context) permit.Rows {
	if !pr.skipRereadsPermitRows(ctx) {
		return nil
	}

	count, err := pr.Source.CountPoisonRows(ctx)
	// ResumesPermit is set if an earlier permit covered transactions after the checkpoint. Without it, the corrected rows
	// have not been published yet. An error can be ignored, because the relay will later report the rows as pending.
	if err != nil || !count.ResumesPermit {
		return nil
	}
	return count.Rows.In(permit.Corrected)
}

// markDeferred waits until the relay has read the rows from rowsWithDeferredCleanup again, and then marks them. rows
// must not be empty.
func (pr *problemRun) markDeferred(ctx context.Context, rows permit.Rows) error {
	// Given only a GTID, awaitRow waits until the checkpoint includes that transaction.
	if err := pr.awaitRow(ctx, &status.Halt{GTID: rows[len(rows)-1].GTID}); err != nil {
		return err
	}
	_, err := pr.compareCorrectedRows(ctx, rows, compareAndMark)
	return err
}
