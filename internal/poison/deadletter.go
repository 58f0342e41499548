package poison

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"time"

	"outbox-relay/router"
)

// This file builds dead letters. A dead letter is a copy of a poison row's record that goes to the dead-letter topic,
// so that the relay can continue. It has the record's key, value and headers, followed by headers that say why the
// record failed and where it was meant to go. Redrive later uses those headers to restore the original record.
//
// For example, Kafka rejects a record for the topic orders as too large. Its dead letter gets the headers
// dead-letter-reason=too_large and dead-letter-topic=orders. If the dead-letter topic rejects that record too,
// FallbackDeadLetter removes the value, and the row can then be published only from its table. The relay, when it
// applies the poison policy, calls both NewDeadLetter and FallbackDeadLetter.

// These headers follow the headers of the original record. Every dead letter has the first seven.
const (
	headerReason = "dead-letter-reason" // a code, such as too_large
	headerError  = "dead-letter-error"  // the error message
	headerTopic  = "dead-letter-topic"  // the topic that the record was meant for
	headerTable  = "dead-letter-table"  // the row's table
	headerSize   = "dead-letter-size"   // the value's size in bytes, or the row's if the row was too large to read
	headerHash   = "dead-letter-sha256" // the SHA-256 of the value; null if there was no value
	headerRelay  = "dead-letter-relay"  // the relay's name, because several relays can share a dead-letter topic

	// headerTimestamp has the record's original timestamp, if Kafka rejected that timestamp. The dead letter's own
	// timestamp is then the time at which the dead letter was made.
	headerTimestamp = "dead-letter-timestamp"
	// headerPosition has the row's position in the binlog, if the rule omits the usual router.PositionHeader from its
	// records. Redrive keeps router.PositionHeader but removes headerPosition, so either way the restored record has
	// exactly its original headers.
	headerPosition = "dead-letter-position"
	// headerPartition has the partition, if the rule chose one explicitly.
	headerPartition = "dead-letter-partition"
	// headerSubject and headerRule have the Schema Registry subject and the index of the rule, if the value has not been
	// encoded with its schema, for example because it did not fit. A redrive needs both to encode the value.
	headerSubject = "dead-letter-subject"
	headerRule    = "dead-letter-rule"
	// headerID has the row's id, if the row could not be found without it. See addRowIDHeader.
	headerID = "dead-letter-id"
)

// NewDeadLetter returns the dead letter of rec for the dead-letter topic named topic. poison describes why rec was
// rejected. If the router could not build a part of rec, such as the value, the dead letter does not have that part
// either. The result shares its bytes with rec, which is safe because a sink copies every record that it accepts.
func NewDeadLetter(rec *router.Record, poison *Poison, topic, relayName string, now time.Time) *router.Record {
	out := &router.Record{
		Topic: topic, Partition: router.AnyPartition, PartitionKey: rec.PartitionKey,
		Key: rec.Key, Value: rec.Value, TimestampMillis: rec.TimestampMillis,
		Table: rec.Table, Rule: rec.Rule, ID: rec.ID, Position: rec.Position, Trace: rec.Trace,
	}

	// The dead-letter topic would probably reject an invalid timestamp too.
	timestampIsInvalid := poison.Reason == string(router.ReasonInvalidTimestamp)
	if timestampIsInvalid {
		out.TimestampMillis = now.UnixMilli()
	}

	addHeader := func(key string, value []byte) {
		out.Headers = append(out.Headers, router.Header{Key: key, Value: value, Null: value == nil})
	}

	// Copy the record's headers. The position is set aside, because it must be the last header.
	position := []byte(poison.Position)
	for _, h := range rec.Headers {
		if h.Key == router.PositionHeader {
			position = h.Value
			continue
		}
		addHeader(h.Key, h.Value)
	}

	// Add the headers that every dead letter has.
	addHeader(headerReason, []byte(poison.Reason))
	text := poison.Reason
	if poison.Err != nil {
		text = poison.Err.Error()
	}
	addHeader(headerError, []byte(text))
	addHeader(headerTopic, []byte(cmp.Or(poison.Topic, rec.Topic)))
	addHeader(headerTable, []byte(poison.Table))
	addHeader(headerSize, strconv.AppendInt(nil, cmp.Or(poison.Size, int64(len(rec.Value))), 10))
	hash := []byte(nil)
	if rec.Value != nil {
		sum := sha256.Sum256(rec.Value)
		hash = []byte(hex.EncodeToString(sum[:]))
	}
	addHeader(headerHash, hash)
	addHeader(headerRelay, []byte(relayName))

	// Add what Redrive needs to restore this particular record. If the router rejected the timestamp, the row has no
	// usable timestamp to keep.
	routerErr, rejectedByRouter := errors.AsType[*router.Poison](poison.Err)
	if timestampIsInvalid && !rejectedByRouter {
		addHeader(headerTimestamp, strconv.AppendInt(nil, rec.TimestampMillis, 10))
	}
	if rec.Partition != router.AnyPartition {
		addHeader(headerPartition, strconv.AppendInt(nil, int64(rec.Partition), 10))
	}
	if rec.PartitionKey != nil {
		addHeader(router.PartitionKeyHeader, rec.PartitionKey)
	}
	if rejectedByRouter && routerErr.Subject != "" {
		addHeader(headerSubject, []byte(routerErr.Subject))
		addHeader(headerRule, []byte(strconv.Itoa(routerErr.Rule)))
	}

	// rec.Position is set only if the rule omits router.PositionHeader.
	if rec.Position != nil {
		addHeader(headerPosition, rec.Position)
	} else {
		addHeader(router.PositionHeader, position)
	}
	addRowIDHeader(out)
	return out
}

