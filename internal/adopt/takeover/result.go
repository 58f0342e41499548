package takeover

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// Result says how the rules of one table compare with the old sender.
type Result struct {
	Rows, Same int
	// Differences has the first one in each part of a record.
	Differences []Difference
	// Notes are what differs without harm to most consumers, and Gaps what the records could not show.
	Notes, Gaps []string

	// Topic is set if the old sender has put all recent rows into it, and Rule, which publishes them all, would not.
	Topic string
	Rule  int
	// Partitioners are those that fit every record. PartitionerProved is set if that is one, and not by chance.
	Partitioners      []string
	PartitionerProved bool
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

func (c *comparison) summarize(pairs []*pair) *Result {
	r := &Result{Rows: len(pairs)}
	r.fitPartitioners(pairs)
	var parts []string
	differing := map[string][]*pair{}
	for _, p := range pairs {
		if p.misplacedBy(c.Partitioner) {
			p.differ(partitionPart, fmt.Sprintf("the old sender's is %d, and the relay's would be %d",
				p.old.Partition, p.placed[c.Partitioner]))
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
			Part: part, Values: d.values, Fix: c.fix(r, d, first, ofRule),
			What: fmt.Sprintf("it differs for %s; for row %s in %s partition %d offset %d, %s",
				quote.Count(len(differing[part]), "row"), first.row, first.old.Topic, first.old.Partition, first.old.Offset,
				d.what),
		})
	}
	r.addNotes(pairs)
	otherTopics := c.addGaps(r)
	first := pairs[0]
	elsewhere := func(p *pair) bool { return p != nil && (p.old.Topic != first.old.Topic || p.rule != first.rule) }
	if differing[topicPart] != nil && !otherTopics && !slices.ContainsFunc(c.best, elsewhere) {
		r.Topic, r.Rule = first.old.Topic, first.rule
	}
	return r
}

// fitPartitioners needs enough keys that a sender which places them otherwise would fit by chance less than once in
// a hundred times.
func (r *Result) fitPartitioners(pairs []*pair) {
	chance, keys := 1.0, map[string]bool{}
	for _, p := range pairs {
		if key := p.old.Topic + " " + string(p.hashed); p.hashed != nil && !keys[key] {
			keys[key] = true
			chance /= float64(p.partitions)
		}
	}
	r.Partitioners = slices.DeleteFunc(slices.Clone(partitioners), func(name string) bool {
		return slices.ContainsFunc(pairs, func(p *pair) bool { return p.misplacedBy(name) })
	})
	r.PartitionerProved = len(r.Partitioners) == 1 && chance < 0.01
	switch {
	case r.PartitionerProved, len(r.Partitioners) == 0:
	case len(keys) == 0:
		r.Notes = append(r.Notes, "the records prove no partitioner, because they have no key or their topic has one "+
			"partition")
	default:
		r.Gaps = append(r.Gaps, fmt.Sprintf("the records have too few keys to prove the partitioner; they fit %s",
			strings.Join(r.Partitioners, " and ")))
	}
}

func (r *Result) addNotes(pairs []*pair) {
	var added, untraced []string
	respelled := 0
	for _, p := range pairs {
		added, untraced = append(added, p.added...), append(untraced, p.untraced...)
		if p.respelled {
			respelled++
		}
	}
	if respelled > 0 {
		r.Notes = append(r.Notes, quote.Counted(respelled, "value is", "values are")+
			" the same JSON in other bytes, such as spaces or the order of members")
	}
	if len(added) > 0 {
		r.Notes = append(r.Notes, "the relay adds headers: "+listed(added))
	}
	if len(untraced) > 0 {
		r.Notes = append(r.Notes, "the old sender's tracing has set headers that the relay would not: "+listed(untraced))
	}
}

func listed(names []string) string {
	const most = 8
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	text := fmt.Sprintf("%.400s", strings.Join(names[:min(len(names), most)], ", "))
	if len(names) > most {
		text += fmt.Sprintf(" and %d more", len(names)-most)
	}
	return text
}
