package watch

import (
	"hash/maphash"
	"regexp"
	"slices"
	"strings"
)

const (
	maxFields = 100 // that are sampled of one row or record
	// longID is the length from which two ids are not equal by chance.
	longID = 16
	// maxKept bounds the sampled rows that are likely to have a sampled record, and likewise the others.
	maxKept = 3000
)

var (
	// eventIDName matches the names that can only mean the id of an event, unlike id or uuid in a payload.
	eventIDName = regexp.MustCompile(`(?i)^(x[-_])?(event|message|msg|outbox|ce)[-_]?(id|uuid|guid)$|^idempotency`)
	plainIDName = regexp.MustCompile(`(?i)^_?(id|uuid|guid)$`)
	anyIDName   = regexp.MustCompile(`(?i)(id|key)$`)
	// referenceName matches the names of fields that have the id of another event.
	referenceName = regexp.MustCompile(`(?i)caus|correlat|parent|prev|trace|span|reply`)
	bodyName      = regexp.MustCompile(`(?i)payload|data|body|content`)
)

// sampledValue stands for the text of a field.
type sampledValue struct {
	hash           uint64
	long, document bool
}

// sampled is the fields of a row or a record.
type sampled map[Field]sampledValue

// add takes the fields in arrays last, so that they crowd out no others.
func (s sampled) add(part string, text []byte) {
	for _, inArray := range []bool{false, true} {
		eachField(Field{Part: part}, text, 0, func(f Field, text []byte) {
			hasRoom := len(s) < maxFields || f.Path == ""
			if hasRoom && f.inArray() == inArray {
				s.set(f, text)
			}
		})
	}
}

func (s sampled) set(f Field, text []byte) {
	if len(text) > 0 {
		s[f] = sampledValue{hashText(text), len(text) >= longID, isDocument(text)}
	}
}

type sampledRecord struct {
	fields sampled
	// cohorts name the parts of the sample that it belongs to, such as the end of a topic. The rows that were read may
	// be those of only one.
	cohorts []string
}

// role is what a pair may be good for. A pair with several has the last.
type role uint8

const (
	noRole     role = iota
	asDetail        // a column that is in the key or a header
	asEntityID      // the long id of an order or the like, which will do if each has one event
	asContent
	asEventID
)

// fieldValue is a value in one field of the records.
type fieldValue struct {
	field Field
	hash  uint64
}

// chooser finds out how to match sampled rows and records. It keeps the rows that add something to what it has seen,
// so it can be shown any number. It does no I/O.
type chooser struct {
	given     Pair     // either side may be zero
	idColumns []string // that may hold an event's id

	records  []sampledRecord
	fieldsOf map[uint64][]Field // of the records that have a value
	copies   map[fieldValue]int
	having   map[Field]int
	cohorts  map[string]int // their sizes

	rows         []sampled
	likely       int // of the rows
	identities   map[uint64]bool
	combinations map[uint64]int // the kept rows with each set of values that records have too
	roles        map[Pair]role

	shown int // the rows that addRow has looked at
	runs  map[Pair]*run
}

func newChooser(given Pair, idColumns []string) *chooser {
	return &chooser{
		given: given, idColumns: idColumns, fieldsOf: map[uint64][]Field{}, copies: map[fieldValue]int{},
		having: map[Field]int{}, cohorts: map[string]int{}, identities: map[uint64]bool{},
		combinations: map[uint64]int{}, roles: map[Pair]role{}, runs: map[Pair]*run{},
	}
}

// addRecord must precede the first addRow.
func (c *chooser) addRecord(record sampled, cohorts ...string) {
	c.records = append(c.records, sampledRecord{record, cohorts})
	for _, cohort := range cohorts {
		c.cohorts[cohort]++
	}
	for f, v := range record {
		c.having[f]++
		c.copies[fieldValue{f, v.hash}]++
		if !slices.Contains(c.fieldsOf[v.hash], f) {
			c.fieldsOf[v.hash] = append(c.fieldsOf[v.hash], f)
		}
	}
}

