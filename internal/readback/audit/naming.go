package audit

import (
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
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

func newNaming(table string, keys map[binlog.TableName]walkKey) *naming {
	n := &naming{batch: loss.Rows{Table: table}}
	for name, key := range keys {
		if router.TableName(name).String() == table {
			n.others = key.others
		}
	}
	return n
}

func (n *naming) add(f verify.Finding) {
	key, values := n.split(f.ID)
	if len(n.ids) == namingBatch || !slices.Equal(key, n.batch.Key) {
		n.flush()
	}
	n.batch.Key = key
	n.batch.Undated = n.batch.Undated || f.Written.Unix() <= 0
	n.ids = append(n.ids, loss.ID(values...))
}

// split returns the columns and values of an id that pass.keyed has built.
func (n *naming) split(id string) (key, values []string) {
	if len(n.others) == 0 {
		return nil, []string{id}
	}
	if first, rest, hasID := strings.Cut(id, keySeparator); hasID {
		key, values = []string{"id"}, []string{first}
		id = rest
	}
	return append(key, n.others...), append(values, strings.SplitN(id, valueSeparator, len(n.others))...)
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
