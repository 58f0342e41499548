package relay

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

// rowSkips are the skipped rows of the checkpoint that a session loaded. A skip is consulted only for a row that would
// halt the relay, so it never drops one that can be published. One goroutine changes them; any may read them.
type rowSkips struct {
	list atomic.Pointer[[]checkpoint.Skip]
}

func newRowSkips(list []checkpoint.Skip) *rowSkips {
	s := &rowSkips{}
	s.list.Store(&list)
	return s
}

// find returns the skip of a row, or nil.
func (s *rowSkips) find(position, table, id string) *checkpoint.Skip {
	list := *s.list.Load()
	for i := range list {
		if skip := &list[i]; skip.Position == position && skip.Table == table && string(skip.ID) == id {
			return skip
		}
	}
	return nil
}

// dropStale forgets the skips that were meant for another transaction with this GTID. Call it before the first row.
func (s *rowSkips) dropStale(id []byte, commitMicros int64) {
	if len(*s.list.Load()) > 0 {
		s.remove(func(skip checkpoint.Skip) bool {
			name, _ := cutPosition(skip.Position)
			return name == string(id) && skip.CommitMicros != 0 && skip.CommitMicros != commitMicros
		})
	}
}

// remove forgets the matching skips, and reports whether there were any.
func (s *rowSkips) remove(match func(checkpoint.Skip) bool) bool {
	list := *s.list.Load()
	found := slices.ContainsFunc(list, match)
	if found {
		s.list.Store(new(slices.DeleteFunc(slices.Clone(list), match)))
	}
	return found
}

// remainingAfter returns the skips that p has not passed. Those of snapshot rows expire when the snapshot ends.
func (s *rowSkips) remainingAfter(p checkpoint.Position) (out []checkpoint.Skip) {
	for _, skip := range *s.list.Load() {
		name, _ := cutPosition(skip.Position)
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

// partialTransactions are the partially published transactions of the checkpoint that a session loaded. Immutable.
type partialTransactions []partialTransaction

type partialTransaction struct {
	checkpoint.Begun
	id gtid.GTID
}

// loadPartialTransactions reads them from c. Their row counts are valid only for the tables that c was saved with.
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

// publishedRowCount returns how many rows of a transaction are already published. The commit time detects a reused GTID.
// It is 0 on a replica of MySQL 5.7 or MariaDB.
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

// remainingAfter returns those that position does not contain.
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
