package audit

import (
	"slices"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
)

// namingBatch is how many ids are gathered before they are compacted.
const namingBatch = 10_000

// naming gathers the ids of a table's missing rows for the command that repairs them, in bounded memory.
type naming struct {
	others []string  // as in walkKey
	all    loss.Rows // without batch; zero before the first one
	batch  loss.Rows // without its ids
	ids    []string
}

func newNaming(table string, others []string) *naming {
	return &naming{others: others, batch: loss.Rows{Table: table}}
}

func (n *naming) add(f verify.Finding) {
	key, values := splitCompositeID(f.ID, n.others)
	if len(n.ids) == namingBatch || !slices.Equal(key, n.batch.Key) {
		n.flush()
	}
	n.batch.Key = key
	n.batch.Undated = n.batch.Undated || f.Written.Unix() <= 0
	n.ids = append(n.ids, loss.ID(values...))
}

func (n *naming) flush() {
	if len(n.ids) == 0 {
		return
	}
	n.batch.IDs = loss.NewIDs(n.ids...)
	n.ids = n.ids[:0]
	if n.all.Table == "" {
		n.all = n.batch
	}
	n.all = n.all.With(n.batch)
}

func (n *naming) rows() loss.Rows {
	n.flush()
	return n.all
}
