package relay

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

// Headers of a dead letter, behind those of the record.
const (
	headerReason = "dead-letter-reason"
	headerError  = "dead-letter-error"
	headerTopic  = "dead-letter-topic"
	headerTable  = "dead-letter-table"
	headerSize   = "dead-letter-size"
	headerHash   = "dead-letter-sha256"
	// headerRelay tells the letters of relays apart that share a topic.
	headerRelay = "dead-letter-relay"
	// headerTimestamp is there only if the record had a timestamp that its topic refused: then that of the letter is when it was made.
	headerTimestamp = "dead-letter-timestamp"
	// headerPosition takes the place of router.PositionHeader where the record has none: so its headers are, when it is published again, what they were.
	headerPosition = "dead-letter-position"
	// headerPartition is there only if the rule chose the partition.
	headerPartition = "dead-letter-partition"
	// headerSubject and headerRule are there only if the value did not fit its schema, and so is not framed yet.
	headerSubject = "dead-letter-subject"
	headerRule    = "dead-letter-rule"
	// headerID is there only if Redrive refuses the dead letter, because older releases would publish this header too.
	headerID = "dead-letter-id"
)

// newDeadLetter makes the dead letter of a record, which shares its bytes: a sink copies what it takes. Key, value and headers are the record's; what could not be made of it is missing.
func newDeadLetter(rec *router.Record, poison *Poison, topic, relayName string, now time.Time) *router.Record {
	out := &router.Record{
		Topic: topic, Partition: router.AnyPartition, PartitionKey: rec.PartitionKey,
		Key: rec.Key, Value: rec.Value, TimestampMillis: rec.TimestampMillis,
		Table: rec.Table, Rule: rec.Rule, ID: rec.ID, Position: rec.Position, Trace: rec.Trace,
	}
	timestampIsInvalid := poison.Reason == string(router.ReasonInvalidTimestamp)
	if timestampIsInvalid {
		out.TimestampMillis = now.UnixMilli()
	}

	addHeader := func(key string, value []byte) {
		out.Headers = append(out.Headers, router.Header{Key: key, Value: value, Null: value == nil})
	}
	position := []byte(poison.Position)
	for _, h := range rec.Headers {
		if h.Key == router.PositionHeader {
			position = h.Value
			continue
		}
		addHeader(h.Key, h.Value)
	}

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

	if rec.Position != nil {
		addHeader(headerPosition, rec.Position)
	} else {
		addHeader(router.PositionHeader, position)
	}
	addRowIDHeader(out)
	return out
}

// addRowIDHeader adds the id to a dead letter that only its row can end, unless a header has it already.
func addRowIDHeader(dead *router.Record) {
	hasID := func(h router.Header) bool {
		isIDHeader := h.Key == "id" || h.Key == headerID
		return isIDHeader && bytes.Equal(h.Value, dead.ID)
	}
	if len(dead.ID) == 0 || slices.ContainsFunc(dead.Headers, hasID) {
		return
	}
	if _, err := Redrive(dead); err == nil {
		return
	}

	id := router.Header{Key: headerID, Value: dead.ID}
	dead.Headers = slices.Insert(slices.Clone(dead.Headers), len(dead.Headers)-1, id) // the position stays the last
}

// isDeadLetter reports whether a record is one that newDeadLetter made for the topic.
func isDeadLetter(rec *router.Record, topic string) bool {
	return rec.Topic == topic && hasHeader(rec, headerReason)
}

func hasHeader(rec *router.Record, key string) bool {
	return slices.ContainsFunc(rec.Headers, func(h router.Header) bool { return h.Key == key })
}

// fallbackDeadLetter makes a dead letter of one that its topic refuses, nil if nothing is left to try.
func fallbackDeadLetter(dead *router.Record, poison *Poison, now time.Time) *router.Record {
	out := *dead
	switch {
	case poison.Reason == string(router.ReasonInvalidTimestamp) && !hasHeader(dead, headerTimestamp):
		timestamp := router.Header{Key: headerTimestamp, Value: strconv.AppendInt(nil, out.TimestampMillis, 10)}
		out.Headers = slices.Insert(slices.Clone(out.Headers), len(out.Headers)-1, timestamp) // the position stays the last
	case out.Value == nil:
		return nil
	default:
		out.Value = nil
	}
	out.TimestampMillis = now.UnixMilli()
	addRowIDHeader(&out)
	return &out
}
