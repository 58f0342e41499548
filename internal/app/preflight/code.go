package preflight

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"strings"
)

// beforeSubject has the names of the areas and checks that are followed by a subject, such as an address or a topic.
var beforeSubject = []string{
	"source", "broker", "topic", "topics", "checkpoint topic", "transactional.id", "group",
	"table", "rules of", "snapshot of", "delay", "other tables named",
}

// Code identifies the item's check for scripts, as in "kafka.topic". It is the area and the name without their
// subjects. A test compares every area and name in the source code with docs/reference/check.md, so a code cannot be
// missing or change unnoticed. To reword a name, keep the former name in the item's ID.
func (i Item) Code() string { return codeOf(i.Area) + "." + codeOf(cmp.Or(i.ID.Name, i.Name)) }

func codeOf(name string) string {
	for _, bare := range beforeSubject {
		if strings.HasPrefix(name, bare+" ") {
			name = bare
		}
	}
	return strings.NewReplacer(" ", "_", ".", "_", "-", "_").Replace(strings.ToLower(strings.TrimSuffix(name, " of")))
}

// MarshalJSONTo writes the item's code and its fields.
func (i Item) MarshalJSONTo(e *jsontext.Encoder) error {
	type fields Item
	return json.MarshalEncode(e, struct {
		Code string `json:"code"`
		fields
	}{i.Code(), fields(i)})
}
