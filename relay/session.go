package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/hold"
)

// session is one period of publishing. It runs an input, a sink and a saver from one loaded checkpoint, until a stop, a
// restart or a takeover. A halt stops the input, but the session continues to exist while it waits for the operator.
type session struct {
	opts       *Options
	log        *slog.Logger
	metrics    *metrics
	pause      *pauseState
	halts      *haltState
	recordLoss func(loss.Loss)

	tracker        *checkpoint.Tracker
	progress       *progress
	saver          *saver
	saved          *savedState // describes the stored checkpoint
	poison         *poisonHandler
	stalls         *stalls
	headroom       *headroomWatch
	knownPoison    *knownPoison   // where the pump must halt, or nil
	permit         *permit.Cursor // may be nil
	readBeforeHalt *gtid.Set      // see skipRequest.readBeforeHalt; may be nil
	gap            uint64         // for binlog.Hooks.Gap

	established bool      // see loader.isEstablished
	created     time.Time // when the checkpoint was loaded

	// Optional features attach themselves here before the session runs.
	tasks      []func(context.Context) // each runs on a goroutine of its own until the session ends
	onAck      func(seqs []uint64)     // sees acknowledgements before the tracker does; may be nil
	amendStats []func(*sink.Stats)     // add their errors to those of the sink
	marking    *marking                // nil without a marker
	auditor    auditing.Auditor        // may be nil
	cleanups   []cleanupPart

	stop context.CancelFunc // stops the session cleanly

	// Set by open.
	reg       prometheus.Registerer
	pump      *pump
	input     input          // the binlog or polling
	snapshot  *snapshotInput // is read first; may be nil
	sink      sink.Sink
	committer *committer       // nil unless the sink is Transactional
	encoder   *retryingEncoder // nil without Rules.Encoder

	activities   activities
	ruleWarnings ruleWarnings

	// confirmedTerm is the lease term in which this session is known to be the only active one. See guardLease.
	confirmedTerm atomic.Uint64

	rejected atomic.Pointer[poison.Poison] // the first row that the sink has refused under the halt policy

	ended       context.Context // its cause is a *HaltError, a *restart, errTakenOver or a component's error
	setEnded    context.CancelCauseFunc
	interrupted chan error // the first restart or takeover; it also ends a session that has already halted
}

