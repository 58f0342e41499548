package watch

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"outbox-relay/internal/readback/outboxread"
)

func TestTheEventIDIsFound(t *testing.T) {
	t.Parallel()
	type parts map[string]any
	long := func(i int) uuid.UUID { return md5.Sum(fmt.Append(nil, i)) }
	numbered := func(i int) parts {
		return parts{"id": i, "aggregate_id": i + 3, "payload": fmt.Sprintf(`{"n": %d, "note": "n%[1]d"}`, i)}
	}
	named := func(i int) parts { return parts{"id": long(i), "aggregate_id": i % 3} }
	for name, c := range map[string]struct {
		row, record func(int) parts
		want        string // empty for a refusal
	}{
		"a header": {numbered, func(i int) parts { return parts{"header:id": i, "key": i + 3} }, "id header:id"},
		"a quoted header": {named, func(i int) parts {
			return parts{"header:x": fmt.Sprintf("%q", long(i))}
		}, "id header:x"},
		"the key": {named, func(i int) parts { return parts{"key": strings.ToUpper(long(i).String())} }, "id key"},
		"base64": {named, func(i int) parts {
			id := long(i)
			return parts{"header:id": base64.StdEncoding.EncodeToString(id[:])}
		}, "id header:id"},
		"an envelope with a schema": {numbered, func(i int) parts {
			return parts{"value": fmt.Sprintf(`{"schema": {}, "payload": {"eventId": %d}}`, i)}
		}, "id value:$.payload.eventId"},
		"a Struct": {named, func(i int) parts {
			return parts{"value": fmt.Sprintf(`Struct{payload={"a":1},id=%s,type=Made}`, long(i))}
		}, "id value:$.id"},
		"the payload on both sides": {
			func(i int) parts { return parts{"id": i, "payload": fmt.Sprintf(`{"event_id": %q}`, long(i))} },
			func(i int) parts { return parts{"value": fmt.Sprintf(`{"event_id":%q}`, long(i))} },
			"payload:$.event_id value:$.event_id",
		},
		"a number that the payload confirms": {
			func(i int) parts { return parts{"id": i, "payload": fmt.Sprint("text", i)} },
			func(i int) parts { return parts{"key": i, "value": fmt.Sprint("text", i)} }, "id key",
		},
		"an aggregate id that looks like an id": {numbered, func(i int) parts { return parts{"key": i + 3} }, ""},
		"a member that equals the id by chance": {numbered, func(i int) parts {
			return parts{"value": numbered(i)["payload"]}
		}, "payload value"},
		"a member named id": {
			func(i int) parts { return parts{"id": i, "payload": fmt.Sprintf(`{"id": %q}`, long(i))} },
			func(i int) parts { return parts{"header:x": long(i)} }, "payload:$.id header:x",
		},
		"a member named id that is the order's": {
			func(i int) parts { return parts{"id": i, "payload": fmt.Sprintf(`{"id": %q}`, long(i/2))} },
			func(i int) parts { return parts{"header:x": long(i / 2)} }, "",
		},
		"a header named id that is the order's": {
			func(i int) parts { return parts{"id": i, "aggregate_id": i / 2} },
			func(i int) parts { return parts{"header:id": i / 2} }, "",
		},
		"the id of the event's cause": {
			named, func(i int) parts { return parts{"header:causation": long(i - 1)} }, "",
		},
		"Avro": {numbered, func(i int) parts { return parts{"value": fmt.Sprint("\x00\x00\x00\x00\x01", i)} }, ""},
	} {
		sample := func(p parts) sampled {
			s := sampled{}
			for part, value := range p {
				s.add(part, fmt.Append(nil, value))
			}
			return s
		}
		chooser := newChooser(Pair{}, []string{"id"})
		for i := range 50 {
			chooser.addRecord(sample(c.record(i)))
		}
		for i := range 50 {
			chooser.addRow(sample(c.row(i)), uint64(i))
		}
		m, found := chooser.choose()
		if got := strings.TrimSpace(fmt.Sprint(m.ID.Column, m.ID.Record)); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		} else if found {
			id := func(p parts, f Field) uint64 {
				return hashText(outboxread.LookupPath(fmt.Append(nil, p[f.Part]), f.Path))
			}
			if id(c.row(1), m.ID.Column) != id(c.record(1), m.ID.Record) {
				t.Errorf("%s: what was sampled is not found again", name)
			}
		}
	}
}

func TestJSONIsEqualInAnySpelling(t *testing.T) {
	t.Parallel()
	const document = `{"b":[1,10.50,1e2],"a":"\u003c1.0,\"1.0]"}`
	for other, same := range map[string]bool{
		` {"a": "<1.0,\"1.0]", "b": [1.0, 10.5, 100]}` + "\n": true,
		`{"a": "<1,\"1.0]", "b": [1, 10.5, 100]}`:             false,
		`{"a": "<1.0,\"1]", "b": [1, 10.5, 100]}`:             false,
		`{"a": "<1.0,\"1.0]", "b": [10.5, 1, 100]}`:           false,
		`{"a": "<1.0,\"1.0]", "b": [1, 10.05, 100]}`:          false,
		`{"a": 1.`: false,
	} {
		if SameJSON([]byte(document), []byte(other)) != same {
			t.Errorf("%s: want %t", other, same)
		}
	}
}

func TestPercentilesAreWithinOnePercent(t *testing.T) {
	t.Parallel()
	var h histogram
	for i := 1; i <= 1000; i++ {
		h.add(time.Duration(i) * time.Second)
	}
	d := h.percentiles()
	for want, got := range map[float64]float64{500: d.P50, 900: d.P90, 990: d.P99, 1000: d.Max} {
		if got < want || got > 1.01*want {
			t.Errorf("%v, want %v", got, want)
		}
	}
}
