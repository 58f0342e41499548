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

// inferHeaders replaces the guessed headers with those of the records.
func (in *inference) inferHeaders() {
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
		if !fromAgent {
			add(name, in.choose(headerPart+name, guessed[name]).text)
		}
	}
	add(spreadName, spread)

	for _, name := range idHeaders {
		if !slices.Contains(sent, name) {
			add(name, guessed[name])
		}
	}
	in.useCloudEvents(members)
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
