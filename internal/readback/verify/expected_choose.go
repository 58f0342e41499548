package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"math/bits"

	"outbox-relay/internal/support/extsort"
)

// After a change of the rules, a row can have several expected records (expected.go), but the comparison works with one
// per row. This file picks the expected record that is most similar to something in Kafka. If Kafka has nothing
// similar, it picks the one that the rules of the row's time demand. For example, a row is expected in "orders" under
// the old rules and in "orders.v2" under today's. If only "orders" has a record with the row's id, the row is compared
// there.
//
// The entries do not fit in memory, so the lookup is done by sorting. Records and expected records each add one small
// item, called a probe, for each level of similarity. Equal probes sort next to each other, and each match is then
// sorted back to its row. Here, "records" includes dead letters and INSERTs in flight. joinByContent runs this step
// first if any row has alternatives.

// similarity says how closely a record, a dead letter or an INSERT in flight matches an expected record. A higher value
// is a closer match.
type similarity uint8

const (
	notSimilar similarity = iota
	sameID
	sameIDAndKey
	sameContent
	sameContentAndOwner // the record's position header also names the row's table and primary key
)

// similarityHash returns a hash that two entries share if they are similar at the given level.
func (e *entry) similarityHash(level similarity) uint64 {
	switch level {
	case sameID:
		return e.identity
	case sameIDAndKey:
		return combineHashes(e.identity, e.key)
	case sameContent:
		return e.content
	default:
		return combineHashes(e.content, e.owner)
	}
}

// acceptsSimilarity reports whether a match at the given level is enough reason to compare row e by its expected
// record f. f is "from the row's time" if its rules applied in a period in which the relay may have read the row. The
// first case that applies decides:
//  1. No rule of f's periods matches the row. No record can then come from those rules.
//  2. The record is equal and names the row as its owner. That is enough in any period, if f has an owner.
//  3. f is from the row's time. Any other similarity is then enough.
//  4. f is from another time, and the record is equal. That is enough, unless the record must be another row's.
//  5. f is from another time, and only the id or the id and the key match. That is rarely enough.
func (e *entry) acceptsSimilarity(f *entry, level similarity) bool {
	switch {
	case f.routing.has(matchesNoRule):
		return false
	case level == sameContentAndOwner:
		return f.owner != 0
	case f.periods&e.expectedPeriods != 0:
		return true
	case level == sameContent:
		// With an id, an equal record is enough. Without one, an equal record under rules from before the row's INSERT
		// belongs to another, equal row. Later rules are plausible, because a replay may have published the row again. The
		// two sets share no period here, so the greater set has the latest period. Without its INSERT, the row's own period
		// is uncertain, so earlier rules are accepted too.
		return f.ids.has(hasID) || f.periods > e.expectedPeriods || !e.hasBinlogInsert()
	}
	// The id alone is enough only if either the headers or the value of f cannot be built exactly, so that no record could
	// be equal to f.
	return f.ids.has(hasID) && f.inexact.has(headersMayDiffer|valueMayDiffer)
}

// hasBinlogInsert reports whether the row's INSERT was read from the binlog, which dates the row reliably.
func (e *entry) hasBinlogInsert() bool {
	return e.kind == kindBinlogRow || e.joined.has(isPairedWithInsert)
}

// isLeftOutByRules reports whether the rules omit a row on purpose: no rule matches it, or it is a poison row that was
// skipped.
func (e *entry) isLeftOutByRules() bool {
	return e.routing.has(matchesNoRule) || e.routing.has(isPoison) && e.state.has(isFailedOrSkipped)
}

// packAlternative appends the encoding of f to packed, after a four-byte length that includes itself. The id and f's
// own alternatives are omitted.
func packAlternative(packed []byte, f *entry) []byte {
	alone := *f
	alone.id, alone.packedAlternatives = nil, nil

	at := len(packed)
	packed = alone.encode(append(packed, 0, 0, 0, 0))
	binary.LittleEndian.PutUint32(packed[at:], uint32(len(packed)-at))
	return packed
}

// appendAllExpected appends e to list, followed by the alternatives that are packed in e. The first appended entry is a
// copy of e, and stands for the expected record that e currently holds.
func (e *entry) appendAllExpected(list []entry) []entry {
	list = append(list, *e)
	for rest := e.packedAlternatives; len(rest) > 0; {
		size := binary.LittleEndian.Uint32(rest)
		list = append(list, entry{})
		list[len(list)-1].decode(rest[4:size])
		rest = rest[size:]
	}
	return list
}

