package verify

import (
	"bytes"
	"cmp"
	"hash/maphash"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/snapshot"
	"outbox-relay/router"
)

// Two rows can have identical records, because a rule need not publish an id, and ids can be reused. The record of one
// row could then hide that the other row is lost. This file uses the position header to tell whose record it is:
//   - A record that was read with SELECT has a position such as snapshot:shop.outbox:7. The hash of the table and
//     primary key, "shop.outbox:7", is called the owner. The record counts for no other row that was read from a table.
//   - A record from the binlog has a position such as uuid:413#0. Its transaction does not identify the row, but can
//     show that the record belongs to another source or to an earlier row.
//
// For example, polled rows 7 and 8 have equal contents. Kafka has the record of row 7 twice, and the record of row 8 is
// lost. Both records have the owner "shop.outbox:7", so row 8 cannot use either of them, and is not counted as
// delivered.
//
// The first half of this file sets entry.owner, and the second half divides the groups of the joins by owner.

// recordIdentifier reads position headers to find out which row a record may count for. The positions that its methods
// take have no row number, such as "#0", which transactionOf removes from a header.
type recordIdentifier struct {
	*runParams
	store  *entryStore
	source *rowSource

	sourceGTIDs *sourceGTIDs // recognizes the transactions of other sources; nil if there are none
	// keyWidths has an element for each table of the comparison, with the number of columns in its primary key. The number
	// is 0 until a row of that table has an owner.
	keyWidths map[string]int
	// firstCommits has, for each server, the lowest transaction number among the rows that were read from the binlog. Its
	// keys are GTIDs with the number 0 (see splitGTID). It is filled only during a possible loss.
	firstCommits map[gtid.GTID]int64
}

func newRecordIdentifier(q *runParams, store *entryStore, source *rowSource) *recordIdentifier {
	widths := map[string]int{}
	for _, t := range q.Rows.Tables {
		widths[t.Name.String()] = 0
	}

	return &recordIdentifier{
		runParams: q, store: store, source: source, keyWidths: widths, firstCommits: map[gtid.GTID]int64{},
	}
}

// ownerOf returns the owner for key, which has the form schema.table:key. It returns 0 if the row or record e is to be
// matched without an owner. Rows and records both use ownerOf, so a row and its own record get the same result.
func (id *recordIdentifier) ownerOf(e *entry, key []byte) uint64 {
	switch {
	case len(key) == 0, e.ids.has(hasUniqueID), id.audit != nil && id.audit.positionsAreAmbiguous:
		// There is no key, the id is already enough, or positions do not identify rows in this pass of the audit. The rows
		// may then have been published with other positions, or another polled source may use the same positions.
		return 0
	case e.ids.has(hasRowID) && id.Rows.Binlog != nil:
		// In binlog mode most records have no table and key in their position, so the id is used.
		return 0
	case e.ids.has(hasRowID) && id.audit == nil && len(id.losses) == 0:
		// Unlike the owner, an id still matches after a change of the primary key. Only the audit and a possible loss need
		// the stricter test.
		return 0
	}
	return hashOf(key)
}

// trimPositionPrefix removes the prefix of a position, such as "snapshot:". The prefix says how the row was read, so it
// differs between polling and a repair of the same row.
func trimPositionPrefix(position []byte) []byte {
	_, key, _ := bytes.Cut(position, []byte(":"))
	return key
}

// splitTableAndKey takes schema.table:key, and returns schema.table and the number of comma-separated values in the
// key.
func splitTableAndKey(key []byte) (table []byte, width int) {
	i := max(bytes.LastIndexByte(key, ':'), 0)
	return key[:i], 1 + bytes.Count(key[i:], []byte(","))
}

// identifyRow sets the owner of a row that was read from a table, and notes the table's key width. For a row from the
// binlog, it updates firstCommits. identifyRecord uses both maps, so the rows must be identified before the records.
func (id *recordIdentifier) identifyRow(e *entry, position []byte) {
	if e.kind == kindTableRow {
		key := trimPositionPrefix(position)
		e.owner = id.ownerOf(e, key)
		if e.owner == 0 {
			return
		}

		if table, width := splitTableAndKey(key); id.keyWidths[string(table)] != width {
			id.keyWidths[string(table)] = width
		}
		return
	}

	if len(id.losses) == 0 {
		return
	}
	if g, err := gtid.Parse(string(position)); err == nil {
		server, number := splitGTID(g)
		if first, seen := id.firstCommits[server]; !seen || number < first {
			id.firstCommits[server] = number
		}
	}
}

// splitGTID separates a GTID's transaction number from the part that identifies its server.
func splitGTID(g gtid.GTID) (server gtid.GTID, number int64) {
	number, g.Number = g.Number, 0
	return g, number
}

