package relay

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/gaps"
)

// A start or a change of rules can leave rows that no source is responsible for. Package gaps decides which rows those
// may be. This file asks that package before each session, and examines the resulting gaps while the session publishes.

const (
	// gapPatience is how long an examination may keep failing before its gap becomes a possible loss.
	gapPatience = 10 * time.Minute
	// obstaclePatience is the same for a refusal or an unreadable binlog, which a purge can cause for a moment.
	obstaclePatience = 15 * time.Second
	// gapDue is how long the status says that an examination is still running. Reading a long binlog can take an hour,
	// and a deployment must not wait for that.
	gapDue = 30 * time.Second
	// maxGapRetry is the longest wait between two quick examinations of a gap.
	maxGapRetry = time.Minute
)

// accountForChanges adjusts c to the tables that were added, removed or moved, and to the rules that were narrowed. It
// returns the gaps that the session inherits from other sources.
func (l *loader) accountForChanges(ctx context.Context, c *checkpoint.Checkpoint) (_ []checkpoint.Gap, err error) {
	o, log := &l.relay.opts, l.relay.log
	examiner, first := o.Target.Gaps, c.Time.IsZero()
	change := gaps.Change{
		Now: time.Now(), Tables: o.Tables, Narrowed: examiner.Narrowed(c), Elsewhere: examiner.Elsewhere(),
	}

	l.logRemoved(c)
	added := gaps.Added(c, o.Tables)
	switch {
	case first && o.StartSnapshot:
		change.Snapshots = added
	case !first && len(added) > 0:
		change.Snapshots, err = o.Source.AddedTables(ctx, added)
	}
	if err == nil && len(added) > 0 {
		change.Offered, err = examiner.Offered(ctx)
	}
	if err != nil {
		return nil, err
	}

	plan := gaps.Account(c, change)
	if len(plan.Snapshots) > 0 {
		if !first {
			log.Info("taking a snapshot of new tables before reading the binlog", "tables", strings.Join(plan.Snapshots, ", "))
		}
		if err := l.addToSnapshot(ctx, c, plan.Snapshots); err != nil {
			return nil, err
		}
	}

	var dropped []string
	c.Snapshot, dropped = c.Snapshot.Only(o.watches)
	if len(dropped) > 0 {
		log.Warn("abandoning the snapshot of tables that are no longer watched", "tables", strings.Join(dropped, ", "))
	}
	return plan.Inherited, nil
}

// logRemoved logs the tables of c that have lost their rules, unless a reload has removed them.
func (l *loader) logRemoved(c *checkpoint.Checkpoint) {
	r := l.relay
	switch removed := strings.Join(r.opts.unwatched(c.Tables), ", "); {
	case removed == "":
	case r.history.others.SawOtherLeader() && !c.Polling:
		r.log.Info("no longer publishing tables that the previous instance watched", "tables", removed)
	case l.token == 0:
		r.log.Warn("the checkpoint has tables that no rule watches", "tables", removed)
	}
}

// mayHaveWaitingRows reports whether the session is ending before it has published the rows that are due. The time of
// its last checkpoint must then show the next session until when those rows were waiting.
func (s *session) mayHaveWaitingRows() bool {
	return s.hasEnded() || s.tracker.InFlight() > 0 || !s.pause.pausedSince().IsZero() || s.opts.polls()
}

// openGaps keeps Checkpoint.Gaps during a session.
type openGaps struct {
	examiner   Gaps
	tables     []string // those that have rules
	history    *history
	retired    *retiredTables
	recordLoss func(loss.Loss)

	gaps  atomic.Pointer[[]checkpoint.Gap] // immutable
	began atomic.Int64                     // when the examination began, in milliseconds since 1970; 0 until then
}

func newOpenGaps(r *Relay, c *checkpoint.Checkpoint, retired *retiredTables) *openGaps {
	g := &openGaps{
		examiner: r.opts.Target.Gaps, tables: r.opts.Tables, history: r.history, retired: retired,
		recordLoss: r.recordLoss,
	}
	g.gaps.Store(new(c.Gaps))
	return g
}

// list returns the gaps that are still open. Safe for concurrent use.
func (g *openGaps) list() []checkpoint.Gap { return *g.gaps.Load() }

// describeMeasurement keeps the status from saying that there are no problems just before an examination reports one.
func (g *openGaps) describeMeasurement(m measurements) {
	began := g.began.Load()
	if len(g.list()) > 0 && (began == 0 || time.Since(time.UnixMilli(began)) < gapDue) {
		m.note(problem.Due, problem.PossibleLoss)
	}
}

// examineGaps examines the session's gaps until all are closed, or until ctx ends.
func (s *session) examineGaps(ctx context.Context) {
	g := s.saver.gaps
	lastAnswer, wait := time.Now(), minRetry
	for attempts := 0; len(g.list()) > 0 && backoff.Sleep(ctx, wait) == nil; {
		// An examination reads the stored checkpoint, which must show that the snapshot has ended.
		if !s.mayMark() || g.history.last.Load().Snapshot.Reading() {
			lastAnswer = time.Now()
			continue
		}

		began := time.Now()
		g.began.CompareAndSwap(0, began.UnixMilli())
		if err := g.examine(ctx, time.Since(lastAnswer)); err == nil {
			lastAnswer = time.Now()
		} else if ctx.Err() == nil {
			s.log.Warn("cannot check whether a start or a change of rules has left out rows; retrying",
				"err", status.Sentence(err))
		}
		async.Notify(s.saver.requested)

		// A gap can stay undecided for as long as a halt lasts, so a long examination must not keep MySQL busy.
		attempts++
		wait = max(backoff.Delay(attempts, minRetry, maxGapRetry), time.Duration(attempts-1)*time.Since(began))
	}
}

// examine examines each open gap once, and closes those for which it has a result. failingFor is how long the
// earlier attempts have been failing. Calls must not overlap.
func (g *openGaps) examine(ctx context.Context, failingFor time.Duration) (failed error) {
	var remaining []checkpoint.Gap
	for _, gap := range g.list() {
		evidence, err := g.examiner.Examine(ctx, gap)
		switch {
		case ctx.Err() != nil:
			evidence = gaps.Evidence{Undecided: true}
		case evidence.Obstacle != "" && failingFor < obstaclePatience:
			evidence, failed = gaps.Evidence{Undecided: true}, errors.Join(failed, errors.New(evidence.Obstacle))
		case err != nil && failingFor >= gapPatience:
			evidence = gaps.Evidence{Obstacle: status.Sentence(err)}
		case err != nil:
			evidence, failed = gaps.Evidence{Undecided: true}, errors.Join(failed, err)
		}

		losses, closed := gaps.Conclude(gap, evidence, slices.Concat(g.tables, g.examiner.Elsewhere()))
		for _, l := range losses {
			g.recordLoss(l) // first, so that every checkpoint has the gap or its loss
			if l.Open {
				g.retired.forget(l.Tables[0])
			}
		}
		if !closed {
			remaining = append(remaining, gap)
		}
	}

	g.gaps.Store(&remaining)
	return failed
}

// examineGapsBeforeExit gives the gaps their examination under UntilCaughtUp, where the session ends as soon as its
// rows are published. An obstacle counts at once, and a gap that stays open is left to the next run.
func (s *session) examineGapsBeforeExit(ctx context.Context) error {
	if err := s.saver.gaps.examine(ctx, obstaclePatience); err != nil {
		s.log.Warn("cannot check whether a start or a change of rules has left out rows", "err", status.Sentence(err))
	}
	if s.committer != nil {
		return s.committer.commit(ctx)
	}
	return s.save(ctx)
}
