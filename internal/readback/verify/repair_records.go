package verify

import (
	"context"
	"time"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Report.Repair publishes the rows that a comparison found missing or different, and then marks them. When fix resolves
// dead letters, it must publish the records itself, in the order of the dead letters. This file offers the two steps
// separately for that purpose: EachRepairRecord builds the records, and MarkRepaired marks the rows afterwards.

// EachRepairRecord calls visit with each record that Repair would publish, and with the table and id of its row. The
// records have the replay header, and the caller may keep them.
func (r *Report) EachRepairRecord(ctx context.Context, visit func(table, id string, rec *router.Record)) error {
	now := time.Now()
	return r.eachRepairable(ctx, func(table string, row *outboxread.Row, d *expectedSet) error {
		// Build the record to send, under the rules of the expected record. routed is false if the row yields no record.
		routed, err := d.rules.Record(ctx, row, &d.rec)
		if routed {
			visit(table, string(d.id), republish.Marked(&d.rec, now))
		}
		return err
	})
}

// MarkRepaired marks rows of EachRepairRecord as published. It marks those for which acked reports that Kafka has
// acknowledged the record, unless the row has changed since the comparison. It returns the number of marked rows, even
// if it also returns an error.
func (r *Report) MarkRepaired(ctx context.Context, acked func(table, id string) bool) (int64, error) {
	run := r.run
	if run.Marking == nil {
		return 0, nil
	}

	rows := afterpublish.NewMarkQueue(run.Marking, run.Rows.FoldCase)
	defer rows.Close()

	err := r.eachRepairable(ctx, func(table string, row *outboxread.Row, d *expectedSet) error {
		if run.needsMark(row) && acked(table, string(d.id)) {
			rows.Add(ctx, run.Rows.TableOf(row), &row.Row)
		}
		return nil
	})
	if err == nil {
		err = rows.Flush(ctx)
	}

	return rows.Written(), err
}

// eachRepairable reads the repairable rows again, because the report has only their hashes. It visits the rows that
// have not changed since the comparison, oldest first. d holds the expected record of the visited row.
func (r *Report) eachRepairable(
	ctx context.Context, visit func(table string, row *outboxread.Row, d *expectedSet) error,
) error {
	wanted := &rowsToRepair{kinds: map[entryKind]bool{}}
	err := r.findings.each(ctx, func(e *entry) error {
		if e.isRepairable() {
			wanted.add(e)
		}
		return nil
	}, nil)
	if err != nil || len(wanted.list) == 0 {
		return err
	}
	wanted.sort()

	var d expectedSet
	run, how := r.run, outboxread.Scan{InOrder: true}
	return run.eachRowInRepairOrder(ctx, run.source.repairReaders, how, wanted, &d, func(row *outboxread.Row) error {
		return visit(router.TableName(run.Rows.TableOf(row)).String(), row, &d)
	})
}
