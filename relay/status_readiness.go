package relay

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/standby"
)

// /readyz decides whether a rollout proceeds, so a relay must not look ready while it cannot publish, and must not flap
// during a brief outage. This file derives the reasons why an instance is not ready (blockers) from the state of its
// components. Most outages are tolerated for three heartbeats, which the functions here call their patience.

// stuckAfter is how long records may wait without any acknowledgement before the relay is not ready.
const stuckAfter = 30 * time.Second

// observations are the states and errors of the components, from which readiness and the problems are derived.
type observations struct {
	src                 binlog.Status
	sink                sink.Stats
	probe, lease, store error
	probeFailingSince   time.Time
}

// blocker is one reason why an instance is not ready. An instance that is starting has a blocker without a code, which
// is not listed as a problem.
type blocker struct {
	problem.Problem

	cause status.Cause
}

// blocking returns the blocker for p. A Latent problem may still turn out to be brief, so it does not affect readiness
// yet.
func blocking(cause status.Cause, p problem.Problem) blocker {
	p.Blocks = !p.Latent
	return blocker{p, cause}
}

func starting(what string) blocker { return blocker{problem.Problem{What: what}, status.CauseStarting} }

// firstReason returns Status.Cause and Status.Reason.
func firstReason(o *Options, st *status.Status, blockers []blocker) (status.Cause, string) {
	if st.Halted != "" {
		return status.CauseHalted, st.Halted
	}
	for _, b := range blockers {
		if b.Latent {
			continue
		}
		if b.Code == problem.TopicStalled && len(st.Sink.Stalled) > 1 {
			b.Problem = b.After(quote.Count(len(st.Sink.Stalled), "topic") + " are stalled, of which the first is ")
		}
		return b.cause, b.Completed(o.withFlags).Line()
	}
	return "", ""
}

// blockersWithoutSession returns why an instance without a session is not ready. A standby that could take over is
// ready.
func blockersWithoutSession(st *status.Status, lease lease.State, waiting bool, e observations) []blocker {
	// An instance that has yielded needs a second to see who holds the lease. Its problem has not ended meanwhile.
	requestingAgain := !lease.Held && lease.Err == nil && e.probe != nil && !errors.Is(e.probe, standby.ErrNotProbed)
	switch {
	case st.Halted != "":
		return nil
	case waiting, lease.Other, requestingAgain:
		found := probeBlockers(e.probe)
		for i := range found {
			found[i].Blocks = false // another instance publishes
			found[i].Since = e.probeFailingSince.UTC()
		}
		return found
	case lease.Err != nil:
		return []blocker{blocking(status.CauseLock, problem.From(problem.MySQLUnavailable, lease.Err))}
	case loginFailed(e.store):
		return []blocker{blocking(status.CauseSource, problem.From(problem.MySQLUnavailable, e.store))}
	case e.store != nil:
		return []blocker{blocking(status.CauseCheckpoint, problem.From(problem.CheckpointFailing, e.store))}
	case lease.Held:
		return []blocker{starting("starting: loading the checkpoint or finding the start position")}
	}
	return []blocker{starting("starting: requesting the leader lease from the source")}
}

// probeBlockers returns the blocker for the result of standby.Checker.Probe, if there is one.
func probeBlockers(err error) []blocker {
	switch coded, _ := errors.AsType[problem.CodedError](err); {
	case coded.Code == problem.MySQLUnavailable:
		return []blocker{blocking(status.CauseSource, problem.From(coded.Code, err))}
	case coded.Code != "": // Schema Registry
		return []blocker{
			blocking(status.CauseKafka, problem.From(coded.Code, err).After("this instance could not publish: ")),
		}
	case err == nil:
		return nil
	case errors.Is(err, standby.ErrNotProbed):
		return []blocker{starting(err.Error())}
	case errors.As(err, new(*checkpoint.Error)):
		return []blocker{blocking(status.CauseCheckpoint, problem.From(problem.CheckpointFailing, err))}
	}
	return []blocker{
		blocking(status.CauseKafka, problem.From(problem.KafkaUnavailable, err).After("Kafka cannot be used: ")),
	}
}