// addRow takes over a row, which may have been shown before.
func (c *chooser) addRow(row sampled, identity uint64) {
	if c.identities[identity] {
		return
	}
	c.shown++
	var combination uint64
	useful, likely := false, false
	for column, v := range row {
		fields := c.fieldsOf[v.hash]
		if len(fields) == 0 {
			delete(row, column)
		}
		for _, f := range fields {
			p := Pair{column, f}
			r := c.roleOf(p, v)
			if r == noRole {
				continue
			}
			c.roles[p] = max(c.roles[p], r)
			if r == asContent {
				c.extendRun(p)
			}
			combination += combine(v.hash, hashPair(p))
			useful = useful || r > asDetail || namesEvent(p) || f == c.given.Record
			likely = likely || r == asContent || r == asEventID && (v.long || namesEvent(p) || f == c.given.Record)
		}
	}
	kept := len(c.rows) - c.likely
	if likely {
		kept = c.likely
	}
	// A second row with the same values shows that they are no id.
	if useful && kept < maxKept && c.combinations[combination] < 2 {
		c.combinations[combination]++
		c.identities[identity] = true
		c.rows = append(c.rows, row)
		c.likely += count(likely)
	}
}

// A pair is dense if denseHits of denseRows consecutive rows have their content in a sampled record.
const denseHits, denseRows = 16, 20

// run has the numbers of the last rows whose content is in a sampled record.
type run struct {
	last  []int
	dense bool
}

func (c *chooser) extendRun(p Pair) {
	if c.runs[p] == nil {
		c.runs[p] = new(run)
	}
	r := c.runs[p]
	r.last = append(r.last[max(len(r.last)-denseHits+1, 0):], c.shown)
	r.dense = r.dense || len(r.last) == denseHits && c.shown-r.last[0] < denseRows
}

// explainsRows reports whether nearly all rows of some period have their content in a record, however many other
// records the topics have.
func (c *chooser) explainsRows(e *evidence) bool {
	const fewestValues = 5
	r := c.runs[e.Pair]
	return r != nil && e.values >= fewestValues && (r.dense || denseRows*len(r.last) >= denseHits*c.shown)
}

// full reports whether more rows would hardly change the choice.
func (c *chooser) full() bool { return c.likely == maxKept }

func (c *chooser) roleOf(p Pair, v sampledValue) role {
	column, whole := p.Column, p.Column.Path == ""
	isBody := p.Record == wholeValue || v.long && bodyName.MatchString(p.Record.name())
	switch {
	case whole && slices.Contains(c.idColumns, column.Part):
		return asEventID
	case column.inArray() && column != c.given.Column && !eventIDName.MatchString(column.name()):
		return noRole // such as the id of an order's first item
	case p.Record.Part == partValue && (whole && isBody || v.document && strings.Count(column.Path, ".") <= 1):
		return asContent
	case column == c.given.Column:
		return asEventID
	case v.document:
		return noRole
	case !whole && (eventIDName.MatchString(column.name()) || v.long && plainIDName.MatchString(column.name())):
		return asEventID
	case v.long && anyIDName.MatchString(column.name()) && !referenceName.MatchString(column.name()):
		return asEntityID
	case whole && (p.Record.Part != partValue || namesEvent(p)), p.Record == c.given.Record:
		return asDetail
	}
	return noRole
}

// namesEvent reports whether the name of a record's field says that it is the event's id.
func namesEvent(p Pair) bool {
	name := p.Record.name()
	return eventIDName.MatchString(name) ||
		p.Record.inHeader() && (strings.EqualFold(name, "id") || strings.EqualFold(name, p.Column.name()))
}

func hashPair(p Pair) uint64 { return maphash.Comparable(seed, p) }

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}
