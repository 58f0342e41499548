package poison

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"outbox-relay/router"
)

// A dead letter is a poison row's record with extra dead-letter-* headers, which say why the record failed and where it
// was meant to go. deadletter.go declares and writes those headers. This file reads them, and restores the
// original record so that "outbox-relay redrive" can publish it.
//
// A dead letter may be incomplete, in two ways: the router could not build a part of the record, or the dead-letter
// topic rejected the dead letter and the relay removed its value. Redrive refuses an incomplete dead letter, because
// consumers would get a wrong event. Such a row can be published only from its table.

// DeadLetterInfo holds the values of a dead letter's headers.
type DeadLetterInfo struct {
	// Reason and Error say why the row failed. Table, ID and Position identify the row.
	Reason, Error, Table, ID, Position string
	// Relay is the name of the relay that wrote the dead letter. It is empty if an older release did so.
	Relay string
	// Topic is the topic that the record was meant for. It is empty if the rule could not derive one from the row.
	Topic string
	// Size is the size of the value in bytes, or of the whole row if the row was too large to read.
	Size int64
	// Hash is the SHA-256 of the value. It is empty if the value was null or could not be built.
	Hash string
	// Timestamp is the record's original timestamp in milliseconds, if the dead letter has another. Otherwise it is -1.
	Timestamp int64
	// Partition is the partition that the rule chose, or router.AnyPartition if the partitioner chooses.
	Partition int32
}

// redrivableReasons are the poison reasons for which a dead letter can contain the complete record. Either Kafka or the
// schema rejected the record, or the record was valid and was set aside: behind an earlier dead letter of its key
// (ReasonParked), or because the operator skipped its topic (ReasonTopicSkipped).
//
// Changing this set changes the meaning of stored data. A redrive stores the offset that it has reached in the
// dead-letter topic, and a dead letter before that offset counts as published if [Redrive] accepts it.
var redrivableReasons = map[string]bool{
	"too_large": true, "invalid_timestamp": true, "invalid_partition": true, "refused": true,
	"policy_violation": true, ReasonParked: true,
	string(router.ReasonSchemaMismatch): true, ReasonTopicSkipped: true,
}

// maxTimestamp is the latest timestamp that can be published, in milliseconds. It is in the year 2262, after which a
// time in nanoseconds overflows an int64.
const maxTimestamp = math.MaxInt64 / int64(time.Millisecond)

// ReadDeadLetter returns the values of the dead-letter headers of rec. It returns false if rec is not a dead letter,
// which needs a reason and a topic header, although the topic may be empty. If a header occurs twice, the last one
// counts, because the relay adds its headers after those of the original record.
func ReadDeadLetter(rec *router.Record) (DeadLetterInfo, bool) {
	info := DeadLetterInfo{Partition: router.AnyPartition, Timestamp: -1, ID: string(rec.ID)}
	hasTopicHeader := false
	for _, h := range rec.Headers {
		switch h.Key {
		case headerReason:
			info.Reason = string(h.Value)
		case headerError:
			info.Error = string(h.Value)
		case headerTopic:
			info.Topic, hasTopicHeader = string(h.Value), true
		case headerRelay:
			info.Relay = string(h.Value)
		case headerTable:
			info.Table = string(h.Value)
		case headerID:
			info.ID = string(h.Value)
		case headerSize:
			info.Size, _ = strconv.ParseInt(string(h.Value), 10, 64)
		case headerHash:
			info.Hash = string(h.Value)
		case headerTimestamp:
			if n, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil && n >= 0 {
				info.Timestamp = n
			}
		case headerPartition:
			if n, err := strconv.ParseInt(string(h.Value), 10, 32); err == nil && n >= 0 {
				info.Partition = int32(n)
			}
		case router.PositionHeader, headerPosition:
			info.Position = string(h.Value)
		}
	}
	return info, info.Reason != "" && hasTopicHeader
}

// Redrive restores the original record from a dead letter: its topic, partition, key, value, headers and timestamp. It
// publishes nothing. It returns an error if the dead letter does not contain the complete record. rec is not modified,
// but the result shares its bytes.
//
// If the result has a Subject, its value has not been encoded with its schema yet, and must go through the [Encoder].
func Redrive(rec *router.Record) (*router.Record, error) {
	info, ok := ReadDeadLetter(rec)
	// Both Kafka and the router can reject a partition or a timestamp, with the same reason. If Kafka did, a header has
	// the rejected value. If no header has it, the router could not derive the value from the row. The record is then
	// incomplete, although its reason is in redrivableReasons.
	partitionUnknown := info.Reason == string(router.ReasonInvalidPartition) && info.Partition == router.AnyPartition
	timestampUnknown := info.Reason == string(router.ReasonInvalidTimestamp) && info.Timestamp < 0
	switch {
	case !ok:
		return nil, fmt.Errorf("not a dead letter: it lacks the headers %s and %s", headerReason, headerTopic)
	case !redrivableReasons[info.Reason], partitionUnknown, timestampUnknown:
		return nil, fmt.Errorf("the row produced no complete record (%s)", info.Reason)
	case info.Timestamp > maxTimestamp:
		return nil, fmt.Errorf("its timestamp of %d ms is out of range", info.Timestamp)
	case rec.Value == nil && (info.Size > 0 || info.Hash != ""):
		// The original record had a value, which the dead letter has lost. An empty value has the size 0, but has a hash.
		return nil, fmt.Errorf("its value of %d bytes did not fit the dead-letter topic", info.Size)
	}

	out := *rec
	out.Topic = info.Topic
	out.Table = info.Table
	out.Partition = info.Partition
	out.Headers = nil
	if info.Timestamp >= 0 {
		out.TimestampMillis = info.Timestamp
	}

	// Keep the original headers, including router.PositionHeader, and remove those that were added for the dead letter.
	for _, h := range rec.Headers {
		switch h.Key {
		case headerReason, headerError, headerTopic, headerTable, headerSize, headerHash, headerRelay, headerTimestamp,
			headerPosition, headerPartition, headerID:
		case router.PartitionKeyHeader:
			out.PartitionKey = h.Value
		case headerSubject:
			out.Subject = string(h.Value)
		case headerRule:
			if n, err := strconv.ParseInt(string(h.Value), 10, 32); err == nil {
				out.Rule = int32(n)
			}
		default:
			out.Headers = append(out.Headers, h)
		}
	}
	return &out, nil
}
