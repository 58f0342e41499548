package takeover

import (
	"bytes"
	"encoding/base64"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowid"
)

const (
	maxSources = 500 // of one row
	maxDepth   = 3   // of its JSON members
)

// source is what can stand between a template's braces, and its text for one row.
type source struct {
	reference string
	text      []byte
}

var plainName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// sourcesOf returns a row's columns, then their members, and then what filters make of both.
func sourcesOf(row *outboxread.Row) []source {
	var columns, members, filtered []source
	for i, cell := range row.Cells {
		c := &row.Table.Columns[i]
		if cell.State != event.CellValue {
			continue
		}
		text, err := value.Append(nil, c, cell.Raw)
		if err != nil {
			continue
		}
		name := c.Name
		if !plainName.MatchString(name) {
			name = sqlname.Quote(name)
		}
		columns = append(columns, source{name, text})
		members = appendMembers(members, name+"->>$", text, 0)
		switch {
		case rowid.IsBinary(c) && len(text) == 16:
			filtered = append(filtered, source{name + "|uuid", row.AppendText(nil, i)})
		case c.IsJSON() && bytes.HasPrefix(text, []byte(`"`)):
			filtered = append(filtered, source{name + "->>$", outboxread.Unquoted(text)})
		case utf8.Valid(text):
			filtered = append(filtered, source{name + "|json", jsonpath.AppendQuoted(nil, text)})
		}
	}
	all := slices.Concat(columns, members)
	for _, s := range all {
		if decoded, err := base64.StdEncoding.AppendDecode(nil, s.text); err == nil && len(decoded) > 0 {
			filtered = append(filtered, source{s.reference + "|from_base64", decoded})
		}
		if len(s.text) <= shownBytes && utf8.Valid(s.text) {
			filtered = append(filtered, source{s.reference + "|lower", bytes.ToLower(s.text)})
		}
	}
	return append(all, filtered...)
}

func appendMembers(all []source, path string, document []byte, depth int) []source {
	if depth == maxDepth {
		return all
	}
	jsonpath.Members(bytes.TrimSpace(document), func(quoted, value []byte) {
		name := string(outboxread.Unquoted(quoted))
		if !plainName.MatchString(name) {
			name = string(quoted)
		}
		if len(all) < maxSources {
			all = append(all, source{path + "." + name, outboxread.Unquoted(value)})
			all = appendMembers(all, path+"."+name, value, depth+1)
		}
	})
	return all
}

// affinityOf measures how much of a record's key and topic is in a row.
func affinityOf(old *sarama.ConsumerMessage, sources []source) int {
	const shortestName = 4 // a topic contains anything shorter, such as a row's id, by chance
	if inTopic := longestPart([]byte(old.Topic), sources); inTopic >= shortestName {
		return longestPart(old.Key, sources) + inTopic
	}
	return longestPart(old.Key, sources)
}

// longestPart returns the length of the longest source that a text contains.
func longestPart(text []byte, sources []source) (n int) {
	for _, s := range sources {
		if len(s.text) > n && bytes.Contains(text, s.text) {
			n = len(s.text)
		}
	}
	return n
}

var literal = strings.NewReplacer("{", "{{", "}", "}}").Replace

// findTemplates notes how a rule could get each part of the old record from the row.
func (p *pair) findTemplates(sources []source) {
	p.templates = map[string][]string{
		topicPart: templatesOf([]byte(p.old.Topic), sources, true),
		keyPart:   templatesOf(p.old.Key, sources, true),
		valuePart: templatesOf(p.old.Value, sources, false),
	}
	for _, h := range p.old.Headers {
		p.templates[headerPart+string(h.Key)] = templatesOf(h.Value, sources, true)
	}
}

// templatesOf returns the templates that yield a text, the plainest first. With literals they may contain parts of it.
func templatesOf(text []byte, sources []source, literals bool) (found []string) {
	const longest = 250
	for _, s := range sources {
		if text != nil && bytes.Equal(s.text, text) || watch.SameJSON(s.text, text) {
			found = append(found, "{"+s.reference+"}")
		}
	}
	if !literals || len(text) == 0 || len(text) > longest || !utf8.Valid(text) {
		return found
	}
	found = append(found, literal(string(text)))
	for _, s := range sources {
		if before, after, has := bytes.Cut(text, s.text); has && len(s.text) > 0 && len(s.text) < len(text) {
			found = append(found, literal(string(before))+"{"+s.reference+"}"+literal(string(after)))
		}
	}
	return found
}

// commonTemplate returns the first template that yields a part for all the pairs whose old records have it, or "".
func commonTemplate(pairs []*pair, part string) string {
	var common []string
	first := true
	for _, p := range pairs {
		own, has := p.templates[part]
		switch {
		case !has, part == keyPart && p.old.Key == nil, part == valuePart && p.old.Value == nil:
		case first:
			common, first = slices.Clone(own), false
		default:
			common = slices.DeleteFunc(common, func(template string) bool { return !slices.Contains(own, template) })
		}
	}
	if len(pairs) == 1 && part != topicPart { // a constant fits any single record
		common = slices.DeleteFunc(common, func(template string) bool { return !strings.Contains(template, "{") })
	}
	if len(common) == 0 {
		return ""
	}
	return common[0]
}