// activeBlockers returns the reasons why an active instance is not ready, apart from a halt.
func activeBlockers(o *Options, st *status.Status, e observations) (found []blocker) {
	unsaved := time.Since(st.Checkpoint.SavedAt) > longestUnsaved(o, st) && !waitsForQuota(st, e.sink)
	// Nothing is saved without the leader lease, so an outage of the source shows there first.
	leaseLost := unsaved && e.lease != nil
	reading := st.Halted == "" && st.PausedSince.IsZero()
	if !st.PausedSince.IsZero() {
		paused := problem.New(problem.Paused, "paused since "+quote.UTC(st.PausedSince),
			problem.Run(problem.Fix, "to continue, run", "outbox-relay resume"))
		paused.Since = st.PausedSince
		found = append(found, blocking(status.CausePaused, paused))
	}
	if reading {
		found = append(found, sourceBlockers(3*o.Heartbeat, e, leaseLost)...)
	}
	found = append(found, sinkBlockers(3*o.Heartbeat, st, e.sink)...)
	blocked := slices.ContainsFunc(found, func(b blocker) bool { return !b.Latent })
	switch {
	case leaseLost: // a server that shuts down ends its binlog dumps last
		found = append(found, blocking(status.CauseSource, problem.From(problem.MySQLUnavailable, e.lease).
			Following([]problem.Code{problem.MySQLUnavailable}, "the checkpoint is not saved")))
	case unsaved && (reading || e.store != nil):
		found = append(found, blocking(status.CauseCheckpoint, unsavedProblem(e.store, e.src.Idle)))
	case reading && st.LastAckedAt.IsZero() && !blocked:
		found = append(found, probeBlockers(e.probe)...) // it has not published since it failed its probe as a standby
	}
	return found
}

func overdue(t time.Time, patience time.Duration) bool {
	return !t.IsZero() && time.Since(t) > patience
}

// problemOrText returns err as a problem, or text if there is no error.
func problemOrText(code problem.Code, err error, text string) problem.Problem {
	if err == nil {
		return problem.New(code, text)
	}
	return problem.From(code, err)
}

// sourceBlockers returns the blocker for the source, if there is one. An outage is tolerated for as long as patience.
func sourceBlockers(patience time.Duration, e observations, leaseLost bool) []blocker {
	src := e.src
	down := problemOrText(problem.MySQLUnavailable, src.LastError, "still connecting")
	disconnected := down.After("not connected to the source since " + quote.UTC(src.Since) + ": ")
	disconnected.Since = src.Since.UTC()
	switch {
	case down.Locked && !src.FailingSince.IsZero(): // the server is up
		down.Code, down.Since = problem.TableFailing, src.FailingSince.UTC()
		down.Latent = !overdue(src.FailingSince, patience)
		return []blocker{blocking(status.CauseSource, down.After("publishing is waiting: "))}
	case src.LookingUpColumns:
		return []blocker{starting("starting: looking up the outbox tables' columns, " +
			"and reading ahead in the binlog for schema changes")}
	case !src.Connected && (time.Since(src.Since) > patience || leaseLost):
		return []blocker{blocking(status.CauseSource, disconnected)}
	case overdue(src.FailingSince, patience):
		down.Since = src.FailingSince.UTC()
		return []blocker{blocking(status.CauseSource,
			down.After("every connection to the source has failed since "+quote.UTC(src.FailingSince)+": "))}
	case !src.Connected && src.Address == "":
		return []blocker{starting("starting: connecting to the source")}
	case src.Stale != nil:
		stale := *src.Stale
		stale.Code = problem.SourceStale
		return []blocker{blocking(status.CauseSource, stale)}
	case !src.Connected && src.LastError != nil:
		disconnected.Latent = true
		return []blocker{blocking(status.CauseSource, disconnected)}
	}
	return nil
}

func sinkBlockers(patience time.Duration, st *status.Status, stats sink.Stats) (found []blocker) {
	if p, down := kafkaOutage(patience, st, stats); down {
		found = append(found, blocking(status.CauseKafka, p))
	}
	found = slices.Grow(found, len(stats.Stalled))
	for _, p := range stats.Stalled {
		if p.Follows == nil {
			p = p.Following([]problem.Code{problem.KafkaUnavailable}, problem.Implied)
		}
		found = append(found, blocking(status.CauseTopic, p))
	}
	if stats.Records > 0 && stats.OldestAge > stuckAfter && time.Since(st.LastAckedAt) > stuckAfter {
		stuck := problemOrText(problem.PublishingStuck, stats.LastError, "")
		if stuck.What != "" {
			stuck = stuck.After(": ")
		}
		stuck = stuck.After(fmt.Sprintf("%s in flight without progress for %s",
			quote.Count(stats.Records, "record"), quote.Span(stats.OldestAge)))
		found = append(found, blocking(status.CauseStuck, stuck.Following(problem.Stops, problem.Implied)))
	}
	return found
}

// kafkaOutage returns false while the brokers respond.
func kafkaOutage(patience time.Duration, st *status.Status, stats sink.Stats) (p problem.Problem, down bool) {
	lastError := func(otherwise string) problem.Problem {
		p := problemOrText(problem.KafkaUnavailable, stats.LastError, otherwise)
		if len(p.Steps) == 0 {
			p.Steps = problem.Steps{problem.TraitsOf(p.Code).DefaultStep} // Status.Reason has it too
		}
		p.Since = stats.LastAnswer.UTC()
		return p
	}
	// No leader is connected for a missing topic either, but then the brokers still respond.
	explainedByStall := len(stats.Stalled) > 0 && time.Since(stats.LastAnswer) <= patience
	unconnected := stats.Connected != nil && len(stats.Connected) == 0 && !explainedByStall
	switch {
	case unconnected && stats.Records > 0 && stats.OldestAge > patience:
		return lastError("no broker is connected").After(kafkaHeading(stats.LastError)), true
	case overdue(stats.LastAnswer, patience):
		return lastError("requests time out").
			After("Kafka has not responded since " + quote.UTC(stats.LastAnswer) + ": "), true
	case stats.Unreachable != nil:
		p = problem.From(problem.KafkaUnavailable, stats.Unreachable).After("Kafka cannot be used: ")
		p.Latent = !overdue(st.StartedAt, patience)
		return p, true
	case stats.Silent:
		p = lastError("").After(kafkaHeading(stats.LastError))
		p.Latent = true
		return p, true
	}
	return p, false
}

