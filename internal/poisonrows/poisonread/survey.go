package poisonread

import (
	"context"
	"slices"

	"outbox-relay/internal/poisonrows"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// Survey prepares rows for Versions, and leaves those alone that no table has. A row counts as corrected once the rules
// route it. The caller must still ask its schema and its topic, and rule out that its key was used again.
func (r Reader) Survey(ctx context.Context, all poisonrows.Rows) error {
	var rec router.Record
	for rows := range slices.Chunk(all, poisonrows.BatchRows) {
		err := r.eachVersion(ctx, rows, func(i int, version *outboxread.Row) error {
			row := &rows[i]
			row.State, row.Sum, row.Size = poisonrows.StillBad, sumOf(version.Cells), version.Size
			if outcome, _ := r.Rules.Route(version, row.CommitMicros, &rec); outcome == router.Routed {
				row.State = poisonrows.Corrected
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
