package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"math/bits"

	"outbox-relay/internal/support/extsort"
)

// likeness says how closely some evidence resembles a form.
type likeness uint8

const (
	unlike likeness = iota
	sameID
	sameIDAndKey
	sameContent
	sameContentAndOwner
)

// probe returns the hash that a form shares with evidence of a likeness.
func (e *entry) probe(l likeness) uint64 {
	switch l {
	case sameID:
		return e.identity
	case sameIDAndKey:
		return combine(e.identity, e.key)
	case sameContent:
		return e.content
	default:
		return combine(e.content, e.owner)
	}
}

// accepts reports whether evidence of a likeness is a reason to compare a row in one of its forms.
func (e *entry) accepts(f *entry, l likeness) bool {
	switch {
	case f.shape.has(ignored):
		return false
	case l == sameContentAndOwner:
		return f.owner != 0
	case f.periods&e.due != 0:
		return true
	case l == sameContent: // without an id, a record from before the row's time is that of an equal row
		return f.ids.has(hasID) || f.periods > e.due || !e.isLogged()
	}
	return f.ids.has(hasID) && f.loose.has(looseHeaders|looseValue)
}

func (e *entry) isLogged() bool { return e.kind == kindBinlogRow || e.joined.has(logged) }

// leftOut reports whether the rules drop a row on purpose.
func (e *entry) leftOut() bool {
	return e.shape.has(ignored) || e.shape.has(poison) && e.state.has(dropped)
}

// appendForm appends f, without the forms that it carries, to an entry's forms.
func appendForm(forms []byte, f *entry) []byte {
	alone := *f
	alone.id, alone.forms = nil, nil
	at := len(forms)
	forms = alone.encode(append(forms, 0, 0, 0, 0))
	binary.LittleEndian.PutUint32(forms[at:], uint32(len(forms)-at))
	return forms
}

// appendForms appends e and the forms that it carries to a list.
func (e *entry) appendForms(list []entry) []entry {
	list = append(list, *e)
	for rest := e.forms; len(rest) > 0; {
		size := binary.LittleEndian.Uint32(rest)
		list = append(list, entry{})
		list[len(list)-1].decode(rest[4:size])
		rest = rest[size:]
	}
	return list
}

// assume gives a row another of its forms.
func (e *entry) assume(f *entry) {
	if e.shape.has(poison) {
		e.state &^= dropped
	}
	if f.owner != 0 || f.ids.has(rowID) {
		e.owner = f.owner
	}
	e.ids, e.shape, e.loose = f.ids, f.shape, f.loose
	e.state |= f.state & dropped
	e.fingerprint = f.fingerprint
	e.periods = f.periods
	e.topic, e.partition = f.topic, f.partition
	e.commit, e.server = f.commit, f.server
	e.millis = cmp.Or(f.millis, e.millis)
	e.detail = f.detail
}

// chooser finds out which form of each row Kafka has.
type chooser struct {
	*question
	tables *tableSet

	ctx    context.Context
	probes *sorter // by hash: the evidence, and then the forms that look for it
	rows   *sorter // by row: the probes that have found evidence, and then the row
	out    *sorter
	forms  []entry
}

// chooseForms adds the entries to out, each row in the form that is to be compared.
func (j *joiner) chooseForms(ctx context.Context, out *sorter) error {
	c := chooser{
		question: j.question, tables: j.tables, ctx: ctx, probes: j.newSmallSorter(), rows: j.newSmallSorter(), out: out,
	}
	defer c.probes.Close()
	defer c.rows.Close()
	if err := j.ledger.entries.each(ctx, c.addProbes, nil); err != nil {
		return err
	}
	if err := c.matchProbes(); err != nil {
		return err
	}
	var found [math.MaxUint8 + 1]likeness // by form
	var e entry
	return c.rows.Each(ctx, func(key extsort.Key, data []byte) error {
		if key.Rank == 0 {
			found[data[0]] = max(found[data[0]], likeness(data[1]))
			return nil
		}
		e.decode(data)
		c.choose(&e, found[:])
		clear(found[:])
		return c.pass(&e)
	})
}

func (c *chooser) pass(e *entry) error { return c.out.add(c.ctx, e.content, e.rank(e.origin), e) }

func (c *chooser) addProbes(e *entry) error {
	c.Progress.Count()
	if len(e.forms) == 0 {
		for l := sameID; l <= sameContentAndOwner && !e.isRow() && e.kind != kindOtherSource; l++ {
			if err := c.probes.Add(c.ctx, extsort.Key{Group: e.probe(l)}, nil); err != nil {
				return err
			}
		}
		return c.pass(e)
	}
	c.forms = e.appendForms(c.forms[:0])
	for i := range c.forms {
		for l := sameID; l <= sameContentAndOwner; l++ {
			if !e.accepts(&c.forms[i], l) {
				continue
			}
			key := extsort.Key{Group: c.forms[i].probe(l), Rank: uint64(e.seq)}
			if err := c.probes.Add(c.ctx, key, []byte{byte(i), byte(l)}); err != nil {
				return err
			}
		}
	}
	return c.rows.add(c.ctx, uint64(e.seq), 1, e)
}

func (c *chooser) matchProbes() error {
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
func (c *chooser) choose(e *entry, found []likeness) {
	c.forms = e.appendForms(c.forms[:0])
	// A row's own time is too weak to show that it was left out on purpose, if it may be part of a loss.
	if c.request.Strict || !e.isLogged() && !c.polls() && c.tables.mayBeLost(e, false) {
		e.due |= configured
	}
	best := 0
	for i := range c.forms {
		if cmp.Or(cmp.Compare(found[i], found[best]), e.compareForms(&c.forms[i], &c.forms[best])) > 0 {
			best = i
		}
	}
	chosen := &c.forms[best]
	for i := range c.forms {
		if f := &c.forms[i]; f.periods&e.due != 0 {
			// A polled row that the rules leave out is never marked as published.
			e.history |= when(maybeLeftOut, f.leftOut() && !c.polls()) |
				when(maybeElsewhere, !f.leftOut() && f.topic != chosen.topic)
		}
	}
	e.forms = nil
	if best > 0 {
		e.forms = appendForm(nil, e)
		e.assume(chosen)
	}
}

// compareForms is positive if a row is more likely to need a record in form a than in form b.
func (e *entry) compareForms(a, b *entry) int {
	need := func(f *entry) int {
		switch {
		case f.periods&e.due == 0:
			return 0
		case f.leftOut():
			return 1
		case f.shape.has(poison):
			return 2
		}
		return 3
	}
	firstDue := func(f *entry) int { return bits.TrailingZeros64(uint64(f.periods & e.due)) }
	return cmp.Or(cmp.Compare(need(a), need(b)), cmp.Compare(firstDue(b), firstDue(a)))
}

// prepareRepair gives a row that was compared in an earlier form the one that a repair publishes.
func (j *joiner) prepareRepair(e *entry) {
	compared := *e
	e.assume(&e.appendForms(nil)[1])
	e.detail = compared.detail
	if e.topic != compared.topic {
		e.detail += "; at the time, the row's topic was " + j.topics.list[compared.topic].name
	}
	switch {
	case !j.topics.list[e.topic].Compacted:
	case e.key == compared.key:
		e.shape |= compared.shape & noRepair
	default:
		e.shape |= noRepair
		e.detail += "; --repair skips this row, because its key may have a newer value under the current rules"
	}
}
