package poisonread

import (
	"context"
	"slices"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// ClassifyByRouting prepares rows for Versions, and leaves those alone that no table has. A row counts as corrected once the rules
// route it. The caller must still ask its schema and its topic, and rule out that its key was used again.
func (r Reader) ClassifyByRouting(ctx context.Context, all poisonrows.Rows) error {
	var rec router.Record
	return r.classifyInBatches(ctx, all, func(_ context.Context, row *poisonrows.Row, version *outboxread.Row) error {
		row.State = poisonrows.StillPoison
		if outcome, _ := r.Rules.Route(version, row.CommitMicros, &rec); outcome == router.Routed {
			row.State = poisonrows.Corrected
		}
		return nil
	})
}

// classifyInBatches reads the table's version of each row, stores its checksum and size in the row, and calls classify
// to set the row's state. A row that its table does not have is left unchanged.
func (r Reader) classifyInBatches(
	ctx context.Context, all poisonrows.Rows, classify func(context.Context, *poisonrows.Row, *outboxread.Row) error,
) error {
	for rows := range slices.Chunk(all, poisonrows.BatchRows) {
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
