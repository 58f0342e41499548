package relay

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay/standby"
)

// Starting from the wrong checkpoint loses rows. For example, if a lost checkpoint were mistaken for a first start, the
// relay would apply source.start and could skip everything that was committed in between. And if two instances started
// from one checkpoint, both would save. This file has the loader, which prevents both for each new session, and the
// history that the loader needs for that.

// history is what a process remembers across sessions and reloads. Above all, it tells a first start from a lost
// checkpoint. Only a first start may apply source.start, which can skip rows.
type history struct {
	first   *First                                // the result of Source.First; only the lifecycle uses it
	omitted *loss.Loss                            // the result of Reviewer.Omitted; only the lifecycle uses it
	last    atomic.Pointer[checkpoint.Checkpoint] // the checkpoint that was last loaded or saved; immutable

	losses    lossState
	openCodes openCodes
	// corrected has the positions of the rows that fix is publishing from their table. The relay passes over their
	// INSERTs as it does over skipped rows, but must not log them as dropped. It forgets each row that it has passed.
	corrected sync.Map

	others standby.Memory
}

// editable returns a copy of c whose position and lists may be changed.
func editable(c *checkpoint.Checkpoint) *checkpoint.Checkpoint {
	out := *c
	out.GTIDSet = c.GTIDSet.Clone()
	out.Begun = slices.Clone(c.Begun)
	out.Skips = slices.Clone(c.Skips)
	return &out
}

// loader starts the sessions of one period of leadership. It loads or creates the checkpoint, adjusts it, and claims it
// by saving a higher fencing token. From then on, the store refuses the saves of the previous instance. Only the
// lifecycle's goroutine uses a loader.
type loader struct {
	relay *Relay
	store checkpoint.Store

	token       uint64              // the fencing token that was last saved or attempted; 0 at first
	claimed     bool                // one of those saves has succeeded
	fencedTerm  uint64              // lease term in which this instance was fenced; 0 if it was not
	knownPoison *knownPoison        // where the next session halts
	permit      *permit.Permit      // from the request that has ended the last halt, or nil
	purged      *binlog.SourceError // if set, the next session begins with a snapshot
	gap         uint64              // the number of purged transactions that this snapshot replaces
	topicSkip   *topicSkipRequest   // the skip that the next session stores, if it is still pending
	covered     *gtid.Set           // what the source had executed at the last snapshot for a gap; may be nil
}

// maxFencedClaims is how often a claim may be fenced before that counts as a takeover even without a newer token.
const maxFencedClaims = 3

// carryOver keeps what a session has left for the next session. term is the lease term under which that session ran.
func (l *loader) carryOver(again *restart, term uint64) {
	l.purged = again.purged
	l.topicSkip = cmp.Or(again.topicSkip, l.topicSkip)
	if again.poison != nil {
		l.knownPoison = again.poison
	}
	if again.fenced {
		l.fencedTerm = term
	}
}

// nextSession retries until a session has claimed the checkpoint, as long as no other instance holds the lease.
func (l *loader) nextSession(ctx context.Context) (*session, error) {
	r := l.relay
	defer r.setStoreError(nil)
	fenced := 0
	logged := false
	for failures := 1; ; failures++ {
		if err := awaitHeldLease(ctx, r.opts.Lease); err != nil {
			return nil, err
		}
		term := r.opts.Lease.State().Term
		s, err := l.claim(ctx, term)

		storeErr, fromStore := errors.AsType[*checkpoint.Error](err)
		switch {
		case err == nil, ctx.Err() != nil:
			return s, err
		case errors.As(err, new(*binlog.SourceError)), errors.As(err, new(*lostCheckpoint)):
			if err := l.halt(ctx, &HaltError{Source: err, atStart: true}, failures); err != nil {
				return nil, err
			}
			continue
		case errors.Is(err, checkpoint.ErrFenced):
			// The next attempt loads the checkpoint again, and so finds out whether another instance has saved it.
			fenced++
			if fenced == maxFencedClaims {
				return nil, errTakenOver
			}
			l.fencedTerm = term
		case fromStore && storeErr.Passing, fromStore && storeErr.Denied && l.isEstablished():
			// The error is transient, or the store denies access to a process whose setup has worked before.
			if !logged {
				r.log.Warn("cannot use the checkpoint store; retrying", "err", status.Sentence(err))
				logged = true
			}
			r.setStoreError(err)
		case loginFailed(err) && l.isEstablished():
			if !logged {
				r.log.Warn(msgLoginFails, "err", status.Sentence(err))
				logged = true
			}
			r.setStoreError(err)
		default:
			return nil, err
		}

		if err := backoff.Sleep(ctx, backoff.Delay(failures, minRetry, r.opts.SaveInterval)); err != nil {
			return nil, err
		}
	}
}

