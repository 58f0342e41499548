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

// verify compares rows with records by 64-bit hashes, so that it need not keep any payload. This file computes those
// hashes, in the same way for a record from Kafka and for the record that is expected for a row.
//
// Two deliveries of one row must get the same hashes. For example, the relay publishes row 7 from the binlog, and a
// replay later publishes it from the table. The second record has another timestamp, another position header and an
// extra replay header. The content hash omits all three, so both records match the row.

// fingerprint has the hashes of one record. Apart from origin, they are the same for all records of a row, whether
// those come from the binlog, a snapshot or a replay.
//
// An equal content means that a record is the expected record of a row. An equal identity means only that the record
// seems to be about that row. The other fields help to explain how the two differ, and which is newer.
type fingerprint struct {
	content uint64 // hash of the topic, key, value and headers; equal for identical records
	// identity is a hash of the topic with the id, the key or both. entryOf describes the three cases.
	identity uint64
	key      uint64 // hash of the topic and the key
	value    uint64 // hash of the value
	// origin distinguishes entries that have the same content. For a record, it is the hash of the position header, or 0
	// without that header. For a row, it is the hash of the table and the id.
	origin    uint64
	numericID int64 // the id if it is a decimal number, and otherwise 0
	schemaID  int64 // the Schema Registry id at the start of the value, or 0
}

// seed is different in each process, so a hash collision does not happen again in the next run.
var seed = maphash.MakeSeed()

// combineSeed is the seed of combineHashes.
var combineSeed = [4]uint64{rand.Uint64(), rand.Uint64(), rand.Uint64(), rand.Uint64()}

// combineHashes returns a hash of two numbers. Its two multiplications are several times as fast as package maphash.
func combineHashes(a, b uint64) uint64 {
	high, low := bits.Mul64(a^combineSeed[0], b^combineSeed[1])
	high, low = bits.Mul64(high^combineSeed[2], low^combineSeed[3])
	return high ^ low
}

// hashOf returns the hash of b. A nil slice, which stands for null, has another hash than an empty slice.
func hashOf(b []byte) uint64 {
	if b == nil {
		return 1
	}
	return maphash.Bytes(seed, b)
}

// recordHasher computes fingerprints. It is not safe for concurrent use.
type recordHasher struct {
	idHeaders []string // the names of the headers that may contain a row's id
	sharedIDs bool     // other tables or sources may publish the same id to a topic
	// includesContextHeaders is set for a comparison with Debezium's records, and has two effects. Debezium's context
	// headers are hashed too, except for runId, which changes whenever Debezium starts. Of the traceparent header, only
	// the trace id is hashed.
	includesContextHeaders bool

	// names caches the header names of the previous record, by index. Consecutive records usually have the same headers.
	names []headerName
}

// headerName is the name of a header with its cached hash and role.
type headerName struct {
	text string
	hash uint64 // 0 if the cache slot is unused
	role headerRole
}

// headerRole says how a header contributes to a fingerprint.
type headerRole uint8

const (
	plainHeader    headerRole = iota // is only part of the content
	positionHeader                   // becomes the origin, and is not part of the content
	varyingHeader                    // differs between the deliveries of one row, and is ignored
	uniqueHeader                     // is part of the id, and distinguishes it from ids of other tables
	idHeader                         // contains the row's id
	typeHeader                       // may show that the value is a CloudEvent, which contains an id
)

