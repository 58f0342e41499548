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

// rowsSetAside counts the rows that wait for an operator to end a stall, without holding up other topics.
func (in *incident) rowsSetAside() int {
	if in.haltAwaitsStall() {
		return 0
	}
	return in.deniedRows()
}

func (in *incident) deniedRows() (rows int) {
	if in.status.Stall == nil {
		return 0
	}

	for _, t := range in.status.Stall.Topics {
		if t.SkipCommand != "" { // the others may recover by themselves
			rows += t.Rows
		}
	}
	return rows
}

// haltAwaitsStall reports whether the stall has to end first after all. Under exactly-once, the relay leaves a halt
// only after a commit, which needs the stalled topic.
func (in *incident) haltAwaitsStall() bool {
	return in.Config.Kafka.Delivery == config.DeliveryExactlyOnce
}

func (in *incident) isAfterHalt(r poisonrows.Row) bool {
	if in.status.Halt == nil {
		return false
	}
	halt, _ := gtid.Parse(in.status.Halt.GTID)
	row, _ := gtid.Parse(r.GTID)
	return row.UUID == halt.UUID && row.Number > halt.Number
}

// sending reports whether the relay has records on their way, apart from those that are set aside.
func (in *incident) sending() bool { return in.status.Sink.InFlightRecords > in.rowsSetAside() }

// busyBesideStall reports whether the relay is working off the backlog of the topics that are not stalled.
func (in *incident) busyBesideStall() bool {
	othersFlow := in.status.Stall != nil && in.status.Stall.OthersFlow
	return othersFlow && (!in.status.CaughtUp || in.sending())
}

// repeatsInStall continues the plan for a halt. The checkpoint of a stall cannot say how much of the halted transaction
// is published, or that a corrected row has gone to another topic.
func (in *incident) repeatsInStall() string {
	if in.rowsSetAside() == 0 || in.Config.Source.Polls() {
		return ""
	}
	return "; some rows written since the stall began will be duplicated"
}

// rereadsAll reports whether skipping a stalled topic would make the relay read the rows of its permit again. It would
// halt at one that is marked or deleted by then. See hold.Ledger.Rerouted.
func (in *incident) rereadsAll(ctx context.Context) bool {
	if in.rowsSetAside() == 0 || in.Config.Source.Polls() {
		return false
	}
	c, err := in.Source.Checkpoint(ctx)
	return err != nil || c.Stalled == nil
}

// deferredCorrections returns the rows that the fix of a halt has not marked or deleted, because of rereadsAll.
func (in *incident) deferredCorrections(ctx context.Context) poisonrows.Rows {
	if !in.rereadsAll(ctx) {
		return nil
	}
	count, err := in.Source.CountBadRows(ctx)
	if err != nil || !count.ResumesPermit { // after an error, they are listed as pending later
		return nil
	}
	return count.Rows.In(poisonrows.Corrected)
}

// markDeferred marks those rows once the relay has read them again.
func (in *incident) markDeferred(ctx context.Context, rows poisonrows.Rows) error {
	if err := in.awaitRow(ctx, &relay.HaltStatus{GTID: rows[len(rows)-1].GTID}); err != nil {
		return err
	}
	_, err := in.compareCounted(ctx, rows, true)
	return err
}
