package takeover

import (
	"bytes"
	"slices"
	"unicode"
)

// maxSteps bounds the search for a composition.
const maxSteps = 2000

// compositions returns templates of literals and series, such as {aggregate_type}:{aggregate_id}. If all rows have the
// type Order, Order:{aggregate_id} fits as well, and comes second.
func (s *sample) compositions(sent texts) (found []template) {
	if slices.ContainsFunc(sent, func(text []byte) bool { return !isPrintable(text) }) {
		return nil
	}

	var varying, steady []series
	for _, one := range s.series {
		switch {
		case one.texts.hasNull():
		case !one.texts.constant():
			varying = append(varying, one)
		case !one.isMember && isWord(one.texts[0]):
			steady = append(steady, one)
		}
	}

	for _, usable := range [][]series{slices.Concat(varying, steady), varying} {
		c := composer{series: usable, first: sent[0]}
		text, ok := c.compose(sent)

		// A time between literals would fix today's date or offset.
		useful := ok && text != literal(string(sent[0])) && !transient.MatchString(text) && !isoTime.Match(sent[0])
		if t := (template{text: text}); useful && !slices.Contains(found, t) {
			found = append(found, t)
		}
	}
	return found
}

// composer reads the texts of all records at once from left to right, so a match by chance in one row leads nowhere.
type composer struct {
	series []series
	first  []byte // the whole text of the first record
	steps  int
}

// compose returns a template for what is left of each text.
func (c *composer) compose(rest texts) (string, bool) {
	if len(rest[0]) == 0 && rest.constant() {
		return "", true
	}
	c.steps++
	if c.steps > maxSteps {
		return "", false
	}

	for _, one := range c.series {
		after := cutPrefixes(rest, one.texts)
		if after == nil || one.texts.constant() && (c.splitsWord(rest[0]) || c.splitsWord(after[0])) {
			continue
		}
		if tail, ok := c.compose(after); ok {
			return one.template().text + tail, true
		}
	}

	if len(rest[0]) == 0 {
		return "", false
	}
	next := rest[0][:1]
	after := cutPrefixes(rest, slices.Repeat(texts{next}, len(rest)))
	if after == nil {
		return "", false
	}
	tail, ok := c.compose(after)
	return literal(string(next)) + tail, ok
}

// splitsWord reports whether the rest of the first text begins within a word, as the s of orders does.
func (c *composer) splitsWord(rest []byte) bool {
	at := len(c.first) - len(rest)
	if at == 0 || len(rest) == 0 {
		return false
	}
	return unicode.IsLetter(rune(c.first[at-1])) && unicode.IsLower(rune(rest[0]))
}

// cutPrefixes returns nil unless each text begins with its prefix.
func cutPrefixes(all, prefixes texts) texts {
	if !slices.EqualFunc(all, prefixes, bytes.HasPrefix) {
		return nil
	}
	rest := make(texts, len(all))
	for i := range all {
		rest[i] = all[i][len(prefixes[i]):]
	}
	return rest
}
