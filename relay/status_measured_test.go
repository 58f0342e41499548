package relay

import (
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/problem"
)

// cleanupWith is a cleanupPart with a fixed measurement.
type cleanupWith struct {
	cleanupPart

	measurement problem.Measurement
}

func (c cleanupWith) Measurement() problem.Measurement { return c.measurement }

func TestWhichChecksOfASessionHaveNoResult(t *testing.T) {
	t.Parallel()
	created := time.Now()
	for name, c := range map[string]struct {
		change func(*session, *Status, *SinkStats)
		want   []problem.Code
	}{
		"all have a result": {func(*session, *Status, *SinkStats) {}, nil},
		"a record waits": {
			func(_ *session, _ *Status, sink *SinkStats) { sink.OldestAge = promptAck },
			[]problem.Code{problem.TopicStalled, problem.KafkaUnavailable},
		},
		"a record waits for a stalled topic": {
			func(_ *session, _ *Status, sink *SinkStats) { sink.OldestAge, sink.Stalled = time.Hour, []string{"a"} }, nil,
		},
		"a polled table is retried": {
			func(s *session, _ *Status, _ *SinkStats) { s.progress.tableWaits.Store(1) }, []problem.Code{problem.TableFailing},
		},
		"the retention of the binlog is unknown": {
			func(s *session, _ *Status, _ *SinkStats) { s.headroom.keptIsKnown = false }, []problem.Code{problem.PurgeNear},
		},
		"the cleanup has not begun": {
			func(s *session, _ *Status, _ *SinkStats) {
				s.cleanups[0] = cleanupWith{measurement: problem.Unmeasured}
			},
			[]problem.Code{problem.MarkingFailing, problem.RetentionFailing, problem.TableFailing},
		},
		"the audit's last pass is from an earlier session": {
			func(_ *session, st *Status, _ *SinkStats) { st.Audit.Through = created.Add(-time.Second) },
			[]problem.Code{problem.AuditFailing, problem.AuditUnknown, problem.TableFailing},
		},
	} {
		s := &session{
			created: created, progress: &progress{}, headroom: &headroomWatch{keptIsKnown: true},
			cleanups: []cleanupPart{cleanupWith{measurement: problem.Measured}},
		}
		st, sink := Status{Audit: &AuditStatus{Through: created.Add(time.Second)}}, SinkStats{}
		c.change(s, &st, &sink)
		s.describeMeasurements(&st, sink)
		if !slices.Equal(st.Unmeasured, c.want) || len(st.Checking) > 0 {
			t.Errorf("%s: unmeasured %v, checking %v", name, st.Unmeasured, st.Checking)
		}
	}
}
