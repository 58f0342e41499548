package relay

import (
	"context"
	"strings"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/poll"
	"outbox-relay/relay/hold"
)

// pollInput reads the rows that a poller claims, and reports their outcomes to it. Each row is a tracker entry of its
// own, so a stalled partition does not keep the rows of others from being marked.
type pollInput struct {
	*poll.Poller

	pump       *pump
	holding    *hold.Sink   // nil unless stalled topics are isolated
	lastReport *hold.Report // the stalls that the poller was last told to avoid
	claim      *poll.Claim  // of the current row

	// mu guards claims and failures, because the sink's goroutines report outcomes too.
	mu       sync.Mutex
	claims   map[uint64]*poll.Claim // by sequence number
	failures map[string]string      // by position: why a row is being skipped or dead-lettered
}

// openPolling creates the input of poll mode.
func (s *session) openPolling(source PollSource) error {
	hooks := poll.Hooks{Allowed: s.allowed, Failed: s.forgetSkip}
	if s.saver.rules != nil {
		hooks.Strays = polledStrays{s}
	}
	poller, err := source.OpenPoller(hooks, s.reg)
	if err != nil {
		return err
	}

	in := &pollInput{pump: s.pump, Poller: poller, claims: map[uint64]*poll.Claim{}, failures: map[string]string{}}
	s.input = in
	s.onAck = in.acked
	s.poison.onFailed = in.recordFailure
	s.tasks = append(s.tasks, poller.Run)
	in.holding, in.lastReport = s.stalls.holding, &hold.Report{}
	s.stalls.onRecordHeld = in.renumberHeld
	s.stalls.pendingRowCounts = poller.Avoided
	s.stalls.skips.checkCanMarkFailed = func() error { return in.claim.CanFail() }
	return nil
}

// avoidStalled tells the poller to leave the rows of stalled topics pending in their tables. Rows that the poller has
// already claimed wait in the hold.Sink, so their order does not depend on when the poller learns of a change.
func (in *pollInput) avoidStalled() {
	if in.holding == nil {
		return
	}
	switch report := in.holding.Report(); {
	case report.HoldsSame(in.lastReport):
	case len(report.Topics) == 0:
		in.lastReport = report
		in.Avoid(nil)
	default:
		in.lastReport = report
		in.Avoid(report.Holds)
	}
}

// maxHeldClaims is about how many claimed rows wait for stalled topics. Each takes memory, and its lease is renewed.
const maxHeldClaims = 10_000

// returnHeldRows gives the held rows back to the poller once there are too many. They stay pending in their tables,
// where a later scan finds them in order.
func (in *pollInput) returnHeldRows(ctx context.Context) error {
	if in.holding == nil || in.holding.Report().Spooled <= maxHeldClaims {
		return nil
	}
	seqs, err := in.holding.Trim()
	if err != nil {
		return &restart{cause: err}
	}
	if len(seqs) == 0 {
		return nil
	}

	claims := make([]*poll.Claim, len(seqs))
	for i, seq := range seqs {
		claims[i], _ = in.takeClaim(hold.ID(seq))
	}
	in.Return(ctx, claims)
	in.pump.progress.wakeIfAdvanced(in.pump.tracker.Acked(in.holding.AckHeld(seqs)))

	in.lastReport = in.holding.Report()
	in.Avoid(in.lastReport.Holds)
	return nil
}

// renumberHeld files a row's claim under the new sequence number that its record gets when it is held.
func (in *pollInput) renumberHeld(from, to uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.SetAside(in.claims[from])
	in.claims[hold.ID(to)] = in.claims[from]
	delete(in.claims, from)
}

// isPolled reports whether a position is that of a polled row.
func isPolled(position string) bool { return strings.HasPrefix(position, poll.PositionPrefix) }

// forgetSkip removes the operator's skip of a row once the table records the failure. The skip's position ends in #0,
// because a polled row is the only row of its origin.
func (s *session) forgetSkip(position []byte) {
	if s.poison.skips.remove(func(skip checkpoint.Skip) bool { return skip.Position == string(position)+"#0" }) {
		s.saver.mu.Lock()
		defer s.saver.mu.Unlock()
		s.saver.dirty = true
	}
}