// kafkaHeading introduces the last error of a sink that has no working connection.
func kafkaHeading(err error) string {
	var connect interface{ LoginFailed() bool }
	if errors.As(err, &connect) && connect.LoginFailed() {
		return "authentication with Kafka fails: "
	}
	return "Kafka cannot be reached: "
}

// unsavedProblem describes a checkpoint that is too old. An outage explains it, unless the store's error is permanent.
// So does a primary that has become read-only, which makes the source idle.
func unsavedProblem(err error, sourceIdle bool) problem.Problem {
	p := problemOrText(problem.CheckpointFailing, err, "the checkpoint has not been saved for three save intervals")
	stored, fromStore := errors.AsType[*checkpoint.Error](err)
	switch {
	case err == nil:
		return p.Following(problem.Stops, "the checkpoint is not saved")
	case fromStore && stored.Passing && sourceIdle:
		return p.Following(append([]problem.Code{problem.SourceStale}, problem.Outages...), "the checkpoint is not saved")
	case !fromStore || stored.Passing:
		return p.Following(problem.Outages, "the checkpoint is not saved")
	}
	return p
}

// longestUnsaved returns the age at which the stored checkpoint makes the relay not ready.
func longestUnsaved(o *Options, st *status.Status) time.Duration {
	limit := 3*o.SaveInterval + time.Second
	if st.Checkpoint.Error == "" && st.LeaseErr == "" {
		limit += o.TrickleSaveInterval
	}
	return limit
}

// shortSnapshot is how long a snapshot counts as part of the start.
const shortSnapshot = 5 * time.Second

// blockers is like activeBlockers, but also covers the start of a session. in is the current input, and e.src its
// status.
//
// The relay must not turn ready during a snapshot, and then not ready again while the binlog reader connects and looks
// up the columns. So a short snapshot counts as a part of the start. A longer snapshot makes the relay ready, which
// blockers remembers in wasReady, and the reader then counts as connected until its first attempt has ended.
func (s *session) blockers(st *status.Status, in input, e observations) []blocker {
	followsLongSnapshot := s.snapshot != nil && in == s.input && s.snapshot.wasReady.Load()
	stillConnecting := e.src.Address == "" && e.src.LastError == nil
	if followsLongSnapshot && stillConnecting {
		e.src.Connected, e.src.LookingUpColumns = true, false
	}
	found := activeBlockers(s.opts, st, e)
	if _, reason := firstReason(s.opts, st, found); reason != "" {
		return found
	}
	switch {
	case awaitsBrokers(3*s.opts.Heartbeat, st, e.sink):
		return append(found, starting("starting: connecting to Kafka"))
	case s.snapshot == nil && s.awaitsFirstRow(st, e.src):
		return append(found, starting("starting: reading the first rows"))
	case s.snapshot == nil, in == s.input:
	case time.Since(s.snapshot.started).Abs() < shortSnapshot && !s.snapshot.wasReady.Load():
		return append(found, starting("starting: publishing the existing rows"))
	default:
		s.snapshot.wasReady.Store(true)
	}
	return found
}

// awaitsBrokers reports whether the relay has just started, and no broker has responded yet. A relay with a wrong
// password must not look ready until that counts as an outage.
func awaitsBrokers(patience time.Duration, st *status.Status, stats sink.Stats) bool {
	unconnected := stats.Connected != nil && len(stats.Connected) == 0
	return unconnected && stats.LastAnswer.IsZero() && !overdue(st.StartedAt, patience)
}

// awaitsFirstRow reports whether the session has just connected, and has neither published a row nor found that there
// is none. A relay that restarts into a halt must not look ready in between.
func (s *session) awaitsFirstRow(st *status.Status, src binlog.Status) bool {
	return src.Connected && time.Since(src.Since) < settleTime && st.LastAckedAt.IsZero() && !s.progress.caughtUp.Load()
}

// waitsForQuota reports whether a quota explains a late checkpoint. Under exactly-once, a save waits for the records
// before it.
func waitsForQuota(st *status.Status, stats sink.Stats) bool {
	return stats.Throttled && st.Checkpoint.Error == "" && st.LeaseErr == ""
}
