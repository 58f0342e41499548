package audit

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// idBatchSize is how many ids are gathered before they are compacted.
const idBatchSize = 10_000

// missingIDCollector gathers the ids of a table's missing rows for the command that repairs them, in bounded memory.
type missingIDCollector struct {
	extraKeyColumns []string  // as in walkKey
	compacted       loss.Rows // without batch; zero before the first one
	batch           loss.Rows // without its ids
	batchIDs        []string
}

func newMissingIDCollector(table string, extraColumns []string) *missingIDCollector {
	return &missingIDCollector{extraKeyColumns: extraColumns, batch: loss.Rows{Table: table}}
}

func (c *missingIDCollector) add(f verify.Finding) {
	keyColumns, values := splitCompositeID(f.ID, c.extraKeyColumns)
	if len(c.batchIDs) == idBatchSize || !slices.Equal(keyColumns, c.batch.Key) {
		c.compactBatch()
	}
	c.batch.Key = keyColumns
	c.batch.Undated = c.batch.Undated || f.Written.Unix() <= 0
	c.batchIDs = append(c.batchIDs, loss.ID(values...))
}

func (c *missingIDCollector) compactBatch() {
	if len(c.batchIDs) == 0 {
		return
	}
	c.batch.IDs = loss.NewIDs(c.batchIDs...)
	c.batchIDs = c.batchIDs[:0]
	if c.compacted.Table == "" {
		c.compacted = c.batch
	}
	c.compacted = c.compacted.With(c.batch)
}

func (c *missingIDCollector) result() loss.Rows {
	c.compactBatch()
	return c.compacted
}