// switchToAlternative makes f the expected record of row e. The fields that describe the row itself stay as they are,
// and so does packedAlternatives.
//
// The exception is isFailedOrSkipped, which has two sources: the row is marked as failed in its table, or it is a
// poison row under rules with the policy skip. The second source depends on the rules.
func (e *entry) switchToAlternative(f *entry) {
	if e.routing.has(isPoison) {
		e.state &^= isFailedOrSkipped // it may have come from the poison policy of the rules that are being replaced
	}
	// If f has the row's id, f's owner applies even if it is 0, which means that the id is used instead.
	if f.owner != 0 || f.ids.has(hasRowID) {
		e.owner = f.owner
	}

	e.ids, e.routing, e.inexact = f.ids, f.routing, f.inexact
	e.state |= f.state & isFailedOrSkipped
	e.fingerprint = f.fingerprint
	e.periods = f.periods
	e.topic, e.partition = f.topic, f.partition
	e.gtidNumber, e.gtidServer = f.gtidNumber, f.gtidServer
	e.kafkaMillis = cmp.Or(f.kafkaMillis, e.kafkaMillis) // an alternative has 0 if its timestamp is the row's
	e.detail = f.detail
}

// expectedChooser picks one expected record for each row.
type expectedChooser struct {
	*runParams
	tables *tableSet

	ctx context.Context
	// probes is grouped by similarityHash. The probes of records have rank 0 and sort first. The probe of an expected
	// record has its row's seq as its rank, and two bytes of data: its index within the row, and the similarity. One byte
	// is enough for the index, because there are at most 64 periods.
	probes *entrySorter
	// rows is grouped by the seq of a row. The data of the probes that matched has rank 0, and the row has rank 1.
	rows     *entrySorter
	out      *entrySorter // receives the result
	expected []entry      // a buffer for the expected records of one row
}

// chooseExpectedRecords copies all entries of the comparison to out, and gives each row the expected record by which it
// is to be compared. It has three steps:
//  1. addProbes fills c.probes, and sets the rows with alternatives aside in c.rows.
//  2. matchProbes adds the matches to c.rows, where they sort just before their row.
//  3. The loop below collects the matches of each row, and calls choose.
func (j *joiner) chooseExpectedRecords(ctx context.Context, out *entrySorter) error {
	c := expectedChooser{
		runParams: j.runParams, tables: j.tables, ctx: ctx, probes: j.newSmallSorter(), rows: j.newSmallSorter(), out: out,
	}
	defer c.probes.Close()
	defer c.rows.Close()

	if err := j.store.entries.each(ctx, c.addProbes, nil); err != nil {
		return err
	}
	if err := c.matchProbes(); err != nil {
		return err
	}

	var found [math.MaxUint8 + 1]similarity // the best match for each expected record of the current row
	var e entry
	return c.rows.Each(ctx, func(key extsort.Key, data []byte) error {
		if key.Rank == 0 {
			found[data[0]] = max(found[data[0]], similarity(data[1]))
			return nil
		}

		e.decode(data)
		c.choose(&e, found[:])
		clear(found[:])
		return c.emit(&e)
	})
}

// emit adds e to the output, in the order that the join by content needs.
func (c *expectedChooser) emit(e *entry) error {
	return c.out.add(c.ctx, e.content, e.rank(e.origin), e)
}

// addProbes adds the probes of one entry. A row with alternatives then waits in c.rows, and every other entry goes
// straight to the output. Records of other sources, and rows without alternatives, need no probes.
func (c *expectedChooser) addProbes(e *entry) error {
	c.Progress.Count()

	if len(e.packedAlternatives) == 0 {
		for level := sameID; level <= sameContentAndOwner && !e.isRow() && e.kind != kindForeignRecord; level++ {
			if err := c.probes.Add(c.ctx, extsort.Key{Group: e.similarityHash(level)}, nil); err != nil {
				return err
			}
		}
		return c.emit(e)
	}

	c.expected = e.appendAllExpected(c.expected[:0])
	for i := range c.expected {
		for level := sameID; level <= sameContentAndOwner; level++ {
			if !e.acceptsSimilarity(&c.expected[i], level) {
				continue
			}
			key := extsort.Key{Group: c.expected[i].similarityHash(level), Rank: uint64(e.seq)}
			if err := c.probes.Add(c.ctx, key, []byte{byte(i), byte(level)}); err != nil {
				return err
			}
		}
	}

	return c.rows.add(c.ctx, uint64(e.seq), 1, e)
}

