package pinned

import (
	"encoding/json"
	"testing"
	"time"
)

type embedded struct{ Promoted uint8 }

type sample struct {
	embedded

	Text    string `json:"text,omitempty"`
	Flag    bool   `json:"flag,omitempty"`
	Wait    time.Duration
	At      time.Time
	Raw     json.RawMessage
	Pair    [2]float64
	ByName  map[string][]int
	Pointer *embedded
}

func TestFilledSetsEveryExportedField(t *testing.T) {
	JSON(t, Filled[sample](), `{"Promoted":1, "text":"s2", "flag":true, "Wait":3, "At":"1970-01-01T00:00:04Z", "Raw":5,
		"Pair":[6,7], "ByName":{"s8":[9]}, "Pointer":{"Promoted":10}}`)
}

func TestFilledEndsAtATypeThatContainsItself(t *testing.T) {
	type tree struct{ Children []tree }
	JSON(t, Filled[tree](), `{"Children":[{"Children":null}]}`)
}

type failures struct {
	testing.TB

	count int
}

func (f *failures) Errorf(string, ...any) { f.count++ }

func TestJSONReportsAnyDifference(t *testing.T) {
	for _, want := range []string{``, `{}`, `{"promoted":1}`, `{"Promoted":1.0}`, `{"Promoted":1,"New":0}`} {
		seen := &failures{TB: t}
		if JSON(seen, Filled[embedded](), want); seen.count != 1 {
			t.Errorf("%q caused %d failures, want 1", want, seen.count)
		}
	}
}
