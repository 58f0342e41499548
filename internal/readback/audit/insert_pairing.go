package audit

import (
	"hash/maphash"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// In binlog mode, a pass of the audit usually reads each new row twice: from its table, and as an INSERT in the binlog.
// Package verify pairs the two by the row's id. pass.addRow calls trackInsertPairing to detect the two cases in which
// pairing fails, and which could otherwise make a delivered row look missing:
//
//   - A slow commit puts the INSERT into one pass and the table's row into a later pass. A record without an id
//     normally counts only if its transaction belongs to the current pass, because it could otherwise be the record of
//     an equal, earlier row. So the later pass must add that earlier transaction to those that it accepts.
//   - A column of the id is added or dropped between the INSERT and the read, so the two get different ids. Rows of
//     that table that have no record are then reported as unknown (not checked) instead of missing.

// maxRecentInserts is the most transactions that are assumed to be in the binlog with their commits still unfinished.
const maxRecentInserts = 5000

// insertPositions remembers the newest transactions that were read from the binlog. It maps the rowHash of a
// transaction's first row in each table to the transaction's position. When newer is full, it replaces older, which
// bounds the memory.
//
// This is needed on MariaDB and on servers without GTIDs. There a transaction can be read from the binlog while its
// commit is still waiting for the disk or for a replica, so SELECT shows its rows only in a later pass.
type insertPositions struct{ newer, older map[uint64]string }

var rowSeed = maphash.MakeSeed()

// rowHash returns a hash of a row's table and id. Unlike idOf, it is cheap enough to call for every row. It uses
// p.tableHash, so trackIDColumns must have been called for the row's layout.
func (p *pass) rowHash(row *outboxread.Row) uint64 {
	id := p.withCompositeID(row).ID
	// An INSERT into a table without an id or a key has only its binlog position to identify it.
	if len(id) == 0 {
		id = []byte(row.FullPosition())
	}
	return p.tableHash ^ maphash.Bytes(rowSeed, id)
}

func (i *insertPositions) add(id uint64, position string) {
	if i.newer == nil || len(i.newer) >= maxRecentInserts {
		i.newer, i.older = map[uint64]string{}, i.newer
	}
	i.newer[id] = position
}

// insertPairing is the part of a pass that tracks the rows which cannot be paired with their INSERTs.
type insertPairing struct {
	// earlierTransactions has the transactions whose INSERTs an earlier pass read, and whose table rows this pass reads.
	earlierTransactions gtid.Set
	layout              *event.Table        // the table and columns of the previous row
	tableHash           uint64              // the hash of that table's name
	idColumns           map[string][]string // for each table, the columns that formed the id of its latest row
	idColumnsChanged    map[string]bool     // the tables whose idColumns changed during this pass
}

// trackInsertPairing is called for every row in binlog mode. For an INSERT, it remembers the position. For a row from a
// table, it checks whether an earlier pass has read the row's INSERT.
func (p *pass) trackInsertPairing(row *outboxread.Row) {
	isNewLayout := row.Table != p.layout
	if isNewLayout {
		p.trackIDColumns(row)
	}

	if row.FromBinlog {
		// The rows of a transaction become visible together, so one row is enough to recognize the transaction. Remember the
		// transaction's first row (number 0), and the first row after each change of the table.
		if isNewLayout || row.Number == 0 {
			p.recentInserts.add(p.rowHash(row), string(row.Position))
		}
		return
	}

	id := p.rowHash(row)
	for _, positions := range [...]map[uint64]string{p.recentInserts.newer, p.recentInserts.older} {
		if position, ok := positions[id]; ok {
			if transaction, err := gtid.Parse(position); err == nil {
				p.earlierTransactions.Add(transaction)
			}
		}
	}
}

// trackIDColumns is called when a row has another layout than the previous row. It records whether the row's table has
// gained or lost a column of its id. An INSERT from before such a change looks like a separate row.
func (p *pass) trackIDColumns(row *outboxread.Row) {
	name := p.reader.TableOf(row)
	absent := func(column string) bool { return row.Column(column) < 0 }
	// The id consists of the column "id" and the other key columns, as far as this row has them.
	columns := slices.DeleteFunc(append([]string{"id"}, p.walkKeys[name].extraKeyColumns...), absent)

	table := router.TableName(name).String()
	if before, seen := p.idColumns[table]; seen && !slices.Equal(before, columns) {
		p.idColumnsChanged[table] = true
	}

	p.layout, p.idColumns[table] = row.Table, columns
	p.tableHash = maphash.String(rowSeed, table)
}
