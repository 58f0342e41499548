package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"math/bits"

	"outbox-relay/internal/support/extsort"
)

// similarity says how closely some evidence resembles a form.
type similarity uint8

const (
	notSimilar similarity = iota
	sameID
	sameIDAndKey
	sameContent
	sameContentAndOwner
)

// similarityHash returns the hash that a form shares with evidence of a likeness.
func (e *entry) similarityHash(l similarity) uint64 {
	switch l {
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

// acceptsSimilarity reports whether evidence of a likeness is a reason to compare a row in one of its forms.
func (e *entry) acceptsSimilarity(f *entry, l similarity) bool {
	switch {
	case f.routing.has(matchesNoRule):
		return false
	case l == sameContentAndOwner:
		return f.owner != 0
	case f.periods&e.expectedPeriods != 0:
		return true
	case l == sameContent: // without an id, a record from before the row's time is that of an equal row
		return f.ids.has(hasID) || f.periods > e.expectedPeriods || !e.hasBinlogInsert()
	}
	return f.ids.has(hasID) && f.inexact.has(headersMayDiffer|valueMayDiffer)
}

func (e *entry) hasBinlogInsert() bool {
	return e.kind == kindBinlogRow || e.joined.has(isPairedWithInsert)
}

// isLeftOutByRules reports whether the rules drop a row on purpose.
func (e *entry) isLeftOutByRules() bool {
	return e.routing.has(matchesNoRule) || e.routing.has(isPoison) && e.state.has(isFailedOrSkipped)
}

// packAlternative appends f, without the forms that it carries, to an entry's forms.
func packAlternative(packed []byte, f *entry) []byte {
	alone := *f
	alone.id, alone.packedAlternatives = nil, nil
	at := len(packed)
	packed = alone.encode(append(packed, 0, 0, 0, 0))
	binary.LittleEndian.PutUint32(packed[at:], uint32(len(packed)-at))
	return packed
}

// appendAllExpected appends e and the forms that it carries to a list.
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

// switchToAlternative gives a row another of its forms.
func (e *entry) switchToAlternative(f *entry) {
	if e.routing.has(isPoison) {
		e.state &^= isFailedOrSkipped
	}
	if f.owner != 0 || f.ids.has(hasRowID) {
		e.owner = f.owner
	}
	e.ids, e.routing, e.inexact = f.ids, f.routing, f.inexact
	e.state |= f.state & isFailedOrSkipped
	e.fingerprint = f.fingerprint
	e.periods = f.periods
	e.topic, e.partition = f.topic, f.partition
	e.gtidNumber, e.gtidServer = f.gtidNumber, f.gtidServer
	e.millis = cmp.Or(f.millis, e.millis)
	e.detail = f.detail
}

// expectedChooser finds out which form of each row Kafka has.
type expectedChooser struct {
	*runParams
	tables *tableSet

	ctx      context.Context
	probes   *entrySorter // by hash: the evidence, and then the forms that look for it
	rows     *entrySorter // by row: the probes that have found evidence, and then the row
	out      *entrySorter
	expected []entry
}

// chooseExpectedRecords adds the entries to out, each row in the form that is to be compared.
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
	var found [math.MaxUint8 + 1]similarity // by form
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

func (c *expectedChooser) emit(e *entry) error {
	return c.out.add(c.ctx, e.content, e.rank(e.origin), e)
}

func (c *expectedChooser) addProbes(e *entry) error {
	c.Progress.Count()
	if len(e.packedAlternatives) == 0 {
		for l := sameID; l <= sameContentAndOwner && !e.isRow() && e.kind != kindOtherSource; l++ {
			if err := c.probes.Add(c.ctx, extsort.Key{Group: e.similarityHash(l)}, nil); err != nil {
				return err
			}
		}
		return c.emit(e)
	}
	c.expected = e.appendAllExpected(c.expected[:0])
	for i := range c.expected {
		for l := sameID; l <= sameContentAndOwner; l++ {
			if !e.acceptsSimilarity(&c.expected[i], l) {
				continue
			}
			key := extsort.Key{Group: c.expected[i].similarityHash(l), Rank: uint64(e.seq)}
			if err := c.probes.Add(c.ctx, key, []byte{byte(i), byte(l)}); err != nil {
				return err
			}
		}
	}
	return c.rows.add(c.ctx, uint64(e.seq), 1, e)
}

func (c *expectedChooser) matchProbes() error {
	var present uint64
	return c.probes.Each(c.ctx, func(key extsort.Key, data []byte) error {
		if key.Rank == 0 {
			present = key.Group
		} else if key.Group == present {
			return c.rows.Add(c.ctx, extsort.Key{Group: key.Rank}, data)
		}
		return nil
	})
}

// choose gives a row the form that Kafka has or, failing that, should have. If that is not the form of a repair, the
// row then carries that one.
func (c *expectedChooser) choose(e *entry, found []similarity) {
	c.expected = e.appendAllExpected(c.expected[:0])
	// A row's own time is too weak to show that it was left out on purpose, if it may be part of a loss.
	if c.request.Strict || !e.hasBinlogInsert() && !c.isPolling() && c.tables.isCoveredByLoss(e, false) {
		e.expectedPeriods |= configuredPeriod
	}
	best := 0
	for i := range c.expected {
		if cmp.Or(cmp.Compare(found[i], found[best]), e.compareLikelihood(&c.expected[i], &c.expected[best])) > 0 {
			best = i
		}
	}
	chosen := &c.expected[best]
	for i := range c.expected {
		if f := &c.expected[i]; f.periods&e.expectedPeriods != 0 {
			// A polled row that the rules leave out is never marked as published.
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

// compareLikelihood is positive if a row is more likely to need a record in form a than in form b.
func (e *entry) compareLikelihood(a, b *entry) int {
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

// switchToRepairRecord gives a row that was compared in an earlier form the one that a repair publishes.
func (j *joiner) switchToRepairRecord(e *entry) {
	compared := *e
	e.switchToAlternative(&e.appendAllExpected(nil)[1])
	e.detail = compared.detail
	if e.topic != compared.topic {
		e.detail += "; at the time, the row's topic was " + j.topics.list[compared.topic].name
	}
	switch {
	case !j.topics.list[e.topic].Compacted:
	case e.key == compared.key:
		e.routing |= compared.routing & mustNotBeRepaired
	default:
		e.routing |= mustNotBeRepaired
		e.detail += "; --repair skips this row, because its key may have a newer value under the current rules"
	}
}
