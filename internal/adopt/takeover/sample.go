package takeover

import (
	"bytes"
	"slices"
	"strings"
)

// texts has one text for each pair of a sample. nil stands for NULL.
type texts [][]byte

func isNull(text []byte) bool { return text == nil }

func (t texts) hasNull() bool { return slices.ContainsFunc(t, isNull) }

func (t texts) allNull() bool { return t[0] == nil && t.constant() }

func (t texts) constant() bool {
	return !slices.ContainsFunc(t, func(text []byte) bool { return !same(text, t[0]) })
}

// series is an origin and its text in each row of a sample.
type series struct {
	origin
	texts texts
}

// sample is the pairs of one rule, at least one, and all that a template can read from their rows.
type sample struct {
	pairs  []*pair
	series []series // columns before members, and each without a filter first
}

// newSample offers the names of the table and its database only to a rule with a pattern.
func newSample(pairs []*pair, isPattern bool) *sample {
	s := &sample{pairs: pairs}
	known := map[string]texts{}
	for i, p := range pairs {
		sources := p.sources
		if isPattern {
			sources = append(slices.Clip(sources),
				source{origin{reference: "@database"}, []byte(p.table.Schema)},
				source{origin{reference: "@table"}, []byte(p.table.Name)})
		}
		for _, one := range sources {
			if known[one.reference] == nil {
				if one.isMember && len(known) > 4*maxSources { // the members' names are data
					continue
				}
				known[one.reference] = make(texts, len(pairs))
				s.series = append(s.series, series{one.origin, known[one.reference]})
			}
			known[one.reference][i] = notNull(one.text)
		}
	}

	s.series = slices.DeleteFunc(s.series, func(one series) bool {
		return one.unfiltered != "" && !isUsefulFilter(known[one.unfiltered], one.texts)
	})
	slices.SortStableFunc(s.series, func(a, b series) int { return a.complexity() - b.complexity() })
	return s
}

func (o origin) complexity() (n int) {
	if o.isMember {
		n += 2 + 2*strings.Count(o.reference, "[") // an array may be empty in later rows
	}
	if o.unfiltered != "" {
		n++
	}
	return n
}

// isUsefulFilter reports whether a filter takes every text, and changes some.
func isUsefulFilter(before, after texts) bool {
	takesAll := slices.EqualFunc(before, after, func(a, b []byte) bool { return isNull(a) == isNull(b) })
	return takesAll && !slices.EqualFunc(before, after, bytes.Equal)
}

func notNull(text []byte) []byte {
	if text == nil {
		return []byte{}
	}
	return text
}

// seriesOf returns the series that a template consists of. It is nil for a column that is NULL in all rows.
func (s *sample) seriesOf(template string) *series {
	template = strings.Replace(template, "->$", "->>$", 1)
	for i := range s.series {
		if template == "{"+s.series[i].reference+"}" {
			return &s.series[i]
		}
	}
	return nil
}

// sent returns a part of each of the old sender's records.
func (s *sample) sent(part string) texts {
	all := make(texts, len(s.pairs))
	for i, p := range s.pairs {
		switch part {
		case topicPart:
			all[i] = []byte(p.old.Topic)
		case keyPart:
			all[i] = p.old.Key
		case valuePart:
			all[i] = p.old.Value
		default:
			all[i], _ = p.header(strings.TrimPrefix(part, headerPart))
		}
	}
	return all
}

// agrees reports whether the compared rule has yielded a part of every record.
func (s *sample) agrees(part string) bool {
	return !slices.ContainsFunc(s.pairs, func(p *pair) bool { return p.differsIn(part) || p.differsIn(rowPart) })
}

// headerNames returns those of all the old sender's records, each once.
func (s *sample) headerNames() (names []string) {
	for _, p := range s.pairs {
		for _, h := range p.old.Headers {
			if name := string(h.Key); !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}
