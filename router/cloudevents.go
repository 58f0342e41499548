package router

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"outbox-relay/binlog/event"
)

// CloudEvents are the options of the cloudevents preset, which produces CloudEvents 1.0 in its Kafka protocol binding.
// Attribute values are templates, as in [Rule]. The event's data is the rule's Value, and its key is the rule's Key.
type CloudEvents struct {
	// Mode is binary (the default) or structured. In binary mode the attributes are headers and the data is the value. In
	// structured mode the value is a JSON object that holds both.
	Mode string `json:"Mode"`
	// ID, Source and Type are required by the specification. A NULL or empty one is poison. Without ID, the id is the
	// table's idempotency key if every row has one, and otherwise the row's id.
	ID     string `json:"ID"`
	Source string `json:"Source"`
	Type   string `json:"Type"`
	// SourcePrefix followed by the table's name is the source if Source is empty.
	SourcePrefix string `json:"SourcePrefix"`
	// Subject and DataSchema are omitted if they are unset, or NULL or empty in a row.
	Subject    string `json:"Subject"`
	DataSchema string `json:"DataSchema"`
	// DataContentType is the media type of the data; empty omits it. A structured event embeds data of a JSON type
	// unchanged.
	DataContentType string `json:"DataContentType"`
	// Extensions are additional attributes, omitted if NULL or empty. Names consist of a-z and 0-9.
	Extensions []HeaderRule `json:"Extensions"`
}

// defaultCloudEvents returns the options of a rule that sets none.
func defaultCloudEvents(table TableName) *CloudEvents {
	return &CloudEvents{Source: "/" + escaped(table.String()), Type: "{event_type}",
		Subject: "{aggregate_id}", DataContentType: "application/json"}
}

