package audit

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// When the audit finds rows missing from Kafka, it reports a possible loss that lists their ids, so that a repair can
// read exactly those rows. A pass can find millions of missing rows, so this file collects the ids in batches, and
// merges each batch into a loss.Rows. That type stores ids as ranges, and widens the ranges if it would grow too large.
// passResult.addMissing uses one collector for each table.

// idBatchSize is how many ids are collected before they are merged into the result.
const idBatchSize = 10_000

// missingIDCollector collects the ids of one table's missing rows in bounded memory.
type missingIDCollector struct {
	extraKeyColumns []string  // the columns besides "id" whose values are part of a finding's ID
	compacted       loss.Rows // the merged earlier batches; zero until the first batch is merged
	batch           loss.Rows // the table and key columns of the current batch
	batchIDs        []string  // the ids of the current batch
}

func newMissingIDCollector(table string, extraColumns []string) *missingIDCollector {
	return &missingIDCollector{extraKeyColumns: extraColumns, batch: loss.Rows{Table: table}}
}

// add adds the id of a missing row. All ids of a batch consist of the same key columns, so a row with other key columns
// starts a new batch.
func (c *missingIDCollector) add(f verify.Finding) {
	keyColumns, values := splitCompositeID(f.ID, c.extraKeyColumns)
	if len(c.batchIDs) == idBatchSize || !slices.Equal(keyColumns, c.batch.Key) {
		c.compactBatch()
	}

	c.batch.Key = keyColumns
	c.batch.Undated = c.batch.Undated || f.Written.Unix() <= 0 // the row has no known time
	c.batchIDs = append(c.batchIDs, loss.ID(values...))
}

// compactBatch merges the current batch into c.compacted.
func (c *missingIDCollector) compactBatch() {
	if len(c.batchIDs) == 0 {
		return
	}

	c.batch.IDs = loss.NewIDs(c.batchIDs...)
	c.batchIDs = c.batchIDs[:0]
	// With returns no ids at all if either side has none, so the first batch is merged with itself. That still applies the
	// size limit.
	if c.compacted.Table == "" {
		c.compacted = c.batch
	}
	c.compacted = c.compacted.With(c.batch)
}

// result returns all the rows that were added.
func (c *missingIDCollector) result() loss.Rows {
	c.compactBatch()
	return c.compacted
}
