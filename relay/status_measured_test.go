package relay

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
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
		change func(*session, *status.Status, *sink.Stats)
		want   []problem.Code
	}{
		"all have a result": {func(*session, *status.Status, *sink.Stats) {}, nil},
		"a record waits": {
			func(_ *session, _ *status.Status, sink *sink.Stats) { sink.OldestAge = promptAck },
			[]problem.Code{problem.TopicStalled, problem.KafkaUnavailable},
		},
		"a record waits for a stalled topic": {
			func(_ *session, _ *status.Status, sink *sink.Stats) {
				sink.OldestAge, sink.Stalled = time.Hour, []problem.Problem{{What: "a"}}
			}, nil,
		},
		"a polled table is retried": {
			func(s *session, _ *status.Status, _ *sink.Stats) { s.progress.tableWaitingSince.Store(1) },
			[]problem.Code{problem.TableFailing},
		},
		"the retention of the binlog is unknown": {
			func(s *session, _ *status.Status, _ *sink.Stats) {
				s.headroom.keptIsKnown = false
			}, []problem.Code{problem.PurgeNear},
		},
		"the cleanup has not begun": {
			func(s *session, _ *status.Status, _ *sink.Stats) {
				s.cleanups[0] = cleanupWith{measurement: problem.Unmeasured}
			},
			[]problem.Code{problem.MarkingFailing, problem.RetentionFailing, problem.TableFailing},
		},
		"the audit's last pass is from an earlier session": {
			func(_ *session, st *status.Status, _ *sink.Stats) { st.Audit.Through = created.Add(-time.Second) },
			[]problem.Code{problem.AuditFailing, problem.TableFailing},
		},
		"the audit has not listed its tables": {
			func(_ *session, st *status.Status, _ *sink.Stats) { st.Audit.Tables = nil }, []problem.Code{problem.AuditUnknown},
		},
	} {
		s := &session{
			created: created, progress: &progress{}, headroom: &headroomWatch{keptIsKnown: true},
			cleanups: []cleanupPart{cleanupWith{measurement: problem.Measured}},
		}
		s.saver = &saver{gaps: new(openGaps)}
		s.saver.gaps.gaps.Store(new([]checkpoint.Gap))
		st := status.Status{Audit: &status.Audit{Through: created.Add(time.Second), Tables: make([]status.AuditTable, 1)}}
		sink, m := sink.Stats{}, measurements{}
		c.change(s, &st, &sink)
		s.describeMeasurements(&st, sink, m)

		var open openCodes
		if checking := open.update(&st, m); len(checking) > 0 {
			t.Errorf("%s: the relay has had no problem, but is checking for %v", name, checking)
		}
		open.add(problem.Codes...)
		if checking := open.update(&st, m); !slices.Equal(checking, slices.Sorted(slices.Values(c.want))) {
			t.Errorf("%s: the relay is checking for %v", name, checking)
		}
	}
}

func TestAProblemIsAwaitedUntilItHasBeenMeasuredAndAbsent(t *testing.T) {
	t.Parallel()
	const code = problem.AuditFailing
	// Each letter is one second, in which the problem is listed, included in another problem, measured and absent,
	// unmeasured, due, or absent from a relay that is not ready. With "-", its check does not exist.
	for seconds, want := range map[string]bool{
		"u": false, "d": true, "lu": true, "iu": true, "luuuuuu": true, "lm": false, "lmmu": true, "lmmmmu": false,
		"lmmummu": true, "lnnnnnu": true, "l----u": false,
	} {
		synctest.Test(t, func(t *testing.T) {
			var open openCodes
			var checking []problem.Code
			for _, second := range seconds {
				st, m := status.Status{Ready: second != 'n'}, measurements{code: problem.Measured}
				switch second {
				case 'l':
					st.Problems = []problem.Problem{{Code: code}}
				case 'i':
					st.Problems = []problem.Problem{{Includes: []problem.Code{code}}}
				case 'u':
					m.note(problem.Unmeasured, code)
				case 'd':
					m.note(problem.Due, code)
				case '-':
					clear(m)
				}
				checking = open.update(&st, m)
				time.Sleep(time.Second)
			}
			if got := len(checking) > 0; got != want {
				t.Errorf("%s: checking is %t", seconds, got)
			}
		})
	}
}