// isEstablished reports whether this process has already been active or a standby. A denied login or privilege then
// means that something has changed, so the relay retries. A new process exits instead, because its setup is wrong.
func (l *loader) isEstablished() bool { return l.claimed || l.relay.history.others.SawOtherLeader() }

// halt is the halted state without a session: it shows why no session can start, and waits. It returns nil when it is
// time to try again.
func (l *loader) halt(ctx context.Context, h *HaltError, failures int) error {
	r := l.relay
	h.retrying = h.retryable() && !r.opts.exitsOn(h)
	r.halts.set(h)
	if r.opts.exitsOn(h) {
		return h
	}

	var retry <-chan time.Time
	if h.retrying {
		retry = time.After(haltRetryDelay(failures))
	}
	var skipped <-chan struct{}
	if r.halts.pendingSkip() == nil { // a skip that did not help must not make this a busy loop
		skipped = r.halts.skipRequested()
	}
	select {
	case <-ctx.Done():
	case <-retry:
	case <-skipped:
	}
	return ctx.Err()
}

// claim makes one attempt to load, adjust and save the checkpoint, and returns the session that continues from there.
// The session reads no rows before that save, so a skip or a first position is durable before it takes effect.
func (l *loader) claim(ctx context.Context, term uint64) (*session, error) {
	r := l.relay
	skip := r.halts.pendingSkip()
	c, err := l.load(ctx, skip)
	if err != nil {
		return nil, err
	}

	// If another instance has saved since this one did, the operator's requests refer to an outdated position. If this
	// instance was also fenced in this lease term, the other instance is active although this one holds a lease.
	previous, lastSaved := c.Instance, c.Time
	if l.token > 0 && savedByOther(c, l.token, r.opts.Instance) {
		if l.fencedTerm == term {
			return nil, errTakenOver
		}
		r.halts.finishSkip(errors.New("another instance changed the checkpoint, so nothing was skipped"))
		l.topicSkip.finish(errors.New("another instance changed the checkpoint, so nothing was skipped"))
		skip, l.knownPoison, l.permit = nil, nil, nil
		r.history.others.NoteOtherLeader()
	}

	// Adjust the checkpoint to the operator's requests, and to the present rules and tables.
	if skip != nil {
		skip.apply(c)
		l.knownPoison = nil // the row is skipped or tried again, so the session must not halt before it
		l.permit = skip.plan.permit
	}
	for _, w := range r.opts.allWatchers() {
		w.Prepare(ctx)
	}
	l.checkBehindKafka(ctx, c, r.history.last.Load() == nil)
	if h := r.opts.Target.RuleHistory; h != nil && h.FollowRenames != nil {
		if err := h.FollowRenames(ctx, c); err != nil {
			return nil, err
		}
	}
	inherited, err := l.accountForChanges(ctx, c)
	if err != nil {
		return nil, err
	}
	covered, err := l.replaceGap(ctx, c)
	if err != nil {
		return nil, err
	}
	l.dropOutdatedStall(c)
	l.planTopicSkip(c)
	c.RuleHistory = r.opts.Target.RuleHistory.Continue(ctx, c, time.Now())
	if err := r.opts.Target.Gaps.Inherit(ctx, c, inherited); err != nil {
		return nil, err
	}
	granted := l.planPermit(c)

	l.token = nextToken(c)
	s, err := newSession(r, l.store, c, term)
	if err != nil {
		return nil, err
	}
	// A skip, a purge or a command may have added a loss while no audit was running to extend it.
	for _, found := range c.Losses {
		if wider := s.extendToUnauditedRows(found); wider.From.Before(found.From) {
			c.Losses = c.Losses.Add(wider, wider.To)
		}
	}
	r.history.losses.setLoaded(c.Losses)
	r.history.openCodes.add(c.OpenCodes...)
	s.knownPoison, s.gap, s.permit = l.knownPoison, l.gap, granted
	s.established = l.isEstablished()
	if skip != nil {
		s.readBeforeHalt = skip.readBeforeHalt
	}

	// This save claims the checkpoint. If it fails, the requests stay pending for the next attempt.
	if err := s.saver.save(ctx); err != nil {
		return nil, err
	}

	for _, found := range c.Losses {
		r.logLoss(found)
	}
	l.claimed = true
	l.purged = nil
	l.gap = 0
	l.covered = covered
	l.fencedTerm = 0
	if r.history.others.NoteClaim() {
		logTakeover(r.log, previous, lastSaved)
	}
	r.halts.clear()
	l.completeTopicSkip(s)
	if skip != nil {
		skip.logAndCount(r.log, r.metrics)
		r.halts.finishSkip(nil)
	}
	return s, nil
}

