package watch

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// typeName matches the columns that, like the key, may tell rows with equal payloads apart.
var typeName = regexp.MustCompile(`(?i)type|kind|name`)

// choice is a Matching with its evidence.
type choice struct {
	Matching

	records int // of the sample that it explains
	values  int // that are distinct among them
}

// candidates weighs the pairs that the flags allow, the best first.
func (c *chooser) candidates() (all []*evidence) {
	for p, r := range c.roles {
		allowed := cmp.Or(c.given.Column, p.Column) == p.Column && cmp.Or(c.given.Record, p.Record) == p.Record
		if !allowed || r == asDetail && c.given.Record == (Field{}) {
			continue
		}
		if e := c.weigh(p); len(e.matches) > 0 {
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b *evidence) int {
		return cmp.Or(b.values-a.values, len(b.matches)-len(a.matches), b.long-a.long,
			count(b.Record.inHeader())-count(a.Record.inHeader()),
			count(a.Record.inArray())-count(b.Record.inArray()),
			count(a.Column.Path != "")-count(b.Column.Path != ""), comparePairs(a.Pair, b.Pair))
	})
	return all
}

// choose returns the event's id if that is credible, and otherwise the payload, and otherwise an id that is as good.
func (c *chooser) choose() (_ choice, found bool) {
	all := c.candidates()
	first := func(fits func(*evidence) bool) *evidence {
		if i := slices.IndexFunc(all, fits); i >= 0 {
			return all[i]
		}
		return nil
	}
	content := first(func(e *evidence) bool {
		return e.role == asContent && (e.Record == wholeValue || 4*e.values >= len(e.matches) && e.values > 1)
	})
	usable := content != nil && (content.explainsMost() || c.explainsRows(content))
	best := first(func(e *evidence) bool {
		return e.role == asEventID && (!usable || isAsGood(e, content)) && c.isEventID(e, content)
	})
	if best == nil && usable {
		best = content
	}
	if best == nil {
		best = first(func(e *evidence) bool {
			return e.role == asEntityID && e.explainsMost() && e.shared == 0 && !referenceName.MatchString(e.Record.name())
		})
	}
	if best == nil && c.given.Record != (Field{}) && len(all) > 0 {
		best = cmp.Or(first(func(e *evidence) bool { return e.isLong() || c.overlapOf(e).hasWitness() }),
			first(func(e *evidence) bool { return e.role >= asContent }), all[0])
	}
	if best == nil {
		return choice{}, false
	}
	return c.complete(best), true
}

// isAsGood reports whether the records that have a row's payload also have an id, which tells as many of them apart.
func isAsGood(id, content *evidence) bool {
	having := 0
	for _, m := range content.matches {
		_, has := m.record[id.Record]
		having += count(has)
	}
	return nearlyAll(having, len(content.matches)) && nearlyAll(id.values, content.values)
}

// isEventID reports whether the matches of a pair are more than chance. Small integers are equal to many things.
// content is nil unless some records have the payload of a row.
func (c *chooser) isEventID(e, content *evidence) bool {
	if !e.isUnique() && c.given.Column == (Field{}) || referenceName.MatchString(e.Record.name()) {
		return false
	}
	if e.isLong() && e.explainsMost() {
		return true
	}
	agreeing, compared := compareWithContent(e, content)
	if !nearlyAll(agreeing, compared) {
		return false
	}
	// The records that it does not explain may be those of another table, or of rows that were deleted.
	o := c.overlapOf(e)
	confirmed := agreeing > 0 || o.hasWitness()
	switch {
	case e.isLong():
		return confirmed || namesEvent(e.Pair)
	case namesEvent(e.Pair):
		return !c.hasRival(e, o, confirmed) && (confirmed || e.explainsMost())
	}
	return e.explainsMost() && o.hasWitness() && !nearlyAll(o.twice, o.rows)
}

// compareWithContent counts the records that have both an id and the payload of a row, and those for which that row is
// the same.
func compareWithContent(id, content *evidence) (agreeing, compared int) {
	if content == nil {
		return 0, 0
	}
	payloads := map[uint64]bool{}
	for _, m := range content.matches {
		payloads[m.record[content.Record].hash] = true
	}
	for _, m := range id.matches {
		if payloads[m.record[content.Record].hash] {
			compared++
			agreeing += count(slices.ContainsFunc(m.rows, func(row sampled) bool {
				return equalIn(content.Pair, row, m.record)
			}))
		}
	}
	return agreeing, compared
}

