package takeover

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rowid"
)

const (
	maxSources = 500 // of one row
	maxDepth   = 3   // of its JSON members
)

// origin is what can stand between a template's braces.
type origin struct {
	reference  string
	unfiltered string        // the reference without its filters, if it has any
	column     *event.Column // nil for the name of the table or its database
	isMember   bool          // of the column's JSON
}

func (o origin) isColumn() bool { return o.column != nil && !o.isMember && o.unfiltered == "" }

func (o origin) mayBeNull() bool { return o.isMember || o.column != nil && o.column.Nullable }

// source is an origin and its text for one row. A NULL has none.
type source struct {
	origin
	text []byte
}

func (s source) through(filter string, text []byte) source {
	s.unfiltered = s.reference
	s.reference += "|" + filter
	s.text = text
	return s
}

var (
	plainName  = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	notInTopic = regexp.MustCompile(`[^\w.-]+`)
	hexUUID    = regexp.MustCompile(`^(\w{8})(\w{4})(\w{4})(\w{4})(\w{12})$`)
)

// sourcesOf returns a row's columns, then their members, and then what filters make of both. It leaves out the columns
// that a sender changes, because the relay publishes a row before they have their values.
func sourcesOf(row *outboxread.Row, changing []string) []source {
	var columns, members, filtered []source
	for i, cell := range row.Cells {
		c := &row.Table.Columns[i]
		if cell.State != event.CellValue || slices.Contains(changing, c.Name) {
			continue
		}
		text, err := value.AppendDisplayed(nil, c, cell.Raw)
		if err != nil {
			continue
		}

		s := source{origin{reference: c.Name, column: c}, text}
		if !plainName.MatchString(c.Name) {
			s.reference = sqlname.Quote(c.Name)
		}
		root := origin{reference: s.reference + "->>$", column: c, isMember: true}
		columns = append(columns, s)
		members = appendMembers(members, root, text, 0)

		switch {
		case rowid.IsBinary(c) && len(text) == 16:
			filtered = append(filtered, s.uuidForms()...)
		case c.IsJSON() && bytes.HasPrefix(text, []byte(`"`)):
			members = append(members, source{root, outboxread.Unquoted(text)})
		case utf8.Valid(text):
			filtered = append(filtered, s.through("json", jsonpath.AppendQuoted(nil, text)))
		}
	}

	all := slices.Concat(columns, members)
	for _, s := range all {
		filtered = append(filtered, s.textForms()...)
	}
	return append(all, filtered...)
}

func (s source) uuidForms() []source {
	const layout = "%x-%x-%x-%x-%x"
	id := s.text
	return []source{
		s.through("uuid", fmt.Appendf(nil, layout, id[:4], id[4:6], id[6:8], id[8:10], id[10:])),
		s.through("uuid_swapped", fmt.Appendf(nil, layout, id[4:8], id[2:4], id[:2], id[8:10], id[10:])),
		s.through("hex", hex.AppendEncode(nil, id)),
	}
}

// dashed returns 32 hexadecimal digits as a UUID.
func (s source) dashed() source {
	const groups = "$1-$2-$3-$4-$5"
	text := hexUUID.ReplaceAll(s.text, []byte(groups))
	if s.isColumn() && rowid.HoldsHexUUID(s.column) {
		return s.through("uuid", bytes.ToLower(text))
	}
	return s.through("replace:/"+hexUUID.String()+"/"+groups+"/", text)
}

func (s source) textForms() (forms []source) {
	if decoded, err := base64.StdEncoding.AppendDecode(nil, s.text); err == nil && len(decoded) > 0 {
		forms = append(forms, s.through("from_base64", decoded))
	}
	if id, err := hex.AppendDecode(nil, s.text); err == nil && len(id) == 16 {
		forms = append(forms, s.dashed())
	}
	if len(s.text) > shownBytes || !utf8.Valid(s.text) {
		return forms
	}

	forms = append(forms, s.through("lower", bytes.ToLower(s.text)))
	if s.isMember {
		return forms
	}
	topic := s.through("topic", notInTopic.ReplaceAll(s.text, []byte(".")))
	forms = append(forms, s.through("upper", bytes.ToUpper(s.text)), topic)
	return append(forms, topic.through("lower", bytes.ToLower(topic.text)))
}

func appendMembers(all []source, parent origin, document []byte, depth int) []source {
	if depth == maxDepth {
		return all
	}
	jsonpath.Outline(document, func(step string, value []byte) {
		if len(all) < maxSources {
			member := parent
			member.reference += step
			all = append(all, source{member, outboxread.Unquoted(value)})
			all = appendMembers(all, member, value, depth+1)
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
