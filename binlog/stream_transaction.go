package binlog

import (
	"cmp"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
)

// currentTx is the transaction being read: everything from a GTID event to the event that ends it, which MySQL calls an
// event group. Once the transaction has ended, open is false, and its GTID and time stay until the next one begins.
type currentTx struct {
	open                  bool
	gtid                  gtid.GTID
	commitMicros          int64
	originalTime          bool          // commitMicros is from the original server, so it can reveal a reused GTID
	resent                bool          // it was read before or changes nothing, so its events are skipped
	begun                 bool          // BEGIN or XA START was seen
	hasExtraNumbers       bool          // it adds more than its GTID to the position; see flavor.extraNumbers
	wroteOwn, wroteOthers bool          // it wrote to Options.Own; it wrote to another or an unknown table
	changedNonOutbox      bool          // it changed a table that is not an outbox table; see Transaction.Alone
	triggers              bool          // MariaDB says that a table of the latest statement has triggers
	maps                  []tableMap    // of the current statement
	variants              []caseVariant // among maps
	rows                  *rowbuf.Log   // the row events of watched tables, not yet decoded
	updates               UpdateWatch   // nil until it updates a watched table
}

// tableMap is one TABLE_MAP of the current statement. table is nil for an unwatched table.
type tableMap struct {
	id      uint64
	table   *event.Table
	retired *RetiredTable // may be nil
	// nonOutbox is set if a row event of this table must set currentTx.changedNonOutbox.
	nonOutbox bool
}

// begin starts a transaction. It drops what a broken connection left of the previous one, which the server sends again
// in full.
func (g *currentTx) begin(h *event.GTID, headerSeconds uint32) {
	g.drop()
	g.open = true
	g.gtid = h.GTID
	g.commitMicros = int64(h.OriginalCommit)
	g.originalTime = h.OriginalCommit != 0
	if !g.originalTime {
		g.commitMicros = commitTimeOf(h, headerSeconds)
	}
}

// commitTimeOf returns the best time that a GTID event has. MySQL 5.7 and MariaDB log no commit time, and their newer
// replicas pass on 0 as the original one. The header's time is the last resort, because the result becomes a record's
// timestamp, and Kafka would expire a record from 1970 at once.
func commitTimeOf(h *event.GTID, headerSeconds uint32) int64 {
	return int64(cmp.Or(h.OriginalCommit, h.ImmediateCommit, uint64(headerSeconds)*1e6))
}

// drop forgets the transaction's rows and flags.
func (g *currentTx) drop() {
	g.rows.Reset()
	g.updates = nil
	g.open, g.resent, g.begun, g.hasExtraNumbers = false, false, false, false
	g.wroteOwn, g.wroteOthers, g.changedNonOutbox = false, false, false
	g.endStatement()
}

// endStatement forgets the table maps, which are valid for one statement.
func (g *currentTx) endStatement() { g.maps, g.variants = g.maps[:0], g.variants[:0] }

// mapOf returns the table map of a row event. It returns false if no table map has the id.
func (g *currentTx) mapOf(id uint64) (tableMap, bool) {
	for i := len(g.maps) - 1; i >= 0; i-- {
		if g.maps[i].id == id {
			return g.maps[i], true
		}
	}
	return tableMap{}, false
}

// pendingResult collects the transactions that the Reader has read and Next has not yet returned.
type pendingResult struct {
	ranges    []gtid.Range
	count     int
	own       int       // how many of them wrote only to Options.Own
	micros    int64     // commit time of the last one
	lost      *gtid.Set // becomes Transaction.Lost
	uncounted int       // complete transactions not yet added to the metrics
}

// due reports whether there is anything to return.
func (s *pendingResult) due() bool { return s.count > 0 || len(s.ranges) > 0 }

// add merges g with its neighbors among the newest ranges. A server with several sources alternates between a few
// UUIDs, and their numbers may arrive out of order. The order of the ranges has no meaning.
func (s *pendingResult) add(g gtid.Range) {
	// Usually there is a single range, and g continues it.
	if n := len(s.ranges); n > 0 {
		if p := &s.ranges[n-1]; p.Last+1 == g.First && p.UUID == g.UUID && p.Tag == g.Tag && n == 1 {
			p.Last = g.Last
			return
		}
	}

	// Searching only the newest ranges bounds the cost. A range that is not merged is still correct.
	const newest = 16
	for i := len(s.ranges) - 1; i >= max(0, len(s.ranges)-newest); i-- {
		p := &s.ranges[i]
		adjacent := p.Last+1 == g.First || g.Last+1 == p.First
		if !adjacent || p.UUID != g.UUID || p.Tag != g.Tag {
			continue
		}
		g.First, g.Last = min(p.First, g.First), max(p.Last, g.Last)
		s.ranges = slices.Delete(s.ranges, i, i+1)
	}
	s.ranges = append(s.ranges, g)
}

// moveTo fills t, and empties s for the next result.
func (s *pendingResult) moveTo(t *Transaction) {
	t.Ranges = append(t.Ranges[:0], s.ranges...)
	s.ranges = s.ranges[:0]
	t.Lost, s.lost = s.lost, nil
	t.Own = s.own > 0 && s.own == s.count
	t.Transactions = s.count
	s.count, s.own = 0, 0
	t.CommitMicros = s.micros
}