// logTakeover reports which instance saved the checkpoint last and when, so that an operator knows which host to look
// at. An instance that stops cleanly saves just before the takeover, whereas a lost host has not saved for a while.
func logTakeover(log *slog.Logger, previous string, lastSaved time.Time) {
	if !lastSaved.IsZero() { // zero if the previous instance never saved
		log = log.With("previous", previous, "last_saved", quote.UTC(lastSaved), "ago", quote.Span(time.Since(lastSaved)))
	}
	log.Info("this standby has taken over as the active instance")
}

// planPermit returns the permit for a session that continues from c, or nil. c stores only the permit's range of
// transactions, which verify needs.
func (l *loader) planPermit(c *checkpoint.Checkpoint) *permit.Cursor {
	read := l.relay.opts.Target.Corrections
	if l.permit == nil || read == nil || c.GTIDSet.ContainsSet(l.permit.Through) {
		l.permit = nil
		return nil
	}

	rows := l.permit.Rows
	c.RuleHistory = rulehistory.WithPermit(c.RuleHistory, rulehistory.Permit{
		Transactions: gtid.Minus(l.permit.Through, c.GTIDSet), Limits: l.permit.Limits,
		Since: rows[0].CommitMicros / 1000, Until: rows[len(rows)-1].CommitMicros / 1000, At: time.Now().UnixMilli(),
	})
	return permit.NewCursor(l.permit, read)
}

// load returns the checkpoint to continue from, which the caller may change. A missing checkpoint counts as a first
// start only if this process has seen neither a checkpoint nor another leader that may have published.
func (l *loader) load(ctx context.Context, skip *skipRequest) (*checkpoint.Checkpoint, error) {
	r := l.relay
	c, err := l.store.Load(ctx)
	absent := errors.Is(err, checkpoint.ErrNotFound)
	last := r.history.last.Load()
	confirmedByOperator := skip != nil && skip.halt.lastStored() != nil
	switch {
	case err == nil:
		r.history.last.Store(c)
		return editable(c), nil
	case !absent && !errors.Is(err, checkpoint.ErrLost):
		return nil, err
	case absent && last == nil && r.history.others.StoodBy():
		return nil, &lostCheckpoint{cause: err, stoodBy: true}
	case absent && last == nil && r.opts.ExitAtFirstStart:
		return nil, ErrFirstStart
	case absent && last == nil:
		return l.firstCheckpoint(ctx)
	case absent && l.token > 0, confirmedByOperator:
		// The copy in memory can replace the lost checkpoint. Either this instance has been the leader ever since it
		// stored that copy, or the operator has confirmed the position by skipping the halt.
		r.log.Warn(msgRestoring, "position", last.GTIDSet.String())
		return editable(last), nil
	}
	return nil, &lostCheckpoint{cause: err, last: last}
}

