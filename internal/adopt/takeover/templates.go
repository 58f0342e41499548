package takeover

import (
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/support/quote"
)

// template yields a part of every record of a sample.
type template struct {
	origin // set if it is one reference and nothing else

	text       string
	isConstant bool
	hasOffset  bool // it reads a local time with a fixed offset from UTC
}

func (o origin) template() template { return template{origin: o, text: "{" + o.reference + "}"} }

// literal returns the template that yields a text.
var literal = strings.NewReplacer("{", "{{", "}", "}}").Replace

// templates returns those that yield a part of all records, the likeliest first.
func (s *sample) templates(part string) []template {
	sent := s.sent(part)
	if part != valuePart {
		return s.templatesOf(part, sent)
	}

	if found := s.references(part, sent); len(found) > 0 {
		return found
	}
	if draft, unfit := s.envelope(); draft.text != "" && len(unfit) == 0 {
		return []template{draft}
	}
	return nil
}

// best returns the first of templates, or one without text.
func (s *sample) best(part string) template {
	if found := s.templates(part); len(found) > 0 {
		return found[0]
	}
	return template{}
}

// templatesOf finds the templates of short texts. part names them.
func (s *sample) templatesOf(part string, sent texts) []template {
	found := s.references(part, sent)
	if len(found) == 0 {
		found = s.times(sent)
	}
	if len(found) == 0 {
		found = s.compositions(sent)
	}
	if len(found) == 0 {
		found = s.fallbacks(sent)
	}
	if !isConstant(part, sent) {
		return found
	}

	// A column that is 1 in all rows equals a header "version: 1" by chance.
	byChance := func(t template) bool {
		return t.reference != "" && part != keyPart && !isNamedLike(t.origin, part) && (t.isMember || !isWord(sent[0]))
	}
	at := slices.IndexFunc(found, byChance)
	if at < 0 {
		at = len(found)
	}
	return slices.Insert(found, at, template{text: literal(string(sent[0])), isConstant: true})
}

// references returns the templates that are one series. Those with the part's name come first.
func (s *sample) references(part string, sent texts) []template {
	equal := func(own, old []byte) bool {
		switch {
		case part == keyPart: // its bytes choose the partition
			return same(own, old)
		case old == nil && strings.HasPrefix(part, headerPart): // senders leave out empty headers
			return len(own) == 0
		}
		return same(own, old) || watch.SameJSON(own, old)
	}

	var named, others []template
	for _, one := range s.series {
		switch {
		case !slices.EqualFunc(one.texts, sent, equal):
		case isNamedLike(one.origin, part) && (!one.isMember || len(others) == 0):
			named = append(named, one.template())
		default:
			others = append(others, one.template())
		}
	}
	return append(named, others...)
}

// fallbacks returns the templates that take another series, or a constant, where the first is NULL.
func (s *sample) fallbacks(sent texts) (found []template) {
	equalOrNull := func(a, b []byte) bool { return a == nil || same(a, b) }
	for _, first := range s.series {
		if sent.hasNull() || !first.texts.hasNull() || !slices.EqualFunc(first.texts, sent, equalOrNull) {
			continue
		}
		or := func(fallback string) {
			o := first.origin
			o.reference += "|or:" + fallback
			found = append(found, o.template())
		}

		lacking := make(texts, len(sent))
		for i := range sent {
			if first.texts[i] == nil {
				lacking[i] = sent[i]
			}
		}
		for _, second := range s.series {
			if second.unfiltered == "" && slices.EqualFunc(lacking, second.texts, equalOrNull) {
				or(second.reference)
			}
		}

		lacking = slices.DeleteFunc(lacking, isNull)
		if len(lacking) > 1 && lacking.constant() && !notInTopic.Match(lacking[0]) {
			or("'" + string(lacking[0]) + "'")
		}
	}
	return found
}

const longestLiteral = 250

var (
	// transient matches a time or a UUID. One batch or one process may have put the same into all records.
	transient = regexp.MustCompile(`\d\d:\d\d:\d\d|^1\d{9}(\d{3})*$|^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){4}[[:xdigit:]]{8}$`)
	letters   = regexp.MustCompile(`\pL\pL`)
	nonLetter = regexp.MustCompile(`\PL`)
)

// isConstant reports whether later records can be expected to have the same text as these.
func isConstant(part string, sent texts) bool {
	if !sent.constant() || !isPrintable(sent[0]) {
		return false
	}
	return part == topicPart || len(sent) > 1 && !transient.Match(sent[0])
}

func isPrintable(text []byte) bool {
	return len(text) > 0 && len(text) <= longestLiteral && quote.Terminal(string(text)) == string(text)
}

func isWord(text []byte) bool { return letters.Match(text) }

// isNamedLike reports whether one name ends with the other, as schema_version and the header X-Schema-Version do.
func isNamedLike(o origin, part string) bool {
	fold := func(name string) string { return strings.ToLower(nonLetter.ReplaceAllString(name, "")) }
	own, other := fold(o.reference), fold(strings.TrimPrefix(part, headerPart))
	return own != "" && other != "" && (strings.HasSuffix(own, other) || strings.HasSuffix(other, own))
}
