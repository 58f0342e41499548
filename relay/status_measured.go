package relay

import (
	"time"

	"outbox-relay/internal/problem"
)

// Each session starts its background checks again, so a problem can leave the list although its cause remains. This
// file records which checks have no result yet. report.Journal then keeps their problems open.

// promptAck is how long a record can wait for Kafka before the wait may be the beginning of a stall or an outage.
const promptAck = time.Second

// noteMeasurement records the state of a check that can report problems with the given codes.
func (st *Status) noteMeasurement(m problem.Measurement, codes ...problem.Code) {
	if m != problem.Measured {
		st.Unmeasured = append(st.Unmeasured, codes...)
	}
	if m == problem.Due {
		st.Checking = append(st.Checking, codes...)
	}
}

// describeMeasurements records the state of the checks that belong to the session.
func (s *session) describeMeasurements(st *Status, sink SinkStats) {
	// While other topics are stalled, the oldest record is one of theirs.
	acknowledged := sink.OldestAge < promptAck || len(sink.Stalled) > 0
	st.noteMeasurement(problem.MeasuredIf(acknowledged), problem.TopicStalled, problem.KafkaUnavailable)
	st.noteMeasurement(problem.MeasuredIf(s.progress.tableWaits.Load() == 0), problem.TableFailing)
	st.noteMeasurement(problem.MeasuredIf(s.headroom.isKnown()), problem.PurgeNear)

	for _, part := range s.cleanups {
		st.noteMeasurement(part.Measurement(), problem.MarkingFailing, problem.RetentionFailing, problem.TableFailing)
	}
	if st.Audit != nil {
		// Through is loaded from the checkpoint, and advances beyond the session's start only after a new pass.
		st.noteMeasurement(problem.MeasuredIf(st.Audit.Through.After(s.created)),
			problem.AuditFailing, problem.AuditUnknown, problem.TableFailing)
	}
}
