package verify

import (
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// When a poison row halts the relay, fix must find out whether the operator has corrected the row in its table. It sets
// Request.DetectsChangedRows and compares the table's row with the INSERTs that the relay has not published yet. If the
// row's own INSERT is identical, the row is unchanged and counts as in flight. Otherwise it counts as missing.
//
// The usual content hash of a record is not enough for this comparison, for three reasons:
//   - The hash of a poison row omits the part that failed. A headers column with the invalid value '[1]' and the same
//     column corrected to NULL give the same hash.
//   - The hash omits the timestamp and the partition, and Kafka may have rejected the record because of either.
//   - If the record has no id, the INSERT of a later row can have the same hash.

// rowEnvelopes maps the idAndContent hash of each selected row to the row's envelope.
type rowEnvelopes map[uint64]recordEnvelope

// recordEnvelope has the properties that decide whether a record can be published, but that its content hash omits.
type recordEnvelope struct {
	isPoison  bool
	partition int32
	millis    int64 // the record's timestamp; 0 unless the rule sets it
}

// envelopeOf returns the envelope of f, which is an expected record of row.
func envelopeOf(row *outboxread.Row, f *expectedRecord) recordEnvelope {
	// f.rules is nil if no record was built, because no rule covers the row's table or the rules do not fit its columns.
	if f.routing.has(isPoison) || f.rules == nil {
		return recordEnvelope{isPoison: true}
	}

	// The row is routed again with the time 0, so that only a timestamp from the rule remains. A row and its INSERT would
	// otherwise differ in their times.
	var rec router.Record
	_, _ = f.rules.Route(row, 0, &rec) // cannot fail, because f was built from the same row and rules
	return recordEnvelope{partition: rec.Partition, millis: rec.TimestampMillis}
}

// idAndContent returns a hash of the row's id and the record's content. It includes the id even if no header does.
func (f *expectedRecord) idAndContent() uint64 { return combineHashes(hashOf(f.rec.ID), f.content) }

// rememberEnvelopes stores the envelopes of all expected records of a selected row, for mayBeInFlight.
func (s *entryStore) rememberEnvelopes(row *outboxread.Row, d *expectedSet) {
	if !s.request.DetectsChangedRows {
		return
	}
	if s.filter.envelopes == nil {
		s.filter.envelopes = rowEnvelopes{}
	}

	for i := range d.alternatives {
		s.filter.envelopes[d.alternatives[i].idAndContent()] = envelopeOf(row, &d.alternatives[i])
	}
	s.filter.envelopes[d.idAndContent()] = envelopeOf(row, &d.expectedRecord)
}

// mayBeInFlight reports whether an INSERT after the checkpoint, with the expected record f, may be used to count a
// selected row as in flight. With Request.DetectsChangedRows, a selected row must have the same id, content and
// envelope as the INSERT.
func (s *entryStore) mayBeInFlight(insert *outboxread.Row, f *expectedRecord) bool {
	if !s.request.DetectsChangedRows {
		return true
	}

	now, found := s.filter.envelopes[f.idAndContent()]
	return found && now == envelopeOf(insert, f)
}
