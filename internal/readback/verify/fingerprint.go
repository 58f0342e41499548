package verify

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"

	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/support/tracetext"
	"outbox-relay/router"
)

// fingerprint is what two records of one row share, whether they come from the binlog, a snapshot or a replay.
type fingerprint struct {
	content  uint64 // topic, key, value and headers
	identity uint64 // topic and id; without an id, topic and key
	key      uint64 // topic and key
	value    uint64
	// origin tells equal contents apart: the position of a record (0 without one), or the table and id of a row.
	origin    uint64
	numericID int64 // the id, if it is a number
	schemaID  int64 // Schema Registry id; 0 if the value is not framed
}

// seed differs in each process, so a collision of 64-bit hashes does not repeat.
var seed = maphash.MakeSeed()

// combineSeed are the seed of combine.
var combineSeed = [4]uint64{rand.Uint64(), rand.Uint64(), rand.Uint64(), rand.Uint64()}

// combineHashes hashes two numbers with two multiplications, which is several times as fast as package maphash.
func combineHashes(a, b uint64) uint64 {
	high, low := bits.Mul64(a^combineSeed[0], b^combineSeed[1])
	high, low = bits.Mul64(high^combineSeed[2], low^combineSeed[3])
	return high ^ low
}

// hashOf tells null from empty.
func hashOf(b []byte) uint64 {
	if b == nil {
		return 1
	}
	return maphash.Bytes(seed, b)
}

type recordHasher struct {
	idHeaders []string
	sharedIDs bool
	// includesContextHeaders includes Debezium's context headers, apart from the one that changes at each start.
	includesContextHeaders bool

	names []headerName // of the previous record's headers
}

// headerName has a name, with what need not be found out again for each record.
type headerName struct {
	text string
	hash uint64 // 0 for none
	role headerRole
}

// headerRole is what a header means to a fingerprint.
type headerRole uint8

const (
	plainHeader headerRole = iota
	positionHeader
	varyingHeader // between the deliveries of one row
	uniqueHeader
	idHeader
	typeHeader
)

func (h *recordHasher) roleOf(name string) headerRole {
	switch {
	case name == router.PositionHeader:
		return positionHeader
	case name == republish.Header, name == "ce_time", strings.HasPrefix(name, "dead-letter-"),
		name == "__debezium.context.runId", strings.HasPrefix(name, "__debezium.context.") && !h.includesContextHeaders:
		return varyingHeader
	case name == "idempotency_key", name == "ce_source":
		return uniqueHeader
	case slices.Contains(h.idHeaders, name):
		return idHeader
	case name == "content-type":
		return typeHeader
	}
	return plainHeader
}

// cacheHeaderName makes n the name with that text.
func (h *recordHasher) cacheHeaderName(n *headerName, text string) *headerName {
	if n.hash == 0 || n.text != text {
		*n = headerName{text: strings.Clone(text), hash: maphash.String(seed, text), role: h.roleOf(text)}
	}
	return n
}

// entryOf fingerprints a record, which may be a dead letter with its original topic.
func (h *recordHasher) entryOf(rec *router.Record) entry {
	var e entry
	var headers, id uint64
	unique := false // the id does not repeat in other tables
	topic := maphash.String(seed, rec.Topic)
	if more := len(rec.Headers) - len(h.names); more > 0 {
		h.names = append(h.names, make([]headerName, more)...)
	}
	e.key, e.value = combineHashes(topic, hashOf(rec.Key)), hashOf(rec.Value)
	for i := range rec.Headers {
		header := &rec.Headers[i]
		n, value := h.cacheHeaderName(&h.names[i], header.Key), hashOf(header.Value)
		if h.includesContextHeaders && header.Key == tracetext.ParentKey && tracetext.TraceID(header.Value) != nil {
			value = hashOf(tracetext.TraceID(header.Value)) // Debezium names a span of its own
		}
		switch {
		case n.role == positionHeader:
			e.origin = value
			continue
		case n.role == varyingHeader:
			continue
		case header.Null:
		case n.role == uniqueHeader:
			id, unique = combineHashes(id, value), true
		case n.role == idHeader:
			id, e.numericID = combineHashes(id, value), parseNumericID(header.Value)
			e.ids |= hasRowID
		case n.role == typeHeader && bytes.HasPrefix(header.Value, []byte("application/cloudevents+json")):
			if idAndSource, timeless, ok := splitCloudEvent(rec.Value); ok {
				id = combineHashes(id, hashOf(idAndSource))
				e.value = timeless
				unique = true
				e.ids |= hasRowID
			}
		}
		headers = combineHashes(headers^n.hash, value)
	}
	e.routing |= factIf(hasNoPosition, rec.Position != nil)
	e.content, e.identity = combineHashes(combineHashes(e.key, e.value), headers), combineHashes(e.key, id)
	if id != 0 {
		e.ids |= hasID | factIf(hasUniqueID, unique && e.ids.has(hasRowID))
		if unique || !h.sharedIDs {
			e.identity = combineHashes(topic, id)
		}
	}
	if rec.Value == nil {
		e.routing |= hasNullValue
	} else if len(rec.Value) >= 5 && rec.Value[0] == 0 {
		e.schemaID = int64(binary.BigEndian.Uint32(rec.Value[1:]))
	}
	return e
}

// HasRowID reports whether a record names its row apart from its position. idHeaders are as in Verifier.
func HasRowID(rec *router.Record, idHeaders []string) bool {
	h := recordHasher{idHeaders: idHeaders}
	return h.entryOf(rec).ids.has(hasRowID)
}

// parseNumericID returns 0 unless id is a decimal number. Unlike strconv it does not allocate for other text.
func parseNumericID(id []byte) (n int64) {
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
	return idAndSource, combineHashes(hashOf(before), hashOf(after)), ok
}
