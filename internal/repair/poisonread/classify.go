package poisonread

import (
	"context"
	"slices"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// This file finds out whether poison rows have been corrected. A permit.Row starts as an INSERT from the binlog.
// The Reader (reader.go) looks the row up in its table by primary key, and the row's state is then set from the table's
// version. replay calls ClassifyByRouting, and the count for fix (count.go) calls classifyInBatches with stricter
// checks.

// ClassifyByRouting sets the state of each row that is still in its table: Corrected if the rules produce a record from
// the table's version, and otherwise StillPoison. It also stores the checksum with which ReadVersions later detects a
// change. A row that is not in its table is left unchanged.
//
// The caller must still check that the record fits its schema and its topic, and that the table's row is not a newer
// row that has reused the primary key.
func (r Reader) ClassifyByRouting(ctx context.Context, all permit.Rows) error {
	var rec router.Record
	return r.classifyInBatches(ctx, all, func(_ context.Context, row *permit.Row, version *outboxread.Row) error {
		row.State = permit.StillPoison
		if outcome, _ := r.Rules.Route(version, row.CommitMicros, &rec); outcome == router.Routed {
			row.State = permit.Corrected
		}
		return nil
	})
}

// classifyInBatches reads the table's version of each row, stores its checksum and size in the row, and calls classify
// to set the row's state. A row that is not in its table is left unchanged.
func (r Reader) classifyInBatches(
	ctx context.Context, all permit.Rows, classify func(context.Context, *permit.Row, *outboxread.Row) error,
) error {
	for rows := range slices.Chunk(all, permit.BatchRows) {
		err := r.forEachTableVersion(ctx, rows, func(i int, version *outboxread.Row) error {
			rows[i].Sum, rows[i].Size = checksumOf(version.Cells), version.Size
			return classify(ctx, &rows[i], version)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