// roleOf returns the role of the header with the given name. The fixed names take precedence over h.idHeaders.
func (h *recordHasher) roleOf(name string) headerRole {
	switch {
	case name == router.PositionHeader:
		return positionHeader
	// These are the replay header, a CloudEvent's time, the headers that only a dead letter has, and Debezium's context.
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

// cacheHeaderName updates the cache slot n for the header name text, unless it already has that name. It returns n.
func (h *recordHasher) cacheHeaderName(n *headerName, text string) *headerName {
	if n.hash == 0 || n.text != text {
		*n = headerName{text: strings.Clone(text), hash: maphash.String(seed, text), role: h.roleOf(text)}
	}
	return n
}

// entryOf returns an entry for a record from Kafka, or for the expected record of a row. It sets only the fingerprint
// and the flags that the record itself shows. The order of the headers affects the hashes. For a dead letter, the
// caller sets rec.Topic to the topic for which the row was meant, so that the hashes match the row's.
//
// The row's id is the value of an id header, or the id in a CloudEvent value. The record's id is wider: it is the
// combined hash of the row's id, the idempotency_key and ce_source headers, and the source in a CloudEvent value. The
// identity is the hash of the topic together with:
//  1. The Kafka key, if the record has no id.
//  2. The Kafka key and the record's id, if another table or source may use the same id (sharedIDs). For example, two
//     tables may both send a row 7 to one topic.
//  3. The record's id alone, otherwise. This includes every id with an idempotency_key or a CloudEvents source, even if
//     sharedIDs is set.
func (h *recordHasher) entryOf(rec *router.Record) entry {
	var e entry
	var headers, id uint64
	unique := false // a header or the value distinguishes the id from the ids of other tables
	topic := maphash.String(seed, rec.Topic)

	if more := len(rec.Headers) - len(h.names); more > 0 {
		h.names = append(h.names, make([]headerName, more)...)
	}

	e.key, e.value = combineHashes(topic, hashOf(rec.Key)), hashOf(rec.Value)
	for i := range rec.Headers {
		header := &rec.Headers[i]
		n, value := h.cacheHeaderName(&h.names[i], header.Key), hashOf(header.Value)
		if h.includesContextHeaders && header.Key == tracetext.ParentKey && tracetext.TraceID(header.Value) != nil {
			// Debezium puts a span id of its own into the traceparent header, so only the trace id is compared.
			value = hashOf(tracetext.TraceID(header.Value))
		}

		switch {
		case n.role == positionHeader:
			e.origin = value
			continue
		case n.role == varyingHeader:
			continue
		case header.Null: // a null header is part of the content, but is no id
		case n.role == uniqueHeader:
			id, unique = combineHashes(id, value), true
		case n.role == idHeader:
			id, e.numericID = combineHashes(id, value), parseNumericID(header.Value)
			e.ids |= hasRowID
		case n.role == typeHeader && bytes.HasPrefix(header.Value, []byte("application/cloudevents+json")):
			// The value is a CloudEvent. Its time differs between deliveries, so e.value becomes a hash without the time.
			if idAndSource, hashWithoutTime, ok := splitCloudEvent(rec.Value); ok {
				id = combineHashes(id, hashOf(idAndSource))
				e.value = hashWithoutTime
				unique = true
				e.ids |= hasRowID
			}
		}
		// Every header except the position and the varying headers is part of the content, including the id headers.
		headers = combineHashes(headers^n.hash, value)
	}

	// hasNoPosition marks an expected record whose rule omits the position header. The router puts the position into
	// rec.Position only for such a rule, which is why a position that is set means that the header is absent.
	e.routing |= factIf(hasNoPosition, rec.Position != nil)

	// id is 0 if the record has no id. e.key includes the topic, so this identity is that of cases 1 and 2 above.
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
		// The Schema Registry's wire format begins with a zero byte and a four-byte schema id. Any other value may begin like
		// that by chance, so the caller clears schemaID in an expected record that has no schema.
		e.schemaID = int64(binary.BigEndian.Uint32(rec.Value[1:]))
	}
	return e
}

// HasRowID reports whether a record contains its row's id anywhere other than in the position header. idHeaders has the
// same meaning as Verifier.IDHeaders.
func HasRowID(rec *router.Record, idHeaders []string) bool {
	h := recordHasher{idHeaders: idHeaders}
	return h.entryOf(rec).ids.has(hasRowID)
}

// parseNumericID returns id as a number, or 0 if it is not a decimal number or is too large. Unlike strconv, it does
// not allocate an error for other text.
func parseNumericID(id []byte) (n int64) {
	for _, digit := range id {
		if digit < '0' || digit > '9' || n >= math.MaxInt64/10 {
			return 0
		}
		n = n*10 + int64(digit-'0')
	}
	return n
}

// splitCloudEvent takes a CloudEvent in structured JSON mode. It returns the text that contains the event's id and
// source, and a hash of the whole event without its time, which differs between deliveries. ok is false if the event
// has no time. Searching the text is safe because the router writes the attributes first, in a fixed order, and escapes
// any quotes in them.
func splitCloudEvent(value []byte) (idAndSource []byte, hashWithoutTime uint64, ok bool) {
	before, rest, ok := bytes.Cut(value, []byte(`,"time":"`))
	_, after, _ := bytes.Cut(rest, []byte(`"`))
	_, attributes, _ := bytes.Cut(before, []byte(`{"specversion":`))
	idAndSource, _, _ = bytes.Cut(attributes, []byte(`,"type":"`))
	return idAndSource, combineHashes(hashOf(before), hashOf(after)), ok
}