// hasRival reports whether another field of the rows, such as the aggregate's id, explains the records' field as well.
// One that has the name of that field wins even if the pair is confirmed.
func (c *chooser) hasRival(e *evidence, o *overlap, confirmed bool) bool {
	sameName := func(p Pair) bool { return strings.EqualFold(p.Column.name(), p.Record.name()) }
	for p := range c.roles {
		if p == e.Pair || p.Record != e.Record {
			continue
		}
		switch rival := c.weigh(p); {
		case !nearlyAll(len(rival.matches), len(e.matches)):
		case sameName(p) && !sameName(e.Pair):
			return true
		case !confirmed && (!rival.isUnique() || !sameName(e.Pair) && !nearlyAll(o.twice, o.rows)):
			return true
		}
	}
	return false
}

// complete adds what else rows and records have in common.
func (c *chooser) complete(e *evidence) choice {
	m := Matching{ID: e.Pair, ByContent: e.role == asContent, given: c.given != Pair{}, short: !e.isLong()}
	if m.ByContent {
		m.Content = c.details(e)
		e = c.weigh(e.Pair, m.Content...)
	} else if e.isUnique() {
		// The content must also be that of the records without the id, which may be an earlier sender's.
		m.Content = slices.DeleteFunc(c.overlapOf(e).usualContent(), func(p Pair) bool {
			return p.Record.inHeader() && !nearlyAll(c.having[p.Record], len(c.records))
		})
	}
	if _, first, isBatch := m.batch(); isBatch { // its key and headers may be those of only one event
		m.Content = slices.DeleteFunc(m.Content, func(p Pair) bool {
			_, isOwn := p.Record.within(first)
			return !isOwn
		})
	}
	m.partial = e.share < 0.9 && !m.given
	return choice{m, len(e.matches), e.values}
}

// details returns the key and the headers that tell equal payloads apart.
func (c *chooser) details(content *evidence) (found []Pair) {
	var pairs []Pair
	for p := range c.roles {
		inKey, isType := p.Record == Field{Part: partKey}, p.Record.inHeader() && typeName.MatchString(p.Column.Part)
		if p.Column.Path == "" && p.Column != content.Column && (inKey || isType) {
			pairs = append(pairs, p)
		}
	}
	slices.SortFunc(pairs, comparePairs)
	for _, p := range pairs {
		contradicts := func(m match) bool {
			only := len(m.rows) == 1 && c.copies[fieldValue{content.Record, m.record[content.Record].hash}] == 1
			return only && !equalIn(p, m.rows[0], m.record)
		}
		taken := slices.ContainsFunc(found, func(other Pair) bool { return other.Record == p.Record })
		if taken || c.weigh(p).values < 2 || slices.ContainsFunc(content.matches, contradicts) {
			continue
		}
		if c.weigh(content.Pair, append(slices.Clone(found), p)...).share >= 0.95*content.share {
			found = append(found, p)
		}
	}
	return found
}

// tried describes the best pairs, for a sample in which none will do.
func (c *chooser) tried() string {
	const shown = 3
	var texts []string
	all := c.candidates()
	for _, e := range all[:min(len(all), shown)] {
		text := fmt.Sprintf("%s as the records' %s fits %d of %d", e.Column, e.Record, len(e.matches), len(c.records))
		switch {
		case !e.explainsMost():
		case e.shared > 0:
			text += ", but different rows share it"
		default:
			text += ", but that may be chance"
		}
		texts = append(texts, text)
	}
	if !slices.ContainsFunc(all, func(e *evidence) bool { return e.role == asEventID }) {
		columns := strings.Join(c.idColumns, " or ")
		if c.given.Column != (Field{}) {
			columns = c.given.Column.String()
		}
		texts = append(texts, "no header, key or JSON member holds a row's "+cmp.Or(columns, "id"))
	}
	if !slices.ContainsFunc(all, func(e *evidence) bool { return e.role == asContent }) {
		texts = append(texts, "no column equals a record's value, or a JSON object in it")
	}
	return strings.Join(texts, "; ")
}

func comparePairs(a, b Pair) int {
	return cmp.Or(
		strings.Compare(a.Record.String(), b.Record.String()), strings.Compare(a.Column.String(), b.Column.String()))
}