// identifyRecord updates e, the entry of a record or a dead letter, from the position header of rec. It sets the owner
// if there is one. Otherwise it checks whether the record belongs to another source or to an earlier row.
func (id *recordIdentifier) identifyRecord(e *entry, rec *router.Record) {
	position := transactionOf(rec)
	id.setPositionFacts(e, position)

	key := trimPositionPrefix(position)
	table, width := splitTableAndKey(key)
	// The owner is used only if the position fits a current table: the table exists, and the position has as many key
	// values as the table's rows do, if that number is known yet. A record from before its table was renamed, or before
	// its primary key got other columns, would otherwise match no row.
	if rowWidth, exists := id.keyWidths[string(table)]; exists && (rowWidth == 0 || rowWidth == width) {
		e.owner = id.ownerOf(e, key)
	} else if id.audit != nil && id.Rows.Binlog == nil {
		// In poll mode, the audit compares only rows that were polled from the current tables, so this record belongs to none
		// of them. The hash includes the position's prefix, which gives the record an owner that no row has.
		e.owner = id.ownerOf(e, position)
	}

	switch {
	case e.owner != 0:
		// A row has different positions if it was both polled and repaired, but only one owner. With the owner as their
		// origin, all of its records count as duplicates.
		e.origin = e.owner
		id.useOwnerAsID(e)
		id.identifyByOwner(e, rec.Topic)
	case !e.ids.has(hasUniqueID) && id.sourceGTIDs.isFromOtherSource(rec),
		id.mayEqualOtherRow(e) && id.belongsToOtherRow(e, position):
		// No row may use the record, for one of two reasons:
		//   - The record has no unique id, and its transaction is from another source.
		//   - The record belongs to an equal row that is not being compared. Such a row can exist (mayEqualOtherRow) if the
		//     record lacks the row's id or, outside the audit, if other tables or sources may use that id.
		e.kind = kindForeignRecord
	case len(id.losses) > 0 && !e.ids.has(hasID):
		// During a possible loss, the old record of an equal row must not hide the loss. A row within the requested time
		// range does not use a record that has this flag (see takeRecord).
		e.provenance |= factIf(wasCommittedBeforeRange, id.committedBeforeRange(e, position))
	}
}

// setPositionFacts records whether a record came from the binlog or from a snapshot. Only the comparison of leftover
// rows needs that: the timestamp of a record from the binlog is its row's commit time, unless the rule sets it.
func (id *recordIdentifier) setPositionFacts(e *entry, position []byte) {
	if id.leftovers != nil {
		_, err := gtid.Parse(string(position))
		e.provenance |= factIf(cameFromBinlog, err == nil) |
			factIf(cameFromSnapshot, bytes.HasPrefix(position, []byte(snapshot.PositionPrefix)))
	}
}

// identifyByOwner makes the owner the identity of a row or record in the audit of polled tables. The audit can then
// find the record of a row whose Kafka key has changed since it was published.
func (id *recordIdentifier) identifyByOwner(e *entry, topic string) {
	if e.owner != 0 && id.audit != nil && id.Rows.Binlog == nil {
		e.identity = combineHashes(maphash.String(seed, topic), e.owner)
	}
}

// useOwnerAsID gives an entry that has an owner the flags of a unique id, and clears the flag that another row may have
// the same id and Kafka key. It does nothing if there are other sources, because they can have a row with the same
// table name and primary key. The recordIdentifier and the joiner both call it.
func (v *Verifier) useOwnerAsID(e *entry) {
	if v.OtherSources == nil {
		e.ids |= hasID | hasUniqueID
		e.inexact &^= mayShareIDAndKey
	}
}

// belongsToOtherRow takes a record that several rows could equal, and reports whether it belongs to a row that is not
// being compared.
func (id *recordIdentifier) belongsToOtherRow(e *entry, position []byte) bool {
	// In binlog mode, the audit normally has the set of transactions from which its rows come. A record of any other
	// transaction belongs to another pass.
	if w := id.audit; w != nil && w.Transactions != nil {
		g, err := gtid.Parse(string(position))
		return err == nil && !w.Transactions.Contains(g)
	}

	// If needsOwnPosition holds, the relay has not published the rows from the binlog. A record with a position can then
	// belong to those rows only if it has an owner, and identifyRecord passes only records without one.
	if len(position) > 0 && id.needsOwnPosition(e) {
		return true
	}

	// A record that is older than all rows, and than the start of the selection, is rejected only during a possible loss.
	// A clock can be wrong, but during a loss a duplicate is better than a lost row that seems delivered. If some row has
	// no time, no record is older than all rows. roundingMillis allows for a time column without fractional seconds.
	return len(id.losses) > 0 &&
		e.kafkaMillis < min(id.store.oldestMillis-roundingMillis, id.tableSelection().Since.UnixMilli())
}