// matchProbes adds to c.rows each probe of an expected record that has the same hash as the probe of some record.
func (c *expectedChooser) matchProbes() error {
	var present uint64 // the hash of the last record's probe
	return c.probes.Each(c.ctx, func(key extsort.Key, data []byte) error {
		if key.Rank == 0 {
			present = key.Group
		} else if key.Group == present {
			return c.rows.Add(c.ctx, extsort.Key{Group: key.Rank}, data)
		}
		return nil
	})
}

// choose switches row e to its best expected record. found has the best similarity for each of them, in the order of
// appendAllExpected.
//
// If an alternative is chosen, the primary expected record becomes the row's only alternative, so that a repair can
// switch back to it. Otherwise the row keeps no alternatives.
func (c *expectedChooser) choose(e *entry, found []similarity) {
	c.expected = e.appendAllExpected(c.expected[:0])

	// Earlier rules may have ignored the row, which would explain its absence. In two cases that explanation is not
	// accepted, so the row is also expected under today's rules:
	//   - The request is strict.
	//   - In binlog mode, an open possible loss may include the row, and only the row's time column says which rules
	//     applied, because the INSERT was not read. That time may be hours off.
	if c.request.Strict || !e.hasBinlogInsert() && !c.isPolling() && c.tables.isCoveredByLoss(e, inexactTime) {
		e.expectedPeriods |= configuredPeriod
	}

	// The closest match in Kafka wins, and compareLikelihood breaks ties. Index 0 is the primary expected record.
	best := 0
	for i := range c.expected {
		if cmp.Or(cmp.Compare(found[i], found[best]), e.compareLikelihood(&c.expected[i], &c.expected[best])) > 0 {
			best = i
		}
	}

	chosen := &c.expected[best]
	// Record what the other rules of the row's time would have done, because that may explain the row's absence.
	for i := range c.expected {
		if f := &c.expected[i]; f.periods&e.expectedPeriods != 0 {
			// In poll mode, a row that the rules omit is never marked as published. A marked row was therefore not omitted.
			e.history |= factIf(mayHaveBeenLeftOut, f.isLeftOutByRules() && !c.isPolling()) |
				factIf(mayBeInOtherTopic, !f.isLeftOutByRules() && f.topic != chosen.topic)
		}
	}

	e.packedAlternatives = nil
	if best > 0 {
		e.packedAlternatives = packAlternative(nil, e)
		e.switchToAlternative(chosen)
	}
}

// compareLikelihood returns a positive number if Kafka is more likely to have expected record a of row e than b, and a
// negative number for the reverse. Rules from the row's time rank above other rules, and among them, rules that publish
// the row rank highest. In a tie, the earlier period wins.
func (e *entry) compareLikelihood(a, b *entry) int {
	// need ranks f by how strongly its rules demand a record. A poison row that was not skipped ranks in between.
	need := func(f *entry) int {
		switch {
		case f.periods&e.expectedPeriods == 0:
			return 0
		case f.isLeftOutByRules():
			return 1
		case f.routing.has(isPoison):
			return 2
		}
		return 3
	}

	firstExpectedPeriod := func(f *entry) int { return bits.TrailingZeros64(uint64(f.periods & e.expectedPeriods)) }
	return cmp.Or(cmp.Compare(need(a), need(b)), cmp.Compare(firstExpectedPeriod(b), firstExpectedPeriod(a)))
}

// switchToRepairRecord takes a missing or different row that was compared by an alternative, and switches it back to
// its primary expected record, which a repair publishes. The caller must check that e.packedAlternatives is not empty.
func (j *joiner) switchToRepairRecord(e *entry) {
	compared := *e
	// Index 0 is e itself, and index 1 is its only alternative, which choose has set to the primary expected record.
	e.switchToAlternative(&e.appendAllExpected(nil)[1])
	e.detail = compared.detail
	if e.topic != compared.topic {
		e.detail += "; at the time, the row's topic was " + j.topics.list[compared.topic].name
	}

	// In a compacted topic, a repair must not overwrite a newer value. That was checked only for the key that was
	// compared.
	switch {
	case !j.topics.list[e.topic].Compacted:
	case e.key == compared.key:
		e.routing |= compared.routing & mustNotBeRepaired
	default:
		e.routing |= mustNotBeRepaired
		e.detail += "; --repair skips this row, because its key may have a newer value under the current rules"
	}
}
