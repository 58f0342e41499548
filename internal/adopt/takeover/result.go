package takeover

import (
	"fmt"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/support/quote"
)

// Result says how the rules of one table compare with the old sender.
type Result struct {
	Rows, Same int
	// Differences has the first one in each part of a record.
	Differences []Difference
	// Notes are what differs without harm to most consumers, and Gaps what the records could not show.
	Notes, Gaps []string
	// InsertedStatus and PresentStatus have, by column, the status that most rows with a record have in the binlog and
	// in the table. Either is empty if the rows were not read there.
	InsertedStatus, PresentStatus map[string]string
	Fates                         Fates

	pairs        []*pair
	routed       map[*sarama.ConsumerMessage]bool // the records that have a row whose rule gives their topic
	partitioners PartitionerFit
	otherTopics  bool // some kind of row may go to a topic that was not read
}

// Difference is one part of a record that the relay would send otherwise. Only Values has payloads.
type Difference struct {
	Part   string // such as "topic" or "header id"
	What   string
	Fix    string
	Values string // may be empty
}

// Summary returns the result in one line.
func (r *Result) Summary() string {
	return fmt.Sprintf("%d of %s the same record", r.Same, quote.Counted(r.Rows, "recent row gives", "recent rows give"))
}

// Borrows reports whether the rows have only paired with another table's records, through equal ids or payloads. Its
// rules give their topics, and this table's do not.
func (r *Result) Borrows(other *Result) bool {
	borrowed := 0
	for _, p := range r.pairs {
		if !p.differsIn(topicPart) {
			return false
		}
		if other.routed[p.old] {
			borrowed++
		}
	}
	return 2*borrowed > len(r.pairs)
}

func (c *comparison) routedRecords() map[*sarama.ConsumerMessage]bool {
	routed := map[*sarama.ConsumerMessage]bool{}
	for _, p := range c.best {
		if p != nil && !p.differsIn(topicPart) && !p.differsIn(rowPart) {
			routed[p.old] = true
		}
	}
	return routed
}

func (c *comparison) summarize(pairs []*pair) *Result {
	r := &Result{Rows: len(pairs), Fates: c.fates, pairs: pairs, partitioners: fitPartitioners(pairs)}
	r.routed = c.routedRecords()
	r.notePartitioners()
	var parts []string
	differing := map[string][]*pair{}
	for _, p := range pairs {
		if p.misplacedBy(c.Partitioner) {
			p.differ(partitionPart, fmt.Sprintf("the existing publisher's is %d, and the relay's would be %d",
				p.old.Partition, p.placed[c.Partitioner]))
		}
		if p.cutTrace() != "" && c.IsDebezium(p.rule) {
			p.differ(tracePart, "the existing publisher's traceparent continues the row's trace, and the relay "+
				"would not send it")
		}
		if len(p.differences) == 0 {
			r.Same++
		}
		for _, d := range p.differences {
			if differing[d.part] == nil {
				parts = append(parts, d.part)
			}
			differing[d.part] = append(differing[d.part], p)
		}
	}
	const maxParts = 12
	for _, part := range parts[:min(len(parts), maxParts)] {
		first := differing[part][0]
		d := first.differences[slices.IndexFunc(first.differences, func(d difference) bool { return d.part == part })]
		ofRule := slices.DeleteFunc(slices.Clone(pairs), func(p *pair) bool { return p.rule != first.rule })
		r.Differences = append(r.Differences, Difference{
			Part: part, Values: d.values, Fix: c.fix(r, d, first, newSample(ofRule, false)),
			What: fmt.Sprintf("it differs for %s%s; for row %s in %s partition %d offset %d, %s",
				quote.Count(len(differing[part]), "row"), inMembers(part, differing[part]),
				first.row, first.old.Topic, first.old.Partition, first.old.Offset, d.what),
		})
	}
	r.addNotes(pairs)
	r.InsertedStatus, r.PresentStatus = c.pairedStatus(&c.fromBinlog), c.pairedStatus(&c.fromTable)
	r.otherTopics = c.addGaps(r)
	if c.HasConditions && len(c.inserted) == 0 {
		r.Gaps = append(r.Gaps, "the INSERTs of these rows could not be read from the binlog; "+
			"make sure that when and when_not name no column that the existing publisher updates")
	}
	return r
}

// inMembers says where the values of any of the pairs differ, if they are JSON. It has no member's value.
func inMembers(part string, pairs []*pair) string {
	if part != valuePart {
		return ""
	}

	var paths []string
	for _, p := range pairs {
		paths = append(paths, differingMembers("$", texts{p.old.Value, p.otherValue}, 0)...)
	}
	if len(paths) == 0 {
		return ""
	}
	return ", in " + listed(paths)
}

func (r *Result) notePartitioners() {
	switch fit := r.partitioners; {
	case fit.Proved(), len(fit.Names) == 0:
	case fit.keys == 0:
		r.Notes = append(r.Notes, "the records do not show which partitioner was used, because they have no key or their "+
			"topic has one "+
			"partition")
	default:
		r.Gaps = append(r.Gaps, fmt.Sprintf("the records have too few keys to identify the partitioner; they fit %s",
			strings.Join(fit.Names, " and ")))
	}
}

func (r *Result) addNotes(pairs []*pair) {
	var added, untraced, omitted []string
	respelled := 0
	for _, p := range pairs {
		added, untraced = append(added, p.added...), append(untraced, p.untraced...)
		omitted = append(omitted, p.omitted...)
		if p.respelled {
			respelled++
		}
	}
	if respelled > 0 {
		r.Notes = append(r.Notes, quote.Counted(respelled, "value is", "values are")+
			" the same JSON with different formatting, such as spaces or the order of members")
	}
	if len(added) > 0 {
		r.Notes = append(r.Notes, "the relay adds headers: "+listed(added))
	}
	if len(omitted) > 0 {
		r.Notes = append(r.Notes, "the relay would not send the headers that describe the connector: "+listed(omitted))
	}
	if len(untraced) > 0 {
		r.Notes = append(r.Notes, "the existing publisher's tracing has set headers that the "+
			"relay would not: "+listed(untraced))
	}
}

func listed(names []string) string {
	const most = 8
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	text := fmt.Sprintf("%.400s", strings.Join(names[:min(len(names), most)], ", "))
	if len(names) > most {
		text += fmt.Sprintf(" and %d more", len(names)-most)
	}
	return quote.Terminal(text)
}