// firstCheckpoint returns the checkpoint of a first start. A repeated attempt reuses the position, because a later
// position would skip the rows that were committed in between.
func (l *loader) firstCheckpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	r := l.relay
	if r.history.first == nil {
		first, err := r.opts.Source.First(ctx)
		if err != nil {
			return nil, err
		}
		r.history.first, r.history.omitted = &first, r.opts.Target.Reviewer.Omitted(ctx)
	}

	first := r.history.first
	c := &checkpoint.Checkpoint{
		Name: r.opts.Name, Tables: r.opts.Tables,
		GTIDSet: first.Position.Clone(), Servers: first.Servers, Origin: first.Origin,
	}
	if omitted := r.history.omitted; omitted != nil {
		c.Losses = c.Losses.Add(*omitted, time.Now())
	}
	// In binlog mode, load halts a standby that takes over without a checkpoint. Polling can continue from the tables.
	if r.opts.polls() && r.opts.Target.audits() && r.history.others.SawOtherLeader() {
		c.Losses = c.Losses.Add(loss.Loss{
			Reason: loss.Unaudited,
			Detail: "this instance took over without the previous one's checkpoint, which holds the progress and the " +
				"findings of the audit (all instances need the same checkpoint.store, mysql or kafka)",
		}, time.Now())
	}
	return c, nil
}

// replaceGap discards the purged transactions, if the last session ended with any, and plans a snapshot of all tables.
// The remaining binlogs are read afterwards, because they also have rows that were deleted since. It returns the
// transactions that such a snapshot covers.
func (l *loader) replaceGap(ctx context.Context, c *checkpoint.Checkpoint) (covered *gtid.Set, err error) {
	if l.purged == nil {
		return l.covered, nil
	}

	r, missing := l.relay, l.purged.Missing
	l.gap = missing.Count()
	unread := *cmp.Or(l.purged.Unread, &loss.Loss{Reason: loss.Purged})
	unread.Detail = "unread binlogs were purged, and the snapshot that replaced them (source.on_gap: snapshot) " +
		"misses rows that were deleted or that snapshot.where excludes"
	c.Losses = c.Losses.Add(unread, time.Now())
	c.GTIDSet.AddSet(missing)
	c.Columns = nil
	c.BinlogFile = ""
	c.BinlogPosition = 0
	c.Stalled = nil

	// More binlogs can be purged while a snapshot runs. If that always led to another snapshot, a snapshot that
	// outlasts a binlog file would be repeated forever.
	if l.covered != nil && l.covered.ContainsSet(missing) {
		r.log.Warn("more binlogs were purged during the snapshot, which covers them", "count", l.gap)
		return l.covered, nil
	}
	if covered, err = r.opts.binlog().Latest(ctx); err != nil {
		return nil, err
	}
	r.log.Warn("unread binlogs were purged; taking a snapshot of all tables, which misses rows deleted since "+
		"(source.on_gap: snapshot)", "reason", l.purged.Detail, "count", l.gap, "position", c.GTIDSet.String())
	c.Snapshot = nil
	return covered, l.addToSnapshot(ctx, c, r.opts.Tables)
}

// addToSnapshot adds the tables that match names to c's snapshot, starting one if needed.
func (l *loader) addToSnapshot(ctx context.Context, c *checkpoint.Checkpoint, names []string) (err error) {
	if o := &l.relay.opts; !o.polls() {
		if names, err = o.binlog().TablesOf(ctx, names); err != nil {
			return err
		}
	}
	switch {
	case len(names) == 0:
	case c.Snapshot == nil:
		c.Snapshot = checkpoint.NewSnapshot(names, time.Now())
	default:
		c.Snapshot = c.Snapshot.With(names)
	}
	return nil
}
