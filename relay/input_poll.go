package relay

import (
	"context"
	"strings"
	"sync"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/hold"
	"outbox-relay/internal/table/pendingrows"
)

// pollInput reads the rows that a poller claims, and reports their outcomes to it. Each row is a tracker entry of its
// own, so a stalled partition does not keep the rows of others from being marked.
type pollInput struct {
	*pump
	*pendingrows.Poller

	holding  *holdingSink       // may be nil
	avoiding *hold.Report       // what the poller was last told
	claim    *pendingrows.Claim // of the current row

	mu       sync.Mutex                    // the sink's goroutines report outcomes too
	claims   map[uint64]*pendingrows.Claim // by sequence number
	failures map[string]string             // by position: why a row is being skipped or dead-lettered
}

// openPolling creates the input of poll mode.
func (s *session) openPolling() error {
	hooks := pendingrows.Hooks{Allowed: s.allowed, Failed: s.forgetSkip}
	if s.saver.rules != nil {
		hooks.Strays = polledStrays{s}
	}
	poller, err := s.o.OpenPoller(hooks, s.reg)
	if err != nil {
		return err
	}
	in := &pollInput{pump: s.pump, Poller: poller, claims: map[uint64]*pendingrows.Claim{}, failures: map[string]string{}}
	s.input = in
	s.onAck = in.acked
	s.poison.onFailed = in.failed
	s.tasks = append(s.tasks, poller.Run)
	in.holding, in.avoiding = s.stalls.holdingSink, &hold.Report{}
	s.stalls.onRecordHeld = in.moved
	s.stalls.pendingRowCounts = poller.Avoided
	s.stalls.skips.checkCanMarkFailed = func() error { return in.claim.CanFail() }
	return nil
}

// avoidStalled makes the poller leave the rows pending that would be held. Those that it has claimed wait in the
// holding, so their order does not depend on when it learns of a change.
func (p *pollInput) avoidStalled() {
	if p.holding == nil {
		return
	}
	switch report := p.holding.report.Load(); {
	case report.HoldsSame(p.avoiding):
	case len(report.Topics) == 0:
		p.avoiding = report
		p.Avoid(nil)
	default:
		p.avoiding = report
		p.Avoid(report.Holds)
	}
}

// maxHeldClaims is about how many claimed rows wait for stalled topics. Each takes memory, and its lease is renewed.
const maxHeldClaims = 10_000

// forgetHeld leaves the waiting rows to their tables once there are too many. A new scan finds them in order.
func (p *pollInput) forgetHeld(ctx context.Context) error {
	if p.holding == nil || p.holding.report.Load().Spooled <= maxHeldClaims {
		return nil
	}
	seqs, err := p.holding.trim()
	if len(seqs) == 0 {
		return err
	}
	claims := make([]*pendingrows.Claim, len(seqs))
	for i, seq := range seqs {
		claims[i], _ = p.take(hold.ID(seq))
	}
	p.Return(ctx, claims)
	p.progress.advanced(p.tracker.Acked(p.holding.ackHeldRecords(seqs)))
	p.avoiding = p.holding.report.Load()
	p.Avoid(p.avoiding.Holds)
	return nil
}

// moved follows a row that has begun to wait for a stalled topic.
func (p *pollInput) moved(from, to uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.SetAside(p.claims[from])
	p.claims[hold.ID(to)] = p.claims[from]
	delete(p.claims, from)
}

// isPolled reports whether a position is that of a polled row.
func isPolled(position string) bool { return strings.HasPrefix(position, pendingrows.PositionPrefix) }

// forgetSkip removes the operator's skip of a row once the table records the failure.
func (s *session) forgetSkip(position []byte) {
	if s.poison.skips.remove(func(skip checkpoint.Skip) bool { return skip.Position == string(position)+"#0" }) {
		s.saver.mu.Lock()
		defer s.saver.mu.Unlock()
		s.saver.dirty = true
	}
}

func (p *pollInput) run(c contexts) (err error) {
	defer p.Close()
	for err == nil {
		err = p.nextBatch(c.unpaused, c.enqueue)
	}
	return c.orPaused(err)
}

// nextBatch claims one batch and enqueues its rows. Commit times are unknown, so lag counts from when the relay was
// last caught up.
func (p *pollInput) nextBatch(read, enqueue context.Context) error {
	if err := p.waitRoom(read); err != nil {
		return err
	}
	if err := p.forgetHeld(read); err != nil {
		return err
	}
	p.avoidStalled()
	rows, err := p.Next(read)
	if err != nil {
		return p.retry.await(read, err)
	}
	p.retry.recovered()
	caughtUpAt, caughtUp := p.CaughtUp()
	now := time.Now().UnixMicro()
	p.progress.polledAt.Store(now)
	for _, row := range rows {
		seq := p.tracker.BeginRows(min(row.Claim.Since.UnixMicro(), caughtUpAt.UnixMicro()))
		p.claim, p.row, p.from = row.Claim, row.Row, origin{seq: seq, name: row.Claim.Position}
		p.mu.Lock()
		p.claims[seq] = row.Claim
		p.mu.Unlock()
		if enqueued, err := p.publish(enqueue, now); err != nil {
			return err
		} else if !enqueued {
			p.dropped(seq)
		}
		p.closeOrigin(nil)
		p.metrics.lastCommit.Store(now)
	}
	p.row.Cells = nil // it may be large
	p.sink.Flush()
	p.progress.caughtUpAt.Store(caughtUpAt.UnixMicro())
	p.progress.tableWaits.Store(max(p.WaitingSince().UnixMicro(), 0))
	// Every row that was waiting has been claimed.
	if skip := p.decider.skips.pollRequest; skip.isPending() && p.Passed() {
		if err := p.Settled(read); err != nil {
			return err
		}
		skip.finish(nil)
	}
	if !caughtUp {
		return nil
	}
	p.noteCaughtUp()
	if p.o.UntilCaughtUp {
		if done, err := p.Finish(read); err != nil {
			return p.retry.await(read, err)
		} else if done {
			return errCaughtUp
		}
	}
	return nil
}

// failed implements poisonHandler.failed.
func (p *pollInput) failed(position, reason, message string) {
	if reason == reasonParked { // equal messages are marked together
		message = reason
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if name, _ := cutPosition(position); p.failures[name] == "" {
		p.failures[name] = message
	}
}

// acked settles rows whose records or dead letters are acknowledged.
func (p *pollInput) acked(seqs []uint64) {
	for _, seq := range seqs {
		claim, failure := p.take(hold.ID(seq))
		p.metrics.publishSeconds.Observe(time.Since(claim.Since).Seconds())
		p.Settle(claim, failure)
	}
}

// dropped settles a row that the sink never had.
func (p *pollInput) dropped(seq uint64) {
	if claim, failure := p.take(seq); failure != "" {
		p.Settle(claim, failure)
	} else { // an UPDATE since the scan has made the rules ignore it
		p.Forget(claim)
	}
}

func (p *pollInput) take(seq uint64) (claim *pendingrows.Claim, failure string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	claim = p.claims[seq]
	failure = p.failures[string(claim.Position)]
	delete(p.claims, seq)
	delete(p.failures, string(claim.Position))
	return claim, failure
}