// newSession prepares a session that continues from c under the given lease term. It does no I/O. The loader calls it,
// and then claims the checkpoint with the session's first save.
func newSession(r *Relay, store checkpoint.Store, c *checkpoint.Checkpoint, term uint64) (*session, error) {
	partial, err := loadPartialTransactions(c, r.opts.Tables)
	if err != nil {
		return nil, err
	}

	tracker := checkpoint.NewTracker(c.GTIDSet)
	s := &session{
		opts: &r.opts, log: r.log, metrics: r.metrics, pause: &r.pause, halts: &r.halts, recordLoss: r.recordLoss,
		tracker: tracker, progress: newProgress(tracker),
		poison:      &poisonHandler{opts: &r.opts, metrics: r.metrics, skips: newRowSkips(c.Skips)},
		saved:       &savedState{file: c.BinlogFile, pos: c.BinlogPosition, server: c.SourceUUID, last: c.Last},
		interrupted: make(chan error, 1), created: time.Now(),
	}
	s.progress.behindSince = r.behindSince
	s.poison.correctedPositions = &r.history.corrected
	s.poison.onFailed, s.poison.onSkipped = func(_, _, _ string) {}, func(string) {}

	held := hold.NewLedger(tracker, r.opts.rulesFingerprint(), c.Stalled)
	source := func() binlog.Status { return s.currentInput().Status() }
	s.headroom = &headroomWatch{
		opts: s.opts, log: s.log, saved: s.saved, tracker: tracker, held: held, sourceStatus: source,
	}
	s.stalls = &stalls{
		opts: s.opts, log: s.log, tracker: tracker, progress: s.progress, saved: s.saved,
		binlogRetention: s.headroom, held: held, skips: topicSkips{stored: c.TopicSkips},
		hooks: stallHooks{recordLoss: s.recordLoss, allowed: s.allowed, lastSave: s.lastSave, sourceStatus: source},
	}
	if loaded := r.history.last.Load(); loaded != nil {
		s.stalls.loadedStall = loaded.Stalled
	}
	s.amendStats = append(s.amendStats, s.stalls.addWaitsToStats) // first, because readiness shows the first stall

	retired := newRetiredTables(c, s.stalls.loadedStall, s.opts, r.recordLoss)
	if !s.opts.UntilCaughtUp {
		s.tasks = append(s.tasks, s.examineGaps)
	}

	s.ended, s.setEnded = context.WithCancelCause(context.Background())
	// The saver starts dirty and with a higher fencing token, so that its first save claims the checkpoint.
	s.saver = &saver{
		opts: s.opts, log: s.log, metrics: s.metrics, pause: s.pause, history: r.history,
		activity: &s.activities.saver, cluster: newClusterWatch(r, c), held: held, topicSkips: &s.stalls.skips,
		retired: retired, gaps: newOpenGaps(r, c, retired), origin: c.Origin, rules: r.opts.Target.RuleHistory.NewRecorder(c),
		problems: stored.NewSession(c, r.opts.ignoresUpdates),
		store:    store, progress: s.progress, partial: partial, skips: s.poison.skips, saved: s.saved,
		token: nextToken(c), columns: c.Columns, servers: c.Servers, dirty: true, requested: make(chan struct{}, 1),
	}
	r.loadTopicState(c)
	s.poison.onDropped = s.saver.recordDroppedRow
	r.opts.Target.DeadLetters.OnExpired(s.saver.problems.RecordSkipped)
	for _, w := range r.opts.allWatchers() {
		s.tasks = append(s.tasks, w.Run)
	}

	tracker.Snapshot(c.Snapshot)
	tracker.Observe(func(commitMicros int64) {
		s.saver.rules.Published(commitMicros)
		s.metrics.publishSeconds.Observe(float64(max(s.progress.lastAck.Load()-commitMicros, 0)) / 1e6)
	})

	s.pause.setLoaded(c.Paused)
	s.confirmedTerm.Store(term)
	return s, s.attachAuditAndMarking(c)
}

// attachAuditAndMarking attaches the audit and after_publish, if the options ask for them.
func (s *session) attachAuditAndMarking(c *checkpoint.Checkpoint) error {
	if s.opts.Target.audits() {
		s.auditor = s.opts.Target.Audit.NewAuditor(c.Audit, s.auditHooks(c.RuleHistory))
		s.tasks = append(s.tasks, s.auditor.Run)
		s.saver.auditState = s.auditor.State
		s.poison.onSkipped = s.auditor.Skipped
	}

	eras := s.opts.Target.Cluster.RulePeriods(c)
	if len(eras) > 0 {
		s.tasks = append(s.tasks, func(ctx context.Context) { s.retireTopics(ctx, eras) })
	}

	if s.opts.Target.AfterPublish == nil {
		isMove := func(g checkpoint.Gap) bool { return g.Cause == checkpoint.GapMoved } // the other source deletes them
		if afterpublish.HasDelayedDeletes(c.Marking) && !slices.ContainsFunc(c.Gaps, isMove) {
			s.log.Warn("after_publish was removed, so the rows that waited to be deleted stay; see docs/run/cleanup.md")
		}
		return nil
	}
	o := *s.opts.Target.AfterPublish // a copy, because each session completes it with its own parts
	o.Audit = s.auditor
	o.Eras = eras
	o.Updated = s.saver.problems.Updated
	return s.attachMarking(&o, c)
}

// open creates the sink, the pump and the inputs.
func (s *session) open(reg prometheus.Registerer) (err error) {
	s.reg = reg
	if s.auditor != nil {
		reg.MustRegister(s.auditor)
	}

	if s.sink, err = s.opts.Target.Output.OpenSink(s.saver.store, s.sinkHooks(), reg); err != nil {
		return err
	}
	if t, ok := s.sink.(sink.Transactional); ok {
		s.committer = newCommitter(t, s.saver, s.progress, s.opts.Points)
		s.tracker.Gather() // a commit acknowledges many transactions at once, so they can share an entry
	}
	if s.opts.Encoder != nil {
		s.encoder = &retryingEncoder{encoder: s.opts.Encoder, flush: s.sink.Flush, log: s.log}
		// The metric reads encoder.holding, which wrapSink sets below, so a scrape must not see the metric before that.
		defer s.encoder.register(reg)
	}

	s.pump = newPump(s, s.wrapSink())
	s.tasks = append(s.tasks, s.stalls.watchPurges, func(ctx context.Context) { s.headroom.run(ctx, reg) })
	if source, polls := s.opts.Source.(PollSource); polls {
		return s.openPolling(source)
	}
	return s.openBinlog()
}

