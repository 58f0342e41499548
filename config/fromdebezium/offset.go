package fromdebezium

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/textfile"
)

// offset is the part of a stored offset that counts.
type offset struct {
	GTIDs    string      `json:"gtids"`
	File     string      `json:"file"`
	Position json.Number `json:"pos"`
	Event    json.Number `json:"event"`
	Row      json.Number `json:"row"`
	Snapshot any         `json:"snapshot"`
}

var (
	binlogName = regexp.MustCompile(`^[\w.-]+\.\d{6,}$`)
	valueStart = regexp.MustCompile(`\{|\[\s*"`)
)

// record is an entry of Connect's offset storage. The names are empty if the file does not have them.
type record struct {
	connector, server string
	value             any // nil if the offset was deleted
}

// readOffset finds the connector's offset in the response to GET /connectors/NAME/offsets, or in records of Connect's
// offsets topic.
func (t *translator) readOffset(file []byte) (offset, error) {
	file, err := textfile.Decode(file)
	if err != nil {
		return offset{}, fmt.Errorf("the offset %w", err)
	}
	values, err := jsonValues(file)
	if err != nil {
		return offset{}, fmt.Errorf("the offset %w", err)
	}
	records, err := recordsOf(values)
	if err != nil {
		return offset{}, err
	}
	r, err := t.ownRecord(records)
	if err != nil {
		return offset{}, err
	}
	text, err := json.Marshal(r.value)
	if err != nil || r.value == nil {
		return offset{}, errors.New("the offset's newest record has no value: it was deleted, or only its key was saved")
	}
	var o offset
	if err := json.Unmarshal(text, &o); err != nil {
		return o, fmt.Errorf("the offset cannot be read: %w", err)
	}
	if s := fmt.Sprint(o.Snapshot); o.Snapshot != nil && s != "false" && s != "" {
		return o, errors.New("the offset is from a snapshot that is not finished: let Debezium finish it, or start " +
			"the relay at a GTID set of your own")
	}
	o.GTIDs = strings.Join(strings.Fields(o.GTIDs), "")
	if o.GTIDs == "" && !binlogName.MatchString(o.File) {
		return o, errors.New("the offset has no gtids and no binlog file")
	}
	return o, nil
}

// jsonValues returns the objects and lists in a text, without what tools print between them.
func jsonValues(text []byte) (values []any, _ error) {
	if whole, err := parseJSON(text); err == nil {
		return []any{whole}, nil
	}
	for line := 0; ; {
		at := valueStart.FindIndex(text)
		if at == nil {
			break
		}
		end := at[0] + balanced(text[at[0]:])
		line += bytes.Count(text[:end], []byte("\n"))
		value, err := parseJSON(text[at[0]:end])
		if err != nil {
			return nil, fmt.Errorf("is not a JSON object: check the text up to line %d", line+1)
		}
		values, text = append(values, value), text[end:]
	}
	if len(values) == 0 {
		return nil, errors.New("is not a JSON object")
	}
	return values, nil
}

func recordsOf(values []any) (records []record, _ error) {
	keyed := false // the last record awaits its value
	for _, v := range values {
		listed, envelope := at[[]any](v, "offsets"), at[map[string]any](v)
		r, isKey := keyOf(v)
		switch {
		case isKey:
		case keyed:
			records[len(records)-1].value, keyed = unwrap(v), false
			continue
		case len(listed) > 1:
			return nil, fmt.Errorf("the file holds the offsets of %d partitions, a MySQL connector has one", len(listed))
		case len(listed) == 1:
			r = record{server: at[string](listed[0], "partition", "server"), value: at[any](listed[0], "offset")}
		case envelope["key"] != nil: // as kcat -J and rpk print a record
			r, _ = keyOf(envelope["key"])
			r.value = unwrap(envelope["value"])
			if r.value == nil {
				r.value = unwrap(envelope["payload"])
			}
		default:
			r.value = unwrap(v)
		}
		records, keyed = append(records, r), isKey
	}
	return records, nil
}

// keyOf reads a record's key, such as ["orders",{"server":"shop"}].
func keyOf(v any) (record, bool) {
	key := at[[]any](unwrap(v))
	if len(key) != 2 || at[string](key[0]) == "" {
		return record{}, false
	}
	return record{connector: at[string](key[0]), server: at[string](key[1], "server")}, true
}

// unwrap returns JSON without the string or the converter's envelope around it.
func unwrap(v any) any {
	if text, isText := v.(string); isText {
		v, _ = parseJSON([]byte(text)) // anything else is no offset
	}
	if _, enveloped := at[map[string]any](v)["schema"]; enveloped {
		return at[any](v, "payload")
	}
	return v
}

// ownRecord returns the connector's last record. Another connector's offset could skip rows.
func (t *translator) ownRecord(records []record) (record, error) {
	known := func(key string) string {
		if placeholder.MatchString(t.in[key]) || key == "name" && t.server { // Debezium Server names it after its sink
			return ""
		}
		return t.in[key]
	}
	name, prefix, last := known("name"), known(t.topicPrefixKey()), records[len(records)-1]
	differs := func(a, b string) bool { return a != "" && b != "" && a != b }
	own := slices.DeleteFunc(records, func(r record) bool {
		return differs(r.connector, name) || differs(r.server, prefix) || r.connector != "" && r.server == ""
	})
	switch {
	case len(own) == 0 && differs(last.connector, name):
		return record{}, fmt.Errorf("the offset belongs to connector %.100q, not %.100q", last.connector, name)
	case len(own) == 0:
		return record{}, fmt.Errorf("the offset belongs to a connector with %s %.100q, not %.100q",
			t.topicPrefixKey(), last.server, prefix)
	}
	last = own[len(own)-1]
	other := func(r record) bool { return r.server == "" || r.connector != last.connector || r.server != last.server }
	if len(own) > 1 && slices.ContainsFunc(own, other) {
		return record{}, errors.New("the offset file has several records that may be this connector's; " +
			"keep only its newest, with the key")
	}
	if (last.server == "" || prefix == "") && (last.connector == "" || name == "") {
		t.note("check that the offset is this connector's; the files do not show it, and another's could skip rows")
	}
	return last, nil
}
