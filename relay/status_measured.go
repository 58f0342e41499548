package relay

import (
	"maps"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
)

// Each session starts its background checks again, so a problem can leave the list although its cause remains. This
// file puts the codes of such problems into Status.Checking until their checks have a new result. status.Journal keeps
// the problems open until then.

const (
	// promptAck is how long a record can wait for Kafka before the wait may be the beginning of a stall or an outage.
	promptAck = time.Second
	// forgetAfter is how long a problem must be measured and absent before openCodes forgets it. A new session needs a
	// moment to reach the row that it cannot publish.
	forgetAfter = 2 * promptAck
)

// measurements has, for each code, the state of the least advanced check that can report the code.
type measurements map[problem.Code]problem.Measurement

func (m measurements) note(state problem.Measurement, codes ...problem.Code) {
	for _, code := range codes {
		if other, noted := m[code]; !noted || state < other {
			m[code] = state
		}
	}
}

// describeMeasurements records the state of the checks that belong to the session.
func (s *session) describeMeasurements(st *status.Status, stats sink.Stats, m measurements) {
	// While other topics are stalled, the oldest record is one of theirs.
	acknowledged := stats.OldestAge < promptAck || len(stats.Stalled) > 0
	m.note(problem.MeasuredIf(acknowledged), problem.TopicStalled, problem.KafkaUnavailable)
	m.note(problem.MeasuredIf(s.progress.tableWaitingSince.Load() == 0), problem.TableFailing)
	m.note(problem.MeasuredIf(s.headroom.isKnown()), problem.PurgeNear)
	if !s.progress.inSnapshot.Load() {
		s.saver.gaps.describeMeasurement(m)
	}

	for _, part := range s.cleanups {
		m.note(part.Measurement(),
			problem.MarkingFailing, problem.RetentionFailing, problem.TableFailing)
	}
	if st.Audit != nil {
		// Through is loaded from the checkpoint, and advances beyond the session's start only after a new pass.
		m.note(problem.MeasuredIf(st.Audit.Through.After(s.created)),
			problem.AuditFailing, problem.TableFailing)
		m.note(problem.MeasuredIf(len(st.Audit.Tables) > 0), problem.AuditUnknown)
	}
}

// openCodes remembers which checks have reported a problem that has not been seen to end. The checkpoint stores the
// codes, so that a restart or a takeover does not forget them either. It is safe for concurrent use.
type openCodes struct {
	mu          sync.Mutex                 // guards absentSince
	absentSince map[problem.Code]time.Time // zero unless the problem seems to be resolved
}

// add remembers codes as open.
func (o *openCodes) add(codes ...problem.Code) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.absentSince == nil {
		o.absentSince = map[problem.Code]time.Time{}
	}
	for _, code := range codes {
		o.absentSince[code] = time.Time{}
	}
}

// list returns the value of Checkpoint.OpenCodes.
func (o *openCodes) list() []problem.Code {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Sorted(maps.Keys(o.absentSince))
}

// update takes a status with its list of problems. It remembers the listed codes, forgets those that have been measured
// and absent for forgetAfter, and returns the value of Status.Checking.
func (o *openCodes) update(st *status.Status, m measurements) (checking []problem.Code) {
	var listed []problem.Code
	for code := range m {
		if slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Covers(code) }) {
			listed = append(listed, code)
		}
	}
	o.add(listed...)

	o.mu.Lock()
	defer o.mu.Unlock()
	for code, since := range o.absentSince {
		state, hasCheck := m[code]
		switch {
		case slices.Contains(listed, code), hasCheck && state != problem.Measured, !st.Ready:
			o.absentSince[code] = time.Time{}
		case since.IsZero():
			o.absentSince[code] = time.Now()
		case time.Since(since) > forgetAfter:
			delete(o.absentSince, code)
		}
	}

	for code, state := range m {
		_, open := o.absentSince[code]
		mayPersist := open && state == problem.Unmeasured
		if state == problem.Due || mayPersist {
			checking = append(checking, code)
		}
	}
	slices.Sort(checking)
	return checking
}