// committedBeforeRange reports whether a record comes from a transaction before --since. The record's timestamp may
// have been set by a rule, so the order of the transactions is checked first.
func (id *recordIdentifier) committedBeforeRange(e *entry, position []byte) bool {
	g, err := gtid.Parse(string(position))
	server, number := splitGTID(g)
	// The position is no GTID, or its transaction is no older than an INSERT of the same server that was read for the
	// range.
	if first, seen := id.firstCommits[server]; err != nil || seen && number >= first {
		return false
	}

	// The transaction precedes all INSERTs that were read from its server. It is before the range in two cases:
	//   - The record's timestamp is more than roundingMillis (a second) before the range. The last second is exempt,
	//     because the time column of a row from that second may have been rounded into the range.
	//   - The timestamp is not before the range, but every INSERT since --since was read (hasWholeBinlog). A transaction
	//     within the range would have been among them.
	return id.beforeRange(e.kafkaMillis+roundingMillis) || id.source.hasWholeBinlog() && !id.beforeRange(e.kafkaMillis)
}

// rank returns the sort key of an entry within its group. Here, "records" includes the other entries that can account
// for a row: dead letters, and INSERTs that are still in flight because they come after the checkpoint. The top two
// bits divide the group into three parts:
//   - the records without an owner;
//   - for each owner, its records and then its row;
//   - the rows without an owner.
//
// The middle 59 bits have the upper bits of the owner, or of tie in the first and last part. The join by content passes
// e.origin as tie, so that records with the same position are adjacent, and the join by identity passes 0. The lowest
// three bits have the kind, and the kinds of rows sort last.
func (e *entry) rank(tie uint64) uint64 {
	switch {
	case e.owner != 0:
		return 1<<62 | e.owner>>5<<3 | uint64(e.kind)
	case e.isRow():
		return 1<<63 | tie>>5<<3 | uint64(e.kind)
	}
	return tie>>5<<3 | uint64(e.kind)
}

// ownerGroups divides one group of a join into subgroups, while its entries are visited in the order of rank.
type ownerGroups struct {
	// shared is the subgroup of the entries without an owner, and own is the subgroup of the current owner.
	shared, own  joinGroup
	owner        uint64 // the current owner
	ownerRowSeen bool   // the current owner's row has been visited, and has been given the subgroup own
	// withoutRow collects the records of owners whose row was not read from a table. That row may be deleted, and then
	// appears only as a binlog row without an owner. So the rows without an owner may use these records.
	withoutRow matchPool
}

// subgroupOf returns the subgroup to which a record is added, or in which a row looks for its record. When the owner
// changes, it first calls end for the previous owner's subgroup. end counts that subgroup's duplicates, and passes a
// record that no row has used on to the next join.
func (j *joiner) subgroupOf(o *ownerGroups, e *entry, end func(*joinGroup) error) (_ *joinGroup, err error) {
	// The previous owner is complete. If its row did not appear, keep its records for the rows without an owner. moveFrom
	// empties its argument, so it gets a copy, and end still sees the records. Before the first owner, own is empty.
	if e.owner != o.owner {
		if unused := o.own.matchPool; !o.ownerRowSeen {
			o.withoutRow.moveFrom(&unused)
		}
		err = end(&o.own)
		o.own = joinGroup{}
		o.owner = e.owner
		o.ownerRowSeen = false
	}

	switch {
	case e.owner == 0 && e.isRow():
		// All owners have been visited, so their unused records become available.
		o.shared.moveFrom(&o.withoutRow)
	case e.owner == 0, e.isRow() && o.own.isEmpty():
		// Records without an owner go into the shared subgroup. A row whose owner has no records falls back on those.
	case e.isRow():
		// The row has a record of its own. If the row's INSERT was also read from the binlog (isPairedWithInsert), a record
		// without an owner may be another copy of this row's record. end counts unused records as duplicates only in a
		// subgroup that has a delivered row (hasRowInRange), so that flag is set on the shared subgroup too.
		o.ownerRowSeen, o.shared.hasRowInRange = true, o.shared.hasRowInRange || e.joined.has(isPairedWithInsert)
		j.useOwnerAsID(e)
		fallthrough
	default:
		// A record that has an owner, or the row from the previous case.
		return &o.own, err
	}
	return &o.shared, err
}

// eachSubgroup runs a join over the entries of s. It calls visit for each entry with its subgroup, and calls end after
// each subgroup, which may be empty.
func (j *joiner) eachSubgroup(s *entrySorter, visit func(*joinGroup, *entry) error, end func(*joinGroup) error) error {
	var o ownerGroups
	return s.each(j.ctx, func(e *entry) error {
		g, err := j.subgroupOf(&o, e, end)
		if err != nil {
			return err
		}
		return visit(g, e)
	}, func() error {
		err := cmp.Or(end(&o.own), end(&o.shared))
		o = ownerGroups{}
		return err
	})
}