func (s *session) sinkHooks() sink.Hooks {
	return sink.Hooks{Acked: s.acked, Judge: s.poison.apply, Poisoned: s.poisoned, Allowed: s.allowed, Lost: s.recordLoss}
}

// currentInput returns the input that is being read. Safe for concurrent use.
func (s *session) currentInput() input {
	if s.progress.inSnapshot.Load() {
		return s.snapshot
	}
	return s.input
}

// closeInputs must not be called while the pump runs.
func (s *session) closeInputs() {
	if s.snapshot != nil {
		s.snapshot.Close()
	}
	if s.input != nil {
		s.input.Close()
	}
}

// run starts the session's goroutines, runs the pump on the calling goroutine, and then drains and saves. It returns
// nil after a clean stop, and otherwise the cause with which the session ended.
func (s *session) run(ctx context.Context) error {
	// A stop ends three contexts in turn. read ends with ctx, so no further transaction is read. enqueue lasts one
	// drain timeout longer, so that the current transaction is published whole. work keeps the sink and the saver
	// running until the last save.
	work, cancelWork := context.WithCancel(context.WithoutCancel(ctx))
	enqueue, cancelEnqueue := context.WithCancel(work)
	read, cancelRead := context.WithCancel(ctx)
	pumpEnded := make(chan struct{})
	if s.committer != nil {
		s.committer.enqueueCtx, s.committer.pumpEnded = enqueue, pumpEnded
	}

	var wg sync.WaitGroup
	defer func() {
		cancelRead()
		cancelEnqueue()
		cancelWork()
		wg.Wait()
	}()

	wg.Go(func() {
		if err := s.sink.Run(work); err != nil && work.Err() == nil {
			s.end(fmt.Errorf("publishing: %w", err))
		}
	})
	for _, task := range append(s.tasks, s.keepSaving, s.guardLease) {
		wg.Go(func() { task(work) })
	}
	wg.Go(func() {
		s.awaitEnd(ctx, work)
		cancelRead()
		cancelEnqueue()
		// A halted session still publishes the records before the halt. After any other end, they are dropped at once.
		if s.hasEnded() && !isHalt(context.Cause(s.ended)) {
			cancelWork()
		}
	})

	// This is where the session spends its life. For the binlog, the main loop is binlogInput.run.
	err := s.pump.runInputs(read, enqueue, s.currentInput)
	close(pumpEnded)

	// MySQL has purged unread binlogs, and the next session will replace them with a snapshot (on_gap: snapshot). The
	// older binlogs, from which the records in flight came, are gone too. So drain and save now, even if that means
	// waiting for a stalled topic. If this fails, the next session finds a larger gap.
	if again, ok := errors.AsType[*restart](err); ok && again.purged != nil {
		const waitForStalled = true
		s.drain(enqueue, waitForStalled)
		_ = s.lastSave()
	}
	// If read has ended, the pump's error is only the effect of a stop or of an earlier cause.
	if err != nil && read.Err() == nil {
		s.end(err)
	}
	if !s.hasEnded() {
		// Without a stop, the pump has caught up under UntilCaughtUp, which must publish every row.
		waitForStalled := ctx.Err() == nil
		s.drain(enqueue, waitForStalled)
	}

	cause := context.Cause(s.ended)
	if h, ok := errors.AsType[*HaltError](cause); ok {
		return s.halt(ctx, work, h)
	} else if cause != nil {
		return cause
	}

	// The last save waits its turn behind a periodic one, which a silent store can keep busy for longer than a stop
	// may take.
	abandonSaves := time.AfterFunc(s.opts.DrainTimeout, cancelWork)
	err = s.lastSave()
	abandonSaves.Stop()
	if err == nil && ctx.Err() == nil && len(s.saver.gaps.list()) > 0 {
		err = s.examineGapsBeforeExit(ctx)
	}
	if err != nil || s.marking == nil {
		return err
	}
	return s.marking.finish(ctx, work)
}

