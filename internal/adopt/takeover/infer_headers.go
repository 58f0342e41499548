package takeover

import (
	"bytes"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

const (
	spreadName = "*" // of the header rule that spreads a JSON object
	maxHeaders = 100
)

// idHeaders stay in a rule although the old sender has none, because verify and the inbox find a row's record by them.
var idHeaders = []string{"id", "idempotency_key"}

// inferHeaders replaces the guessed headers with those of the records. It returns the names that no template fits.
func (in *inference) inferHeaders() (unfit []string) {
	guessed := map[string]string{}
	for _, h := range in.rule.Headers {
		guessed[h.Name] = h.Value
	}
	in.rule.Headers = nil
	add := func(name, value string) {
		if value != "" {
			in.rule.Headers = append(in.rule.Headers, config.Header{Name: name, Value: value})
		}
	}

	spread, members := in.findSpread(guessed[spreadName])
	sent := in.headerNames()
	names := slices.DeleteFunc(slices.Clone(sent), func(name string) bool {
		return slices.Contains(members, name) || !canBeNamed(name)
	})
	for _, name := range names[:min(len(names), maxHeaders)] {
		fromAgent := tracingHeader.MatchString(name) && in.best(headerPart+name).reference == ""
		if fromAgent || isContextHeader(name) {
			continue
		}
		value := in.choose(headerPart+name, guessed[name]).text
		add(name, value)
		if value == "" {
			unfit = append(unfit, name)
		}
	}
	add(spreadName, spread)

	for _, name := range idHeaders {
		if !slices.Contains(sent, name) {
			add(name, guessed[name])
		}
	}
	in.useCloudEvents(members)
	return unfit
}

// splitByHeaders adds to the rule of one topic the headers that follow from its routing column, such as a class's name.
// Values of that column with different headers get a rule each.
func (s *sample) splitByHeaders(rule config.Table, r *routing, names []string) (rules []config.Table) {
	if r == nil {
		return []config.Table{rule}
	}

	kinds := s.seriesOf("{" + r.column + "}").texts
	for _, kind := range rule.When[r.column] {
		ofKind := new(sample)
		for i, p := range s.pairs {
			if string(kinds[i]) == kind {
				ofKind.pairs = append(ofKind.pairs, p)
			}
		}

		own := rule
		own.When, own.Headers = map[string][]string{r.column: {kind}}, slices.Clone(rule.Headers)
		for _, name := range names {
			ofPreset := rule.Preset == config.PresetCloudEvents && isEventHeader(name)
			if sent := ofKind.sent(headerPart + name); !ofPreset && isConstant(headerPart+name, sent) {
				own.Headers = append(own.Headers, config.Header{Name: name, Value: literal(string(sent[0]))})
			}
		}

		if i := slices.IndexFunc(rules, func(t config.Table) bool { return slices.Equal(t.Headers, own.Headers) }); i >= 0 {
			rules[i].When[r.column] = append(rules[i].When[r.column], kind)
		} else {
			rules = append(rules, own)
		}
	}
	return rules
}

// canBeNamed reports whether a rule can have a header with this name, and would take the name literally.
func canBeNamed(name string) bool {
	trial := router.Rule{Table: "any.table", Headers: []router.HeaderRule{{Name: name}}}
	_, err := router.New(router.Options{Rules: []router.Rule{trial}})
	return err == nil && isPrintable([]byte(name))
}

// findSpread returns the template of the JSON object whose members are headers, and their names. The guessed one
// stands unless a record contradicts it, or another has more of the headers.
func (s *sample) findSpread(guessed string) (spread string, names []string) {
	spread = guessed
	if one := s.seriesOf(guessed); one != nil {
		var fits bool
		if names, fits = s.spreadOf(one.texts); !fits {
			spread = ""
		}
	}

	for _, one := range s.series {
		isPayload := slices.EqualFunc(one.texts, s.sent(valuePart), watch.SameJSON)
		if one.unfiltered != "" || isPayload {
			continue
		}
		if own, fits := s.spreadOf(one.texts); fits && len(own) > len(names) {
			spread, names = one.template().text, own
		}
	}
	return spread, names
}

// spreadOf returns the names of some objects' members, if each is a header of its row's record.
func (s *sample) spreadOf(objects texts) (names []string, fits bool) {
	for i, object := range objects {
		fits = true
		isObject := jsonpath.Members(bytes.TrimSpace(object), func(quoted, value []byte) {
			name := string(outboxread.Unquoted(quoted))
			sent, has := s.pairs[i].header(name)
			equal := equalHeaders(sent, outboxread.Unquoted(value)) || sent == nil && string(value) == "null"

			fits = fits && has && (equal || tracingHeader.MatchString(name))
			if fits && !slices.Contains(names, name) {
				names = append(names, name)
			}
		})

		isEmpty := slices.Contains([]string{"", "null", "[]"}, string(object))
		if !fits || !isObject && !isEmpty {
			return nil, false
		}
	}
	return names, true
}
