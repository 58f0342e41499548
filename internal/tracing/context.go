package tracing

import (
	"bytes"
	"strings"

	"outbox-relay/internal/support/tracetext"
	"outbox-relay/router"
)

const (
	traceparentSize = tracetext.ParentSize
	// maxTracestate is the length that W3C Trace Context asks to be propagated. A longer value is left out.
	maxTracestate = 512
)

// parentKind is what a traceparent value says.
type parentKind uint8

const (
	malformed parentKind = iota
	unsampled
	sampled
)

// classify checks a traceparent value by the rules of W3C Trace Context. It runs for every row, so it reads the ids
// only if the flags ask for a span.
func classify(p []byte) parentKind {
	if len(p) < traceparentSize || p[2] != '-' || p[35] != '-' || p[52] != '-' {
		return malformed
	}
	if hexValue[p[54]]&1 == 0 {
		return unsampled
	}
	// A later version may add fields.
	if version := string(p[:2]); version == "ff" || len(p) > traceparentSize && (version == "00" || p[55] != '-') {
		return malformed
	}
	version, traceID, spanID, flags := digits(p[:2]), digits(p[3:35]), digits(p[36:52]), digits(p[53:55])
	if version|traceID|spanID|flags > 0xf || traceID == 0 || spanID == 0 {
		return malformed
	}
	return sampled
}

// hexValue maps a lower-case hex digit to its value, and any other byte to 0xff.
var hexValue = func() (table [256]byte) {
	for c := range table {
		table[c] = byte(strings.IndexByte("0123456789abcdef", byte(c)))
	}
	return table
}()

// digits returns the bitwise OR of the digits' values: 0 if all are zero, and above 0xf if one is not a digit.
func digits(text []byte) (or byte) {
	for _, c := range text {
		or |= hexValue[c]
	}
	return or
}

// header returns the last value of a header, or of its CloudEvents form.
func header(headers []router.Header, name string) []byte {
	const prefix = "ce_"
	for i := len(headers) - 1; i >= 0; i-- {
		key := headers[i].Key
		if len(key) == len(prefix)+len(name) && key[:len(prefix)] == prefix {
			key = key[len(prefix):]
		}
		if len(key) == len(name) && (key == name || strings.EqualFold(key, name)) {
			return tracetext.Trim(headers[i].Value)
		}
	}
	return nil
}

// eventAttributes returns the part of a structured CloudEvent before its data, or nil for any other value.
func eventAttributes(value []byte) []byte {
	const start = `{"specversion":"`
	if len(value) < len(start) || string(value[:len(start)]) != start {
		return nil
	}
	attributes, _, _ := bytes.Cut(value, []byte(`,"data":`))
	return attributes
}

// plainlyUnsampled reports whether a column's bytes show an unsampled trace before they are decoded. Most rows are
// unsampled, so it knows the usual forms: just the value, and Java properties as Java writes them.
func plainlyUnsampled(raw []byte) bool {
	const key = "traceparent="
	if len(raw) == traceparentSize {
		return classify(raw) == unsampled
	}
	for len(raw) >= len(key)+traceparentSize {
		if string(raw[:len(key)]) == key {
			return classify(raw[len(key):]) == unsampled
		}
		end := bytes.IndexByte(raw, '\n')
		if end < 0 {
			break
		}
		raw = raw[end+1:]
	}
	return false
}
