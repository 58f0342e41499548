package verify

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math"
	"slices"
	"strings"

	"outbox-relay/internal/command/replay"
	"outbox-relay/router"
)

// fingerprint is what two records of one row share, whether they come from the binlog, a snapshot or a replay.
type fingerprint struct {
	content  uint64 // topic, key, value and headers
	identity uint64 // topic and id; without an id, topic and key
	key      uint64 // topic and key
	value    uint64
	// origin tells equal contents apart: the position of a record (0 without one), or the table and id of a row.
	origin uint64
	serial int64 // the id, if it is a number
	schema int64 // Schema Registry id; 0 if the value is not framed
}

// seed differs in each process, so a collision of 64-bit hashes does not repeat.
var seed = maphash.MakeSeed()

func combine(a, b uint64) uint64 { return maphash.Comparable(seed, [2]uint64{a, b}) }

// hashOf tells null from empty.
func hashOf(b []byte) uint64 {
	if b == nil {
		return 1
	}
	return maphash.Bytes(seed, b)
}

type hasher struct {
	idHeaders []string
	sharedIDs bool
	// contextHeaders includes Debezium's context headers, apart from the one that changes at each start.
	contextHeaders bool
}

// entryOf fingerprints a record, which may be a dead letter with its original topic.
func (h *hasher) entryOf(rec *router.Record) entry {
	var e entry
	var headers, id uint64
	unique := false // the id does not repeat in other tables
	topic := maphash.String(seed, rec.Topic)
	e.key, e.value = combine(topic, hashOf(rec.Key)), hashOf(rec.Value)
	for i := range rec.Headers {
		name, value := rec.Headers[i].Key, hashOf(rec.Headers[i].Value)
		switch {
		case name == router.PositionHeader:
			e.origin = value
			continue
		case name == replay.Header, name == "ce_time", strings.HasPrefix(name, "dead-letter-"),
			name == "__debezium.context.runId", strings.HasPrefix(name, "__debezium.context.") && !h.contextHeaders:
			continue
		case rec.Headers[i].Null:
		case name == "idempotency_key", name == "ce_source":
			id, unique = combine(id, value), true
		case slices.Contains(h.idHeaders, name):
			id, e.serial = combine(id, value), serialOf(rec.Headers[i].Value)
			e.flags |= rowID
		case name == "content-type" && bytes.HasPrefix(rec.Headers[i].Value, []byte("application/cloudevents+json")):
			if idAndSource, timeless, ok := splitCloudEvent(rec.Value); ok {
				id = combine(id, hashOf(idAndSource))
				e.value = timeless
				unique = true
				e.flags |= rowID
			}
		}
		headers = combine(headers^maphash.String(seed, name), value)
	}
	e.content, e.identity = combine(combine(e.key, e.value), headers), combine(e.key, id)
	if id != 0 {
		e.flags |= hasID | uniqueID.when(unique && e.has(rowID))
		if unique || !h.sharedIDs {
			e.identity = combine(topic, id)
		}
	}
	if rec.Value == nil {
		e.flags |= nullValue
	} else if len(rec.Value) >= 5 && rec.Value[0] == 0 {
		e.schema = int64(binary.BigEndian.Uint32(rec.Value[1:]))
	}
	return e
}

// serialOf returns 0 unless id is a decimal number. Unlike strconv it does not allocate for other text.
func serialOf(id []byte) (n int64) {
	for _, digit := range id {
		if digit < '0' || digit > '9' || n >= math.MaxInt64/10 {
			return 0
		}
		n = n*10 + int64(digit-'0')
	}
	return n
}

// splitCloudEvent returns the start of a structured event up to its source, and a hash of all but its time. The
// router writes the attributes first, in a fixed order and with their quotes escaped.
func splitCloudEvent(value []byte) (idAndSource []byte, timeless uint64, ok bool) {
	before, rest, ok := bytes.Cut(value, []byte(`,"time":"`))
	_, after, _ := bytes.Cut(rest, []byte(`"`))
	_, attributes, _ := bytes.Cut(before, []byte(`{"specversion":`))
	idAndSource, _, _ = bytes.Cut(attributes, []byte(`,"type":"`))
	return idAndSource, combine(hashOf(before), hashOf(after)), ok
}
