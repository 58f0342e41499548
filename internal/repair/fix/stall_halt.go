package fix

import (
	"context"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/poisonrows"
	"outbox-relay/relay"
)

// One bad deploy can cause a stall and a halt. A halted relay may not reach all stalled rows, so the halt ends first.
// It must not wait for those rows. A permit keeps the order all the same, because the relay publishes its rows.

// nonBlockingHeldRows counts the rows that wait for an operator to end a stall, without holding up other topics.
func (pr *problemRun) nonBlockingHeldRows() int {
	if pr.haltAwaitsStall() {
		return 0
	}
	return pr.skippableHeldRows()
}

func (pr *problemRun) skippableHeldRows() (rows int) {
	if pr.status.Stall == nil {
		return 0
	}

	for _, t := range pr.status.Stall.Topics {
		if t.SkipCommand != "" { // the others may recover by themselves
			rows += t.Rows
		}
	}
	return rows
}

// haltAwaitsStall reports whether the stall has to end first after all. Under exactly-once, the relay leaves a halt
// only after a commit, which needs the stalled topic.
func (pr *problemRun) haltAwaitsStall() bool {
	return pr.Config.Kafka.Delivery == config.DeliveryExactlyOnce
}

func (pr *problemRun) isAfterHalt(r poisonrows.Row) bool {
	if pr.status.Halt == nil {
		return false
	}
	halt, _ := gtid.Parse(pr.status.Halt.GTID)
	row, _ := gtid.Parse(r.GTID)
	return row.UUID == halt.UUID && row.Number > halt.Number
}

// hasRecordsInFlight reports whether the relay has records on their way, apart from those that are set aside.
func (pr *problemRun) hasRecordsInFlight() bool {
	return pr.status.Sink.InFlightRecords > pr.nonBlockingHeldRows()
}

// otherTopicsAreBusy reports whether the relay is working off the backlog of the topics that are not stalled.
func (pr *problemRun) otherTopicsAreBusy() bool {
	othersFlow := pr.status.Stall != nil && pr.status.Stall.OthersFlow
	return othersFlow && (!pr.status.CaughtUp || pr.hasRecordsInFlight())
}

// stallDuplicatesWarning continues the plan for a halt. The checkpoint of a stall cannot say how much of the halted transaction
// is published, or that a corrected row has gone to another topic.
func (pr *problemRun) stallDuplicatesWarning() string {
	if pr.nonBlockingHeldRows() == 0 || pr.Config.Source.Polls() {
		return ""
	}
	return "; some rows written since the stall began will be duplicated"
}

// skipRereadsPermitRows reports whether skipping a stalled topic would make the relay read the rows of its permit again. It would
// halt at one that is marked or deleted by then. See hold.Ledger.Rerouted.
func (pr *problemRun) skipRereadsPermitRows(ctx context.Context) bool {
	if pr.nonBlockingHeldRows() == 0 || pr.Config.Source.Polls() {
		return false
	}
	c, err := pr.Source.Checkpoint(ctx)
	return err != nil || c.Stalled == nil
}

// rowsWithDeferredCleanup returns the rows that the fix of a halt has not marked or deleted, because of skipRereadsPermitRows.
func (pr *problemRun) rowsWithDeferredCleanup(ctx context.Context) poisonrows.Rows {
	if !pr.skipRereadsPermitRows(ctx) {
		return nil
	}
	count, err := pr.Source.CountPoisonRows(ctx)
	if err != nil || !count.ResumesPermit { // after an error, they are listed as pending later
		return nil
	}
	return count.Rows.In(poisonrows.Corrected)
}

// markDeferred marks those rows once the relay has read them again.
func (pr *problemRun) markDeferred(ctx context.Context, rows poisonrows.Rows) error {
	if err := pr.awaitRow(ctx, &relay.HaltStatus{GTID: rows[len(rows)-1].GTID}); err != nil {
		return err
	}
	_, err := pr.compareCorrectedRows(ctx, rows, true)
	return err
}
