package relay

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
)

// A checkpoint's position consists of whole transactions, but two of its lists refer to single rows after the position.
// Checkpoint.Skips has the poison rows that the operator has skipped. Checkpoint.Begun has the transactions whose first
// rows are already published. Without these lists, a new session would halt at the same row again, or publish
// duplicates. This file holds both lists during a session. The pump looks rows up in them, and each new checkpoint
// keeps the entries that remainingAfter returns. A row's position has the form GTID#n, where n is its number in the
// transaction.

// rowSkips are the operator's skips of single rows, from the checkpoint that the session loaded. A skip is looked up
// only for a row that cannot be published, so a row that has become publishable is never discarded. Only one goroutine
// may change the list, but any goroutine may read it.
type rowSkips struct {
	list atomic.Pointer[[]checkpoint.Skip]
}

func newRowSkips(list []checkpoint.Skip) *rowSkips {
	s := &rowSkips{}
	s.list.Store(&list)
	return s
}

// find returns the skip of the row with that position, table and id, or nil.
func (s *rowSkips) find(position, table, id string) *checkpoint.Skip {
	list := *s.list.Load()
	for i := range list {
		if skip := &list[i]; skip.Position == position && skip.Table == table && string(skip.ID) == id {
			return skip
		}
	}
	return nil
}

// dropStale removes the skips that were made for another transaction with the same GTID, which a server can reuse after
// a failover or a restore. The commit time tells the two transactions apart. id is the text of the GTID. Call dropStale
// before the first row of each transaction.
func (s *rowSkips) dropStale(id []byte, commitMicros int64) {
	if len(*s.list.Load()) > 0 {
		s.remove(func(skip checkpoint.Skip) bool {
			name, _ := poison.CutPosition(skip.Position)
			// A skip whose commit time is unknown (0) cannot be compared, and is kept.
			return name == string(id) && skip.CommitMicros != 0 && skip.CommitMicros != commitMicros
		})
	}
}

// remove removes the matching skips, and reports whether there were any.
func (s *rowSkips) remove(match func(checkpoint.Skip) bool) bool {
	list := *s.list.Load()
	found := slices.ContainsFunc(list, match)
	if found {
		s.list.Store(new(slices.DeleteFunc(slices.Clone(list), match)))
	}
	return found
}

// remainingAfter returns the skips that a checkpoint at p must keep. The skip of a binlog row is kept until p contains
// its transaction, and the skip of a snapshot row until the snapshot ends. The skip of a polled row is always kept
// here, because session.forgetSkip removes it once the table records the failure.
func (s *rowSkips) remainingAfter(p checkpoint.Position) (out []checkpoint.Skip) {
	for _, skip := range *s.list.Load() {
		name, _ := poison.CutPosition(skip.Position)
		// Reading is true while a snapshot has rows left to read. isPolled recognizes the position of a polled row.
		stillNeeded := p.Snapshot.Reading() || isPolled(name)
		if id, err := gtid.Parse(name); err == nil { // a row from the binlog
			stillNeeded = !p.Set.Contains(id)
		}
		if stillNeeded {
			out = append(out, skip)
		}
	}
	return out
}

// partialTransactions are the partially published transactions of the checkpoint that the session loaded. The list is
// immutable.
type partialTransactions []partialTransaction

type partialTransaction struct {
	checkpoint.Begun
	id gtid.GTID // Begun.GTID, parsed
}

// loadPartialTransactions returns the partially published transactions of c. Their row counts include only the rows of
// the tables that were watched when c was saved. With other tables, a count would refer to other rows, so the function
// fails if there is such a transaction and tables differs from c.Tables.
func loadPartialTransactions(c *checkpoint.Checkpoint, tables []string) (partialTransactions, error) {
	var out partialTransactions
	for _, b := range c.Begun {
		id, err := gtid.Parse(b.GTID)
		if err != nil {
			return nil, fmt.Errorf("reading the checkpoint's partially published transaction: %w", err)
		}
		out = append(out, partialTransaction{b, id})
	}

	stored := slices.Sorted(slices.Values(c.Tables))
	if len(out) > 0 && !slices.Equal(slices.Sorted(slices.Values(tables)), stored) {
		return nil, fmt.Errorf("%w: the checkpoint is inside transaction %s and counts its rows in the tables %s; "+
			"start once with these tables, and change them after that transaction is published",
			ErrTables, out[0].GTID, strings.Join(stored, ", "))
	}
	return out, nil
}

// publishedRowCount returns how many of the first rows of a transaction are already published. id is the text of its
// GTID. If the commit time differs from the stored time, the source has reused the GTID, and the result is 0. That
// check is left out if either time is 0, which means unknown, as on a replica of MySQL 5.7 or MariaDB.
func (ps partialTransactions) publishedRowCount(id []byte, commitMicros int64, log *slog.Logger) int {
	for i := range ps {
		p := &ps[i]
		if p.GTID != string(id) {
			continue
		}
		if p.CommitMicros != 0 && commitMicros != 0 && p.CommitMicros != commitMicros {
			log.Warn("the source reused the GTID of a partially published transaction; publishing all of the new one",
				"gtid", p.GTID, "rows", p.Rows)
			return 0
		}
		return p.Rows
	}
	return 0
}

// remainingAfter returns the transactions that position does not contain yet, and that a checkpoint must keep.
func (ps partialTransactions) remainingAfter(position *gtid.Set) (out []checkpoint.Begun) {
	for _, p := range ps {
		if !position.Contains(p.id) {
			out = append(out, p.Begun)
		}
	}
	return out
}

// setPartialTransaction records b in c, replacing an earlier count for the same transaction.
func setPartialTransaction(c *checkpoint.Checkpoint, b checkpoint.Begun) {
	others := slices.DeleteFunc(c.Begun, func(old checkpoint.Begun) bool { return old.GTID == b.GTID })
	c.Begun = slices.Insert(others, 0, b)
}
