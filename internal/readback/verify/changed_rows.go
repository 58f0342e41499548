package verify

import (
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// At a halt, fix asks with Request.DetectsChangedRows whether a row was corrected. A fingerprint cannot show that. A poison
// row's leaves out the part that failed, so the headers '[1]' and NULL have the same. None has the timestamp or the
// partition, which Kafka may have refused. Without an id, a later row's INSERT may have it too.

// rowEnvelopes has the selected rows by their id and content, with what else decides whether they can be published.
type rowEnvelopes map[uint64]recordEnvelope

// recordEnvelope is what a fingerprint leaves out.
type recordEnvelope struct {
	isPoison  bool
	partition int32
	millis    int64 // 0 unless the rule sets the timestamp
}

func envelopeOf(row *outboxread.Row, f *expectedRecord) recordEnvelope {
	if f.routing.has(isPoison) || f.rules == nil {
		return recordEnvelope{isPoison: true}
	}

	var rec router.Record
	_, _ = f.rules.Route(row, 0, &rec) // it has succeeded with the row's time
	return recordEnvelope{partition: rec.Partition, millis: rec.TimestampMillis}
}

func (f *expectedRecord) idAndContent() uint64 { return combineHashes(hashOf(f.rec.ID), f.content) }

// rememberEnvelopes keeps the forms of a selected row for mayBeInFlight.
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

// mayBeInFlight reports whether an INSERT after the checkpoint may stand for a selected row. With Request.DetectsChangedRows,
// it must be that row's own, and unchanged.
func (s *entryStore) mayBeInFlight(insert *outboxread.Row, f *expectedRecord) bool {
	if !s.request.DetectsChangedRows {
		return true
	}

	now, found := s.filter.envelopes[f.idAndContent()]
	return found && now == envelopeOf(insert, f)
}
