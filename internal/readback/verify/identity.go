package verify

import (
	"bytes"
	"cmp"
	"hash/maphash"

	"outbox-relay/binlog/gtid"
	"outbox-relay/router"
	"outbox-relay/snapshot"
)

// Equal rows have equal records, and ids can be absent or repeat. The position header says whose a record is. That of a
// record which was read with SELECT has its row's table and primary key, here called the owner, and the record counts
// for no other row of a table. That of any other record has a transaction, which may show that it is of an earlier row.

// recordIdentifier reads position headers to find out whose a record is.
type recordIdentifier struct {
	*runParams
	store  *entryStore
	source *rowSource

	sourceGTIDs  *sourceGTIDs        // nil unless there are other sources
	keyWidths    map[string]int      // columns in the key of each table; 0 until a row has an owner
	firstCommits map[gtid.GTID]int64 // of the binlog's rows, by server; only during a possible loss
}

func newRecordIdentifier(q *runParams, store *entryStore, source *rowSource) *recordIdentifier {
	widths := map[string]int{}
	for _, t := range q.Rows.Tables {
		widths[t.Name.String()] = 0
	}
	return &recordIdentifier{runParams: q, store: store, source: source, keyWidths: widths, firstCommits: map[gtid.GTID]int64{}}
}

// ownerOf returns the hash of schema.table:key, or 0 if the owner is not used for a row or record like e.
func (id *recordIdentifier) ownerOf(e *entry, key []byte) uint64 {
	switch {
	case len(key) == 0, e.ids.has(hasUniqueID), id.window != nil && id.window.positionsAreAmbiguous:
		return 0
	case e.ids.has(hasRowID) && id.Rows.Binlog != nil: // most records have no owner there
		return 0
	case e.ids.has(hasRowID) && id.window == nil && len(id.losses) == 0: // an id outlasts a change of the primary key
		return 0
	}
	return hashOf(key)
}

// trimPositionPrefix returns a position without its prefix, which differs between polling and a repair.
func trimPositionPrefix(position []byte) []byte {
	_, key, _ := bytes.Cut(position, []byte(":"))
	return key
}

// splitTableAndKey returns the table of schema.table:key, and the number of columns in the key.
func splitTableAndKey(key []byte) (table []byte, width int) {
	i := max(bytes.LastIndexByte(key, ':'), 0)
	return key[:i], 1 + bytes.Count(key[i:], []byte(","))
}

// identifyRow sets the owner of a row of a table, and notes the transaction of a row of the binlog.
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

func splitGTID(g gtid.GTID) (server gtid.GTID, number int64) {
	number, g.Number = g.Number, 0
	return g, number
}

// identifyRecord notes what its position says about a record or a dead letter.
func (id *recordIdentifier) identifyRecord(e *entry, rec *router.Record) {
	position := transactionOf(rec)
	id.setPositionFacts(e, position)
	key := trimPositionPrefix(position)
	table, width := splitTableAndKey(key)
	// The record may be from before its table was renamed, or its key got other columns.
	if rows, exists := id.keyWidths[string(table)]; exists && (rows == 0 || rows == width) {
		e.owner = id.ownerOf(e, key)
	} else if id.window != nil && id.Rows.Binlog == nil { // all of its rows were polled, so this one is of none
		e.owner = id.ownerOf(e, position)
	}
	switch {
	case e.owner != 0:
		e.origin = e.owner
		id.useOwnerAsID(e)
		id.identifyByOwner(e, rec.Topic)
	case !e.ids.has(hasUniqueID) && id.sourceGTIDs.isFromOtherSource(rec), id.mayEqualOtherRow(e) && id.belongsToOtherRow(e, position):
		e.kind = kindOtherSource
	case len(id.losses) > 0 && !e.ids.has(hasID):
		e.record |= factIf(wasCommittedBeforeRange, id.committedBeforeRange(e, position))
	}
}

