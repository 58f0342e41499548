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

// maxRecentInserts is how many transactions can wait for one commit.
const maxRecentInserts = 5000

// insertPositions has the first rows of the newest transactions that were read from the binlog, with their positions. On
// MariaDB and without GTIDs, the binlog has a transaction while its commit still waits for the disk or a replica. Its
// rows then come in a later pass.
type insertPositions struct{ newer, older map[uint64]string } // by pass.rowHash

var rowSeed = maphash.MakeSeed()

// rowHash is idOf as a hash, which is cheap enough for every row. The row must have the pass's layout.
func (p *pass) rowHash(row *outboxread.Row) uint64 {
	id := p.withCompositeID(row).ID
	if len(id) == 0 {
		id = []byte(positionOf(row))
	}
	return p.tableHash ^ maphash.Bytes(rowSeed, id)
}

func (i *insertPositions) add(id uint64, position string) {
	if i.newer == nil || len(i.newer) >= maxRecentInserts {
		i.newer, i.older = map[uint64]string{}, i.newer
	}
	i.newer[id] = position
}

// insertPairing is what a pass knows about the rows that may lack their INSERTs.
type insertPairing struct {
	earlierTransactions gtid.Set            // transactions whose INSERTs an earlier pass has read, and whose rows this one has
	layout              *event.Table        // of the previous row
	tableHash           uint64              // of its table
	idColumns           map[string][]string // by table
	idColumnsChanged    map[string]bool     // tables whose idColumns have changed
}

// trackInsertPairing notes what may keep a row of binlog mode from being paired.
func (p *pass) trackInsertPairing(row *outboxread.Row) {
	isNewLayout := row.Table != p.layout
	if isNewLayout {
		p.trackIDColumns(row)
	}
	if row.FromBinlog {
		if isNewLayout || row.Number == 0 {
			p.recentInserts.add(p.rowHash(row), string(row.Position))
		}
		return
	}
	id := p.rowHash(row)
	for _, positions := range [...]map[uint64]string{p.recentInserts.newer, p.recentInserts.older} {
		if position, ok := positions[id]; ok {
			if transaction, err := transactionOf(position); err == nil {
				p.earlierTransactions.Add(transaction)
			}
		}
	}
}

// trackIDColumns notes a table whose rows have got or lost a column of their id. An INSERT from before that looks like a
// second row.
func (p *pass) trackIDColumns(row *outboxread.Row) {
	name := p.reader.TableOf(row)
	absent := func(column string) bool { return row.Column(column) < 0 }
	columns := slices.DeleteFunc(append([]string{"id"}, p.walkKeys[name].extraKeyColumns...), absent)
	table := router.TableName(name).String()
	if before, seen := p.idColumns[table]; seen && !slices.Equal(before, columns) {
		p.idColumnsChanged[table] = true
	}
	p.layout, p.idColumns[table] = row.Table, columns
	p.tableHash = maphash.String(rowSeed, table)
}