func (in *pollInput) run(ctxs inputContexts) (err error) {
	defer in.Close()
	for err == nil {
		err = in.nextBatch(ctxs.unpaused, ctxs.enqueue)
	}
	return ctxs.orPaused(err)
}

// nextBatch claims one batch and enqueues its rows. Commit times are unknown, so lag counts from when the relay was
// last caught up.
func (in *pollInput) nextBatch(read, enqueue context.Context) error {
	p := in.pump
	if err := p.waitRoom(read); err != nil {
		return err
	}
	if err := in.returnHeldRows(read); err != nil {
		return err
	}
	in.avoidStalled()
	rows, err := in.Next(read)
	if err != nil {
		return p.retry.await(read, err)
	}
	p.retry.recovered()
	caughtUpAt, caughtUp := in.CaughtUp()
	now := time.Now().UnixMicro()
	p.progress.polledAt.Store(now)

	for _, row := range rows {
		seq := p.tracker.BeginRows(min(row.Claim.Since.UnixMicro(), caughtUpAt.UnixMicro()))
		in.claim = row.Claim
		p.row, p.from = row.Row, origin{seq: seq, name: row.Claim.Position}
		// Register the claim first, because the acknowledgement can arrive before publishRow returns.
		in.mu.Lock()
		in.claims[seq] = row.Claim
		in.mu.Unlock()

		if enqueued, err := p.publishRow(enqueue, now); err != nil {
			return err
		} else if !enqueued {
			in.settleDropped(seq)
		}
		p.closeOrigin(noCursor)
		p.metrics.lastCommit.Store(now)
	}

	p.row.Cells = nil // do not keep a large row in memory until the next poll
	p.sink.Flush()
	p.progress.caughtUpAt.Store(caughtUpAt.UnixMicro())
	p.progress.tableWaitingSince.Store(max(in.WaitingSince().UnixMicro(), 0))

	// A skip of a topic is complete once a scan has claimed every row that was waiting, and those rows are marked.
	if skip := p.decider.skips.pollRequest; skip.isPending() && in.Passed() {
		if err := in.Settled(read); err != nil {
			return err
		}
		skip.finish(nil)
	}

	if !caughtUp {
		return nil
	}
	p.noteCaughtUp()
	if p.opts.UntilCaughtUp {
		if done, err := in.Finish(read); err != nil {
			return p.retry.await(read, err)
		} else if done {
			return errCaughtUp
		}
	}
	return nil
}

// recordFailure implements poisonHandler.onFailed. It keeps a row's first failure until the row's claim is settled.
func (in *pollInput) recordFailure(position, reason, message string) {
	if reason == poison.ReasonParked { // rows with the same message can be marked together
		message = reason
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if name, _ := poison.CutPosition(position); in.failures[name] == "" {
		in.failures[name] = message
	}
}

// acked settles rows whose records or dead letters are acknowledged.
func (in *pollInput) acked(seqs []uint64) {
	for _, seq := range seqs {
		claim, failure := in.takeClaim(hold.ID(seq))
		in.pump.metrics.publishSeconds.Observe(time.Since(claim.Since).Seconds())
		in.Settle(claim, failure)
	}
}

// settleDropped settles a row that the sink never took. The row is marked as failed if it was discarded.
func (in *pollInput) settleDropped(seq uint64) {
	if claim, failure := in.takeClaim(seq); failure != "" {
		in.Settle(claim, failure)
	} else { // an UPDATE since the scan has made the rules ignore it
		in.Forget(claim)
	}
}

// takeClaim removes a row's claim and its failure, if it has one, and returns both.
func (in *pollInput) takeClaim(seq uint64) (claim *poll.Claim, failure string) {
	in.mu.Lock()
	defer in.mu.Unlock()
	claim = in.claims[seq]
	failure = in.failures[string(claim.Position)]
	delete(in.claims, seq)
	delete(in.failures, string(claim.Position))
	return claim, failure
}