// setPositionFacts notes how a record was published. One from the binlog has its row's commit time, unless a rule sets it.
func (id *recordIdentifier) setPositionFacts(e *entry, position []byte) {
	if id.leftovers != nil {
		_, err := gtid.Parse(string(position))
		e.record |= factIf(cameFromBinlog, err == nil) | factIf(cameFromSnapshot, bytes.HasPrefix(position, []byte(snapshot.PositionPrefix)))
	}
}

// identifyByOwner lets the audit find the record of a polled row whose key has changed since.
func (id *recordIdentifier) identifyByOwner(e *entry, topic string) {
	if e.owner != 0 && id.window != nil && id.Rows.Binlog == nil {
		e.identity = combineHashes(maphash.String(seed, topic), e.owner)
	}
}

// useOwnerAsID lets the owner stand for an id, unless another source can have a row with the same key.
func (v *Verifier) useOwnerAsID(e *entry) {
	if v.OtherSources == nil {
		e.ids |= hasID | hasUniqueID
		e.inexact &^= mayShareIDAndKey
	}
}

// belongsToOtherRow reports whether such a record belongs to a row that is not compared. Its time decides only while a
// possible loss is open: a clock can be wrong, but then a duplicate is better than a lost row that seems delivered.
func (id *recordIdentifier) belongsToOtherRow(e *entry, position []byte) bool {
	if w := id.window; w != nil && w.Transactions != nil {
		g, err := gtid.Parse(string(position))
		return err == nil && !w.Transactions.Contains(g)
	}
	if len(position) > 0 && id.needsOwnPosition(e) {
		return true
	}
	return len(id.losses) > 0 && e.millis < min(id.store.oldestMillis-roundingMillis, id.tableSelection().Since.UnixMilli())
}

// committedBeforeRange reports whether a record is of a transaction before --since. Its timestamp may be a rule's, so
// that decides only where the binlog cannot.
func (id *recordIdentifier) committedBeforeRange(e *entry, position []byte) bool {
	g, err := gtid.Parse(string(position))
	server, number := splitGTID(g)
	if first, seen := id.firstCommits[server]; err != nil || seen && number >= first {
		return false
	}
	// The time of a row that was committed just before the range may have been rounded into it.
	return id.beforeRange(e.millis+roundingMillis) || id.source.hasWholeBinlog() && !id.beforeRange(e.millis)
}

// rank orders a group: the evidence without an owner, then each owner's evidence and row, then the other rows. tie
// orders the first and the last of these.
func (e *entry) rank(tie uint64) uint64 {
	switch {
	case e.owner != 0:
		return 1<<62 | e.owner>>5<<3 | uint64(e.kind)
	case e.isRow():
		return 1<<63 | tie>>5<<3 | uint64(e.kind)
	}
	return tie>>5<<3 | uint64(e.kind)
}

// ownerGroups divides a group, whose entries come in the order of their ranks.
type ownerGroups struct {
	shared, own  joinGroup
	owner        uint64    // of own
	ownerRowSeen bool      // its row has come
	withoutRow   matchPool // of the owners without a row; a row that only the binlog has may be one of them
}

// subgroupOf returns the part that evidence goes into, or that decides about a row. It calls end for a part that is done.
func (j *joiner) subgroupOf(o *ownerGroups, e *entry, end func(*joinGroup) error) (_ *joinGroup, err error) {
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
		o.shared.moveFrom(&o.withoutRow)
	case e.owner == 0, e.isRow() && o.own.isEmpty():
	case e.isRow():
		o.ownerRowSeen, o.shared.hasRowInRange = true, o.shared.hasRowInRange || e.joined.has(isPairedWithInsert) // its other records are duplicates
		j.useOwnerAsID(e)
		fallthrough
	default:
		return &o.own, err
	}
	return &o.shared, err
}

// eachSubgroup visits the entries of a join with their parts, and calls end after each part.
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