// addRowIDHeader adds headerID to a dead letter from which Redrive cannot restore the record. Such a row must be
// published from its table, and the id is needed to find the row there. Nothing is added if a header already has the
// id.
//
// A record with the zeros of a ZEROFILL id gets headerID too, because rows are identified by the plain number. Other
// dead letters must not get headerID, which the Redrive of release 0.11.0 would copy into the restored record.
func addRowIDHeader(dead *router.Record) {
	hasID := func(h router.Header) bool {
		isIDHeader := h.Key == "id" || h.Key == headerID
		return isIDHeader && bytes.Equal(h.Value, dead.ID)
	}
	if len(dead.ID) == 0 || slices.ContainsFunc(dead.Headers, hasID) {
		return
	}
	if _, err := Redrive(dead); err == nil && !hasPaddedID(dead) {
		return
	}

	id := router.Header{Key: headerID, Value: dead.ID}
	dead.Headers = slices.Insert(slices.Clone(dead.Headers), len(dead.Headers)-1, id) // the position stays the last header
}

// hasPaddedID reports whether a header or a structured CloudEvent has the id of rec with leading zeros.
func hasPaddedID(rec *router.Record) bool {
	isPadded := func(text []byte) bool {
		zeros, found := bytes.CutSuffix(text, rec.ID)
		return found && len(zeros) > 0 && len(bytes.TrimLeft(zeros, "0")) == 0
	}

	_, event, _ := bytes.Cut(rec.Value, []byte(`{"specversion":"1.0","id":"`))
	eventID, _, _ := bytes.Cut(event, []byte(`"`))
	return isPadded(eventID) || slices.ContainsFunc(rec.Headers, func(h router.Header) bool { return isPadded(h.Value) })
}

// IsDeadLetter reports whether rec is a dead letter that is addressed to the given dead-letter topic.
func IsDeadLetter(rec *router.Record, topic string) bool {
	return rec.Topic == topic && hasHeader(rec, headerReason)
}

func hasHeader(rec *router.Record, key string) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool { return h.Key == key })
}

// FallbackDeadLetter is called when the dead-letter topic has rejected the dead letter dead, for the reason in poison.
// It returns a changed copy to try next, or nil if no change is left to try. The relay halts in that case.
func FallbackDeadLetter(dead *router.Record, poison *Poison, now time.Time) *router.Record {
	out := *dead
	switch {
	case poison.Reason == string(router.ReasonInvalidTimestamp) && !hasHeader(dead, headerTimestamp):
		// Move the rejected timestamp to a header, before the position. The copy gets the current time below.
		timestamp := router.Header{Key: headerTimestamp, Value: strconv.AppendInt(nil, out.TimestampMillis, 10)}
		out.Headers = slices.Insert(slices.Clone(out.Headers), len(out.Headers)-1, timestamp)
	case out.Value == nil: // the value has been removed already, or there never was one
		return nil
	default:
		// The usual cause is the size, so remove the value. The headers still have its size and its hash.
		out.Value = nil
	}

	out.TimestampMillis = now.UnixMilli()
	addRowIDHeader(&out)
	return &out
}
