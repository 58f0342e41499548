package verify

import (
	"reflect"
	"strings"
	"testing"

	"outbox-relay/router"
)

func TestDebeziumsSpanMayDifferButNotItsTrace(t *testing.T) {
	of := func(trace, span string) entry {
		parent := "00-" + strings.Repeat(trace, 32) + "-" + strings.Repeat(span, 16) + "-01"
		h := recordHasher{includesContextHeaders: true}
		return h.entryOf(&router.Record{Headers: []router.Header{{Key: "traceparent", Value: []byte(parent)}}})
	}

	if !reflect.DeepEqual(of("a", "1"), of("a", "2")) || reflect.DeepEqual(of("a", "1"), of("b", "1")) {
		t.Error("the fingerprint does not follow the trace id")
	}
}