// escaped percent-encodes text for a URI path. Braces are encoded too, so the result is also a valid template.
func escaped(text string) string {
	var b strings.Builder
	for i := range len(text) {
		c := text[i]
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.IndexByte("-._~", c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}

// Fixed names and texts of the specification and its Kafka binding.
const (
	attributePrefix       = "ce_"
	contentTypeHeader     = "content-type"
	structuredContentType = "application/cloudevents+json; charset=UTF-8"
	specVersion           = "1.0"
	maxExtensionName      = 20 // the specification's recommendation
)

// cloudEvents are validated CloudEvents options.
type cloudEvents struct {
	structured  bool
	choosesID   bool // the rule names neither the id nor the id's column, so the table's columns decide
	contentType string
	member      string      // the content type as a member of a structured event
	json        bool        // the content type is a JSON type
	before      []attribute // the attributes written before time
	after       []attribute // the attributes written after time
}

// attribute is one context attribute.
type attribute struct {
	name     string // without the ce_ prefix of its header
	header   string
	value    template
	required bool
	uri      bool
	field    string
}

// reservedAttributes are the names that no extension may have.
var reservedAttributes = map[string]bool{"id": true, "source": true, "type": true, "subject": true,
	"time": true, "specversion": true, "dataschema": true, "datacontenttype": true, "data": true, "data_base64": true}

func (c *compiler) cloudEvents(in Rule, table TableName) *cloudEvents {
	o := in.CloudEvents
	if o == nil {
		o = defaultCloudEvents(table)
	} else if o.Source == "" && o.SourcePrefix != "" {
		named := *o
		named.Source = o.SourcePrefix + escaped(table.String())
		o = &named
	}
	structured := c.choice("cloudevents.mode", o.Mode, "binary", "structured") == "structured"
	out := &cloudEvents{structured: structured, contentType: o.DataContentType, json: isJSONMedia(o.DataContentType)}
	_, renamesID := c.renamed["id"]
	out.choosesID = o.ID == "" && !renamesID
	if err := checkAttribute([]byte(o.DataContentType)); err != nil && o.DataContentType != "" {
		c.fault("cloudevents.data_content_type", "%v", err)
	}
	if o.DataContentType != "" {
		out.member = string(appendQuoted([]byte(`,"datacontenttype":`), []byte(o.DataContentType)))
	}
	for _, a := range []struct {
		name, field, text string
		required, uri     bool
	}{
		{"id", "id", cmp.Or(o.ID, "{id}"), true, false},
		{"source", "source", o.Source, true, true}, {"type", "type", o.Type, true, false},
		{"subject", "subject", o.Subject, false, false}, {"dataschema", "data_schema", o.DataSchema, false, true},
	} {
		field := "cloudevents." + a.field
		if a.required && a.text == "" {
			c.fault(field, "missing: every event needs one")
		}
		if a.text == "" {
			continue
		}
		one := c.attribute(a.name, field, a.text, a.uri)
		one.required = a.required
		if a.name == "dataschema" {
			out.after = append(out.after, one)
		} else {
			out.before = append(out.before, one)
		}
	}
	seen := map[string]bool{}
	for i, e := range o.Extensions {
		field := fmt.Sprintf("cloudevents.extensions[%d]", i)
		switch {
		case !extensionName(e.Name):
			c.fault(field+".name", "%q is not a valid attribute name: use 1 to %d of a-z and 0-9", e.Name, maxExtensionName)
		case reservedAttributes[e.Name]:
			c.fault(field+".name", "%s is a reserved CloudEvents attribute", e.Name)
		case seen[e.Name]:
			c.fault(field+".name", "%s is listed twice", e.Name)
		}
		seen[e.Name] = true
		out.after = append(out.after, c.attribute(e.Name, field+".value", e.Value, false))
	}
	for i, h := range in.Headers {
		if strings.HasPrefix(h.Name, attributePrefix) || strings.EqualFold(h.Name, contentTypeHeader) {
			c.fault(fmt.Sprintf("headers[%d].name", i), "%s is a header of the preset: set an option of cloudevents", h.Name)
		}
	}
	return out
}

func (c *compiler) attribute(name, field, text string, uri bool) attribute {
	t, err := parseTemplate(text)
	if err != nil {
		c.fault(field, "%v", err)
	}
	for _, p := range t.parts {
		check := checkAttribute
		if uri {
			check = checkURI
		}
		if err := check([]byte(p.literal)); err != nil && p.column == "" {
			c.fault(field, "%v", err)
		}
	}
	return attribute{name: name, header: attributePrefix + name, value: c.rename(t), uri: uri, field: field}
}

func extensionName(name string) bool {
	return name != "" && len(name) <= maxExtensionName && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}

// isJSONMedia reports whether a media type is JSON by section 3.1 of the JSON event format: its subtype is json or ends
// in +json.
func isJSONMedia(contentType string) bool {
	media, _, _ := strings.Cut(contentType, ";")
	_, sub, ok := strings.Cut(strings.ToLower(strings.TrimSpace(media)), "/")
	return ok && (sub == "json" || strings.HasSuffix(sub, "+json"))
}

var (
	errNotUTF8   = errors.New("it is not valid UTF-8")
	errControl   = errors.New("it contains a control character")
	errNoURI     = errors.New("it contains a character that a URI must percent-encode")
	errNoJSON    = errors.New("it is not JSON, but cloudevents.data_content_type is a JSON type")
	errNotAsText = errors.New("it is not valid UTF-8; only a single binary column is sent as data_base64")
)

// checkAttribute checks that text is a String as the specification defines it.
func checkAttribute(text []byte) error {
	if !utf8.Valid(text) {
		return errNotUTF8
	}
	for i, b := range text {
		// U+0000 to U+001F, U+007F, and U+0080 to U+009F, which are C2 80 to C2 9F.
		if b < ' ' || b == 0x7f || b == 0xc2 && text[i+1] < 0xa0 {
			return errControl
		}
	}
	return nil
}

// checkURI checks that text has only the characters of a URI reference (RFC 3986, section 2). It does not check the
// structure.
func checkURI(text []byte) error {
	for _, b := range text {
		if b <= ' ' || b >= 0x7f || strings.IndexByte("\"<>\\^`{|}", b) >= 0 {
			return errNoURI
		}
	}
	return nil
}

// boundCloudEvents are cloudEvents with the columns of one version of the table.
type boundCloudEvents struct {
	*cloudEvents
	before, after []boundAttribute
	data          dataForm
}

type boundAttribute struct {
	*attribute
	value boundTemplate
}

// dataForm is how a structured event encodes its data.
type dataForm uint8

const (
	dataJSON    dataForm = iota // a JSON column, unchanged
	dataChecked                 // text that must be valid JSON, unchanged
	dataString                  // text, as a JSON string
	dataBase64                  // bytes
)

func (x *binder) cloudEvents(r *rule, value boundTemplate) *boundCloudEvents {
	in := r.cloudEvents
	out := &boundCloudEvents{cloudEvents: in}
	bind := func(list []attribute) (bound []boundAttribute) {
		for i := range list {
			t := list[i].value
			if list[i].name == "id" && x.keyIsEventID(r) {
				t = template{parts: []part{r.idempotencyKey}}
			}
			bound = append(bound, boundAttribute{&list[i], x.template(list[i].field, t)})
		}
		return bound
	}
	out.before, out.after = bind(in.before), bind(in.after)
	var column *event.Column
	if value.single && value.parts[0].expression == nil && value.parts[0].column >= 0 {
		column = &x.table.Columns[value.parts[0].column]
	}
	switch {
	case column != nil && isBinary(column):
		out.data = dataBase64
	case column != nil && isJSON(column) && in.json:
		out.data = dataJSON
	case in.json:
		out.data = dataChecked
	default:
		out.data = dataString
	}
	return out
}

// attribute renders an attribute into the buffer's spare capacity, so the next append overwrites text. ok is false if
// the attribute is omitted.
func (w *writer) attribute(a *boundAttribute) (text []byte, ok bool) {
	start := len(w.rec.buf)
	m, ok := w.render(a.field, &a.value)
	text = w.rec.buf[start:]
	w.rec.buf = w.rec.buf[:start]
	column := noColumn
	if a.value.single {
		column = a.value.parts[0].column
	}
	switch {
	case !ok:
		return nil, false
	case len(text) == 0 && a.required && m.null:
		w.fail(a.field, column, ReasonInvalidAttribute, "the attribute "+a.name+" is NULL, and every event needs one", nil)
		return nil, false
	case len(text) == 0 && a.required:
		w.fail(a.field, column, ReasonInvalidAttribute, "the attribute "+a.name+" is empty, and every event needs one", nil)
		return nil, false
	case len(text) == 0:
		return nil, false
	}
	err := checkAttribute(text)
	if err == nil && a.uri {
		err = checkURI(text)
	}
	if err != nil {
		w.fail(a.field, column, ReasonInvalidAttribute, "the text cannot be the attribute "+a.name, err)
		return nil, false
	}
	return text, true
}

// appendTime appends the event's time: the timestamp column, else the commit (RFC 3339, UTC).
func (w *writer) appendTime(dst []byte, rule *boundRule) []byte {
	t := time.UnixMicro(w.commitMicros)
	if rule.timestamp >= 0 {
		t = time.UnixMilli(w.timestamp(rule))
	}
	return t.UTC().AppendFormat(dst, "2006-01-02T15:04:05.999999Z07:00")
}

// attributeHeaders adds the headers of binary mode.
func (w *writer) attributeHeaders(rule *boundRule, noData bool) {
	e, rec := rule.cloudEvents, w.rec
	add := func(name string, size int) {
		from := len(rec.buf)
		rec.buf = rec.buf[:from+size] // keep the text that attribute left there
		w.addHeader(name, span{from: from, to: from + size})
	}
	fixed := func(name, text string) {
		from := len(rec.buf)
		rec.buf = append(rec.buf, text...)
		w.addHeader(name, span{from: from, to: len(rec.buf)})
	}
	fixed("ce_specversion", specVersion)
	for i := range e.before {
		if text, ok := w.attribute(&e.before[i]); ok {
			add(e.before[i].header, len(text))
		}
	}
	from := len(rec.buf)
	rec.buf = w.appendTime(rec.buf, rule)
	w.addHeader("ce_time", span{from: from, to: len(rec.buf)})
	for i := range e.after {
		if text, ok := w.attribute(&e.after[i]); ok {
			add(e.after[i].header, len(text))
		}
	}
	if e.contentType != "" && !noData {
		fixed(contentTypeHeader, e.contentType)
	}
}

// structured renders the value of structured mode, in the JSON event format.
func (w *writer) structured(rule *boundRule) span {
	e, rec := rule.cloudEvents, w.rec
	from := len(rec.value)
	rec.value = append(rec.value, `{"specversion":"`+specVersion+`"`...)
	w.members(e.before)
	rec.value = append(rec.value, `,"time":"`...)
	rec.value = w.appendTime(rec.value, rule)
	rec.value = append(rec.value, '"')
	w.members(e.after)
	w.data(rule)
	rec.value = append(rec.value, '}')
	return span{from: from, to: len(rec.value)}
}

func (w *writer) members(list []boundAttribute) {
	rec := w.rec
	for i := range list {
		if text, ok := w.attribute(&list[i]); ok {
			rec.value = append(rec.value, `,"`...)
			rec.value = append(rec.value, list[i].name...)
			rec.value = append(rec.value, `":`...)
			rec.value = appendQuoted(rec.value, text)
		}
	}
}

// data appends the members datacontenttype and data or data_base64. It appends nothing if the data is NULL.
func (w *writer) data(rule *boundRule) {
	e, rec := rule.cloudEvents, w.rec
	before := len(rec.value)
	rec.value = append(rec.value, e.member...)
	var m span
	ok := true
	switch e.data {
	case dataJSON, dataChecked: // rendered in place
		rec.value = append(rec.value, `,"data":`...)
		start := len(rec.value)
		w.beginValue(&rule.value)
		m = w.keyOrValue("value", &rule.value, rule.tombstone, ReasonNullValue)
		w.endValue()
		if text := rec.value[start:]; e.data == dataChecked && !m.null && !json.Valid(text) {
			w.badData(rule, errNoJSON)
			ok = false
		}
	default:
		start := len(rec.buf)
		m = w.keyOrValue("value", &rule.value, rule.tombstone, ReasonNullValue)
		text := rec.buf[start:]
		rec.buf = rec.buf[:start]
		switch {
		case m.null:
		case e.data == dataBase64:
			rec.value = append(rec.value, `,"data_base64":"`...)
			rec.value = append(base64.StdEncoding.AppendEncode(rec.value, text), '"')
		case utf8.Valid(text):
			rec.value = append(rec.value, `,"data":`...)
			rec.value = appendQuoted(rec.value, text)
		default:
			w.badData(rule, errNotAsText)
			ok = false
		}
	}
	if m.null || !ok {
		rec.value = rec.value[:before]
	}
}

func (w *writer) badData(rule *boundRule, err error) {
	column := noColumn
	if rule.value.single {
		column = rule.value.parts[0].column
	}
	w.fail("value", column, ReasonInvalidData, "the value cannot be the data of the event", err)
}

// appendQuoted appends valid UTF-8 as a JSON string.
func appendQuoted(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	from := 0
	for i, b := range text {
		if b >= ' ' && b != '"' && b != '\\' {
			continue
		}
		dst = append(dst, text[from:i]...)
		from = i + 1
		switch b {
		case '"', '\\':
			dst = append(dst, '\\', b)
		case '\n':
			dst = append(dst, `\n`...)
		case '\r':
			dst = append(dst, `\r`...)
		case '\t':
			dst = append(dst, `\t`...)
		default:
			dst = append(dst, `\u00`...)
			dst = append(dst, hex[b>>4], hex[b&15])
		}
	}
	return append(append(dst, text[from:]...), '"')
}
