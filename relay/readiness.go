package relay

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
)

// Cause classifies why a relay is not ready.
type Cause string

const (
	CauseStarting   Cause = "starting"
	CauseLock       Cause = "lock" // the leader lease cannot be requested
	CauseHalted     Cause = "halted"
	CausePaused     Cause = "paused"
	CauseSource     Cause = "source"
	CauseKafka      Cause = "kafka"
	CauseTopic      Cause = "topic"
	CauseStuck      Cause = "stuck"
	CauseCheckpoint Cause = "checkpoint"
	CauseConfig     Cause = "config" // a standby could not publish with its configuration
	CauseName       Cause = "name"   // the leader is another relay with the same name
)

// stuckAfter is how long records may wait without any acknowledgement before the relay is not ready.
const stuckAfter = 30 * time.Second

// idleReason returns why an instance without a session is not ready. A standby that could take over is ready.
func idleReason(st *Status, lease LeaseState, waiting bool, probe error) (Cause, string) {
	switch {
	case st.Halted != "":
		return CauseHalted, st.Halted
	case waiting, lease.Other:
		return probeReason(probe)
	case lease.Err != nil:
		return CauseLock, st.LeaseErr
	case st.Checkpoint.Error != "":
		return CauseCheckpoint, st.Checkpoint.Error
	case lease.Held:
		return CauseStarting, "starting: loading the checkpoint or finding the start position"
	}
	return CauseStarting, "starting: requesting the leader lease from the source"
}

func probeReason(err error) (Cause, string) {
	switch {
	case err == nil:
		return "", ""
	case errors.Is(err, errNotProbed):
		return CauseStarting, err.Error()
	case errors.As(err, new(*checkpoint.Error)):
		return CauseCheckpoint, Sentence(err)
	}
	return CauseKafka, "Kafka cannot be used: " + err.Error()
}

// activeReason returns the first reason why an active instance is not ready.
func activeReason(o *Options, st *Status, src binlog.Status, sink SinkStats, probe error) (Cause, string) {
	patience := 3 * o.Heartbeat
	overdue := func(t time.Time) bool { return !t.IsZero() && time.Since(t) > patience }
	clock := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
	// No leader is connected for a missing topic either, but then the brokers still respond.
	unconnected := sink.Connected != nil && len(sink.Connected) == 0 &&
		(len(sink.Stalled) == 0 || time.Since(sink.LastAnswer) > patience)
	unsaved := time.Since(st.Checkpoint.SavedAt) > longestUnsaved(o, st) && !waitsForQuota(st, sink)
	// Nothing is saved without the leader lease, so an outage of the source shows there first.
	leaseLost := unsaved && st.LeaseErr != ""
	switch {
	case st.Halted != "":
		return CauseHalted, st.Halted
	case !st.PausedSince.IsZero():
		return CausePaused, o.advice("paused since " + clock(st.PausedSince) + "; to continue, run: outbox-relay resume")
	case src.LookingUpColumns:
		return CauseStarting, "starting: looking up the outbox tables' columns, " +
			"and reading ahead in the binlog for schema changes"
	case !src.Connected && (time.Since(src.Since) > patience || leaseLost):
		return CauseSource, fmt.Sprintf("not connected to the source since %s: %s",
			clock(src.Since), cmp.Or(st.Source.LastError, "still connecting"))
	case overdue(src.FailingSince):
		return CauseSource, fmt.Sprintf("every connection to the source has failed since %s: %s",
			clock(src.FailingSince), st.Source.LastError)
	case !src.Connected && src.Address == "":
		return CauseStarting, "starting: connecting to the source"
	case src.Stale != "":
		return CauseSource, src.Stale
	case unconnected && sink.Records > 0 && sink.OldestAge > patience:
		return CauseKafka, "Kafka cannot be reached: " + withAdvice(cmp.Or(sink.LastError, "no broker is connected"))
	case overdue(sink.LastAnswer):
		return CauseKafka, fmt.Sprintf("Kafka has not responded since %s: %s",
			clock(sink.LastAnswer), withAdvice(cmp.Or(sink.LastError, "requests time out")))
	case sink.Unreachable != "" && overdue(st.StartedAt):
		return CauseKafka, "Kafka cannot be used: " + sink.Unreachable
	case len(sink.Stalled) > 0:
		return CauseTopic, sink.Stalled[0]
	case sink.Records > 0 && sink.OldestAge > stuckAfter && time.Since(st.LastAckedAt) > stuckAfter:
		return CauseStuck, strings.TrimSuffix(fmt.Sprintf("%d records in flight without progress for %.0f s: %s",
			sink.Records, sink.OldestAge.Seconds(), sink.LastError), ": ")
	case leaseLost: // a server that shuts down ends its binlog dumps last
		return CauseSource, st.LeaseErr
	case unsaved:
		return CauseCheckpoint, cmp.Or(st.Checkpoint.Error, "the checkpoint was not saved for three intervals")
	case st.LastAckedAt.IsZero(): // it has not published since it failed its probe as a standby
		return probeReason(probe)
	}
	return "", ""
}

// longestUnsaved returns the age at which the stored checkpoint makes the relay not ready.
func longestUnsaved(o *Options, st *Status) time.Duration {
	limit := 3*o.SaveInterval + time.Second
	if st.Checkpoint.Error == "" && st.LeaseErr == "" {
		limit += o.TrickleSaveInterval
	}
	return limit
}

// shortSnapshot is how long a snapshot counts as part of the start.
const shortSnapshot = 5 * time.Second

// readiness is activeReason, except that a snapshot and the binlog after it make the relay ready once. After a short
// snapshot, that is when the binlog's columns are known. A longer one stays ready while they are looked up. src is the
// status of in.
func (s *session) readiness(st *Status, in input, src binlog.Status, sink SinkStats, probe error) (Cause, string) {
	if s.snapshot == nil {
		cause, reason := activeReason(s.o, st, src, sink, probe)
		if reason == "" && s.awaitsFirstRow(st, src) {
			return CauseStarting, "starting: reading the first rows"
		}
		return cause, reason
	}
	if in == s.input {
		if s.snapshot.wasReady.Load() && src.Address == "" && src.LastError == nil {
			src.Connected, src.LookingUpColumns = true, false
		}
		return activeReason(s.o, st, src, sink, probe)
	}
	cause, reason := activeReason(s.o, st, src, sink, probe)
	switch {
	case reason != "":
		return cause, reason
	case time.Since(s.snapshot.started).Abs() < shortSnapshot && !s.snapshot.wasReady.Load():
		return CauseStarting, "starting: publishing the existing rows"
	}
	s.snapshot.wasReady.Store(true)
	return "", ""
}

// awaitsFirstRow reports whether the session has just connected, and has neither published a row nor found that there
// is none. A relay that restarts into a halt must not look ready in between.
func (s *session) awaitsFirstRow(st *Status, src binlog.Status) bool {
	return src.Connected && time.Since(src.Since) < settleTime && st.LastAckedAt.IsZero() && !s.progress.caughtUp.Load()
}

// withAdvice adds a remedy to a sink's error unless it has one, which would follow a semicolon.
func withAdvice(text string) string {
	if strings.Contains(text, "; ") {
		return text
	}
	return text + "; check kafka.brokers and that the brokers run"
}
