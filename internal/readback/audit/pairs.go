package audit

import (
	"hash/maphash"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// A row and its INSERT are usually in one pass, where their id pairs them. This file has the two exceptions.

// maxInserts is how many transactions can wait for one commit.
const maxInserts = 5000

// inserts has the first rows of the newest transactions that were read from the binlog, with their positions. On
// MariaDB and without GTIDs, the binlog has a transaction while its commit still waits for the disk or a replica. Its
// rows then come in a later pass.
type inserts struct{ newer, older map[uint64]string } // by pass.hashOf

var rowSeed = maphash.MakeSeed()

// hashOf is idOf as a hash, which is cheap enough for every row. The row must have the pass's layout.
func (p *pass) hashOf(row *outboxread.Row) uint64 {
	id := p.keyed(row).ID
	if len(id) == 0 {
		id = []byte(positionOf(row))
	}
	return p.tableHash ^ maphash.Bytes(rowSeed, id)
}

func (i *inserts) add(id uint64, position string) {
	if i.newer == nil || len(i.newer) >= maxInserts {
		i.newer, i.older = map[uint64]string{}, i.newer
	}
	i.newer[id] = position
}

// pairs is what a pass knows about the rows that may lack their INSERTs.
type pairs struct {
	early     gtid.Set            // transactions whose INSERTs an earlier pass has read, and whose rows this one has
	layout    *event.Table        // of the previous row
	tableHash uint64              // of its table
	idColumns map[string][]string // by table
	altered   map[string]bool     // tables whose idColumns have changed
}

// notePair notes what may keep a row of binlog mode from being paired.
func (p *pass) notePair(row *outboxread.Row) {
	other := row.Table != p.layout
	if other {
		p.noteLayout(row)
	}
	if row.FromBinlog {
		if other || row.Number == 0 {
			p.inserts.add(p.hashOf(row), string(row.Position))
		}
		return
	}
	id := p.hashOf(row)
	for _, positions := range [...]map[uint64]string{p.inserts.newer, p.inserts.older} {
		if position, ok := positions[id]; ok {
			if transaction, err := transactionOf(position); err == nil {
				p.early.Add(transaction)
			}
		}
	}
}

// noteLayout notes a table whose rows have got or lost a column of their id. An INSERT from before that looks like a
// second row.
func (p *pass) noteLayout(row *outboxread.Row) {
	name := p.rows.TableOf(row)
	absent := func(column string) bool { return row.Column(column) < 0 }
	columns := slices.DeleteFunc(append([]string{"id"}, p.keys[name].others...), absent)
	table := router.TableName(name).String()
	if before, seen := p.idColumns[table]; seen && !slices.Equal(before, columns) {
		p.altered[table] = true
	}
	p.layout, p.idColumns[table] = row.Table, columns
	p.tableHash = maphash.String(rowSeed, table)
}
