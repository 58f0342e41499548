package watch

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	maxFields = 100 // that are sampled of one row or record
	// longID is the length from which two ids are not equal by chance.
	longID = 16
)

// eventIDName matches the names that can only mean the id of an event, unlike id or uuid in a payload.
var eventIDName = regexp.MustCompile(`(?i)^(x[-_])?(event|message|msg|outbox|ce)[-_]?(id|uuid|guid)$|^idempotency`)

// Pair is a field of rows and the field of records that has the same value.
type Pair struct {
	Column Field `json:"column"`
	Record Field `json:"record"`
}

// Matching says how rows and records are compared.
type Matching struct {
	ID Pair `json:"id"`
	// Content tells the records of this table from others with the same id.
	Content []Pair `json:"-"`
}

// sampledValue stands for the text of a field.
type sampledValue struct {
	id, loose uint64
	long      bool
}

// sampled is a row or a record.
type sampled map[Field]sampledValue

func (s sampled) add(part string, text []byte) {
	eachField(Field{Part: part}, text, 0, func(f Field, text []byte) {
		if len(s) < maxFields || f.Path == "" {
			s[f] = sampledValue{hashID(text), hashLoosely(text), len(text) >= longID}
		}
	})
}

// occurrence is a field of one sampled record.
type occurrence struct {
	field  Field
	record sampled
}

// chooser finds the event's id in sampled rows and records. It does no I/O.
type chooser struct {
	given     Pair     // either side may be zero
	idColumns []string // that may hold an event's id

	records  int
	byID     map[uint64][]occurrence
	having   map[Field]int // records with the field
	distinct map[Field]int // its values
	frequent map[uint64]int

	rows    int // that have matched anything
	matches map[Pair]*evidence
}

// evidence counts the rows that a Pair matches with a record.
type evidence struct {
	rows      int
	long      int
	confirmed int          // the two have another uncommon value in common
	explained int          // another field of the row has the same value, so the record may carry that one
	content   map[Pair]int // what the confirmed ones have in common
}

func newChooser(given Pair, idColumns []string) *chooser {
	return &chooser{
		given: given, idColumns: idColumns, byID: map[uint64][]occurrence{}, having: map[Field]int{},
		distinct: map[Field]int{}, frequent: map[uint64]int{}, matches: map[Pair]*evidence{},
	}
}

// addRecord must precede the first addRow.
func (c *chooser) addRecord(record sampled) {
	const maxCopies = 8 // of one value in one field
	c.records++
	seen := map[uint64]bool{}
	for f, v := range record {
		if !seen[v.loose] {
			seen[v.loose] = true
			c.frequent[v.loose]++
		}
		if c.given.Record != (Field{}) && f != c.given.Record {
			continue
		}
		c.having[f]++
		copies := 0
		for _, other := range c.byID[v.id] {
			if other.field == f {
				copies++
			}
		}
		if copies == 0 {
			c.distinct[f]++
		}
		if copies < maxCopies {
			c.byID[v.id] = append(c.byID[v.id], occurrence{f, record})
		}
	}
}

func (c *chooser) mayBeID(f Field) bool {
	switch {
	case c.given.Column != (Field{}):
		return f == c.given.Column
	case f.Path != "":
		return eventIDName.MatchString(f.name())
	}
	return slices.Contains(c.idColumns, f.Part)
}

func (c *chooser) addRow(row sampled) {
	matched := map[Pair][]sampled{}
	for column, v := range row {
		if c.mayBeID(column) {
			for _, o := range c.byID[v.id] {
				p := Pair{column, o.field}
				matched[p] = append(matched[p], o.record)
			}
		}
	}
	if len(matched) > 0 {
		c.rows++
	}
	for p, records := range matched {
		if c.matches[p] == nil {
			c.matches[p] = &evidence{content: map[Pair]int{}}
		}
		c.weigh(c.matches[p], row, p.Column, records)
	}
}

func (c *chooser) weigh(e *evidence, row sampled, idColumn Field, records []sampled) {
	id := row[idColumn]
	columns := map[uint64][]Field{}
	for column, v := range row {
		columns[v.loose] = append(columns[v.loose], column)
	}
	confirmed, content := false, map[Pair]bool{}
	for _, record := range records {
		for f, v := range record {
			for _, column := range columns[v.loose] {
				confirmed = confirmed || v.loose != id.loose && c.frequent[v.loose] <= max(c.records/2, 1)
				if column.Path == "" && column != idColumn {
					content[Pair{column, f}] = true
				}
			}
		}
	}
	e.rows++
	e.long += count(id.long)
	e.confirmed += count(confirmed)
	e.explained += count(len(columns[id.loose]) > 1)
	for p := range content {
		e.content[p] += count(confirmed)
	}
}

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}

// credible reports whether the matches of a pair are more than chance. Small integers are equal to many things.
func (c *chooser) credible(p Pair, e *evidence) bool {
	most := func(n int) bool { return 10*n >= 9*e.rows }
	name := p.Record.name()
	named := eventIDName.MatchString(name) ||
		p.Record.inHeader() && (strings.EqualFold(name, "id") || strings.EqualFold(name, p.Column.name()))
	varies := 4*c.distinct[p.Record] >= c.having[p.Record]
	return c.given.Record != (Field{}) || varies && (named || most(e.long) || most(e.confirmed) && !most(e.explained))
}

// choose returns the credible pair that matches the most rows.
func (c *chooser) choose() (m Matching, found bool) {
	pairs := slices.DeleteFunc(slices.Collect(maps.Keys(c.matches)), func(p Pair) bool {
		return !c.credible(p, c.matches[p])
	})
	if len(pairs) == 0 {
		return m, false
	}
	m.ID = slices.MinFunc(pairs, func(a, b Pair) int {
		x, y := c.matches[a], c.matches[b]
		return cmp.Or(y.rows-x.rows, y.long-x.long, count(b.Record.inHeader())-count(a.Record.inHeader()),
			count(a.Column.Path != "")-count(b.Column.Path != ""), comparePairs(a, b))
	})
	m.Content = c.matches[m.ID].usualContent()
	return m, true
}

// usualContent returns what rows have in common with their records. Some of the matches may be another table's
// records with the same id and key, so the value need not be equal in all.
func (e *evidence) usualContent() (content []Pair) {
	for p, rows := range e.content {
		if rows > 0 && (rows == e.confirmed || p.Record == Field{Part: partValue} && 2*rows >= e.confirmed) {
			content = append(content, p)
		}
	}
	slices.SortFunc(content, comparePairs)
	return content
}

func comparePairs(a, b Pair) int {
	return cmp.Or(
		strings.Compare(a.Record.String(), b.Record.String()), strings.Compare(a.Column.String(), b.Column.String()))
}

// forgetRows makes room for the next rows.
func (c *chooser) forgetRows() {
	c.rows = 0
	clear(c.matches)
}