// awaitEnd returns when the session has ended, or one drain timeout after ctx.
func (s *session) awaitEnd(ctx, work context.Context) {
	select {
	case <-s.ended.Done():
	case <-work.Done():
	case <-s.halts.skipRequested():
		// The input keeps retrying a failed read, and shows a halt meanwhile (sourceRetry.await). The operator has
		// skipped that halt, so the session must end with it.
		s.end(s.halts.pendingSkip().halt)
	case <-ctx.Done():
		select {
		case <-s.ended.Done():
		case <-work.Done():
		case <-time.After(s.opts.DrainTimeout):
		}
	}
}

// end ends the session with the given cause, unless it has already ended. It is safe for concurrent use.
func (s *session) end(cause error) {
	// These errors need not be final. The loader reads the store again, and finds out whether another instance took
	// over.
	fenced := errors.Is(cause, sink.ErrFenced)
	if fenced || errors.Is(cause, sink.ErrAborted) || errors.Is(cause, checkpoint.ErrLost) {
		cause = &restart{cause: cause, fenced: fenced, committed: s.committer.hasCommitted()}
	}
	s.setEnded(cause)

	// A halted session already has its cause, so it learns of a takeover or a restart through this channel.
	if errors.Is(cause, errTakenOver) || errors.As(cause, new(*restart)) {
		select {
		case s.interrupted <- cause:
		default:
		}
	}
}

func (s *session) hasEnded() bool { return s.ended.Err() != nil }

// allowed reports whether records may be sent and checkpoints saved right now.
func (s *session) allowed() bool {
	l := s.opts.Lease.State()
	return l.Held && l.Term == s.confirmedTerm.Load()
}

// acked implements sink.Hooks.Acked. It passes Kafka's acknowledgements to the tracker, except those of records that
// were held, which go to the hold.Ledger.
func (s *session) acked(seqs []uint64) {
	s.activities.acks.enter(phaseWorking)
	defer s.activities.acks.enter(phaseWaiting)
	s.opts.Points.hit(PointAcked)

	if s.onAck != nil {
		s.onAck(seqs)
	}
	ofTracker := seqs
	if holding := s.stalls.holding; holding != nil {
		ofTracker = holding.AckHeld(seqs)
	}
	s.progress.acked(ofTracker)
	s.saver.trickle.unsaved.Add(int64(len(seqs)))
}

// poisoned implements sink.Hooks.Poisoned. It halts the session at a record that the sink has rejected.
func (s *session) poisoned(p *poison.Poison) {
	p.FillGTID()
	if holding := s.stalls.holding; holding != nil {
		holding.NotePoisonHalt(p)
	}

	if s.committer == nil || p.GTID == "" { // no GTID means no single row, so a restart would not help
		s.rejected.CompareAndSwap(nil, p)
		s.end(&HaltError{Poison: p})
		return
	}

	// With exactly-once delivery, the Kafka transaction also holds later records, so it cannot be committed. The next
	// session reads the rows again, commits those before this row, and then halts.
	_, row, _ := poison.ParsePosition(p.Position)
	s.end(&restart{cause: p, poison: &knownPoison{p, row}, committed: s.committer.hasCommitted()})
}

// keepSaving saves the checkpoint at every interval, and commits whenever a Kafka transaction is due. Most failed saves
// only make the relay not ready, and are retried while publishing continues. The session ends after a failed commit,
// and after the errors that endsSession lists.
func (s *session) keepSaving(ctx context.Context) {
	t := time.NewTicker(s.opts.SaveInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.committer.due():
		case <-s.saver.requested:
		case <-t.C:
			if s.saver.mayPostpone() {
				continue
			}
		}

		if !s.allowed() {
			continue
		}
		// With exactly-once delivery, the checkpoint is a part of the Kafka transaction.
		if s.committer != nil {
			if err := s.committer.commit(ctx); err != nil && ctx.Err() == nil {
				s.end(fmt.Errorf("publishing: %w", err))
				return
			}
		} else if err := s.save(ctx); endsSession(err) {
			s.end(err)
			return
		}
	}
}

// endsSession reports whether an error of the store ends the session. Any other error is retried with the next save.
func endsSession(storeErr error) bool {
	return errors.Is(storeErr, errTakenOver) || errors.Is(storeErr, checkpoint.ErrLost)
}

// save stores the checkpoint. If the store reports that this instance is fenced, save checks the stored fencing token,
// and tries once more unless another instance has taken over. The reason is the Kafka checkpoint store, which saves in
// a Kafka transaction: brokers without transactions v2 also fence a producer whose transaction merely timed out.
func (s *session) save(ctx context.Context) error {
	err := s.saver.save(ctx)
	// verifyToken loads the checkpoint. With the Kafka store, that fences other instances, so it needs the lease.
	if !errors.Is(err, checkpoint.ErrFenced) || !s.allowed() {
		return err
	}
	if err := s.saver.verifyToken(ctx); err != nil {
		return err
	}
	return s.saver.save(ctx)
}

// drain waits until every enqueued record is acknowledged, or until ctx ends. Unless waitForStalled is set, it does not
// wait for isolated topics. A failure is only logged, because the checkpoint stays before the unacknowledged records.
func (s *session) drain(ctx context.Context, waitForStalled bool) {
	s.sink.Flush()
	var err error
	switch {
	case s.committer != nil:
		err = s.committer.commit(ctx)
	case s.stalls.holding != nil:
		err = s.stalls.holding.DrainAll(ctx, waitForStalled)
	default:
		err = s.sink.Drain(ctx)
	}

	switch {
	case err == nil || s.hasEnded():
	case s.stalls.purgedRowsError() != nil:
		s.log.Warn("stopping with unacknowledged records, and their binlog is purged; keep the rows in their tables, "+
			"and follow the advice of the next start", "records", s.sink.Stats().Records)
	default:
		s.log.Warn("some records were not acknowledged; their rows will be read again from the checkpoint",
			"records", s.sink.Stats().Records)
	}
}

// lastSave stores the final position. A relay that lost its lease leaves the store to the next one.
func (s *session) lastSave() error {
	deadline := time.Now().Add(s.opts.DrainTimeout)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()

	if !s.allowed() {
		s.log.Warn("not saving the checkpoint: the leader lease is not held")
		return nil
	}
	// With exactly-once delivery, it is the drain's commit that stores the position.
	if s.committer == nil {
		earlier := s.saved.failure()
		if s.mayHaveWaitingRows() {
			s.saver.touch()
		}
		if err := s.save(ctx); err != nil {
			// A timeout says less than the earlier error. A dial can time out just before ctx reports its end.
			if !time.Now().Before(deadline) && earlier != nil {
				err = earlier
			}
			return fmt.Errorf("the last save failed, so the newest rows may be published again: %w", err)
		}
	}
	s.log.Info("checkpoint saved", "position", s.saved.status().GTIDSet)
	return nil
}

// guardLease ends the session when another instance holds the lease.
//
// If the lease is lost and regained, its term changes, and allowed returns false. Another instance may have been active
// meanwhile, so guardLease checks the stored fencing token before it confirms the new term.
func (s *session) guardLease(ctx context.Context) {
	failures := 0
	for ctx.Err() == nil {
		changed := s.opts.Lease.Changed()
		l := s.opts.Lease.State()
		if l.Other {
			s.end(errLeaseTaken)
			return
		}

		if l.Held && l.Term != s.confirmedTerm.Load() {
			var err error
			if s.committer == nil { // a transactional sink learns of a takeover with its next request
				err = s.saver.verifyToken(ctx)
			}
			if endsSession(err) {
				s.end(err)
				return
			}
			if err != nil {
				failures++
				if failures == 1 {
					s.log.Warn("cannot load the checkpoint after regaining the lease; retrying", "err", status.Sentence(err))
				}
				_ = backoff.Sleep(ctx, backoff.Delay(failures, minRetry, s.opts.SaveInterval))
				continue
			}
			failures = 0
			s.confirmedTerm.Store(l.Term)
			s.log.Info("leader lease regained")
		}
		_ = async.Wait(ctx, changed)
	}
}
