package relay

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/poll"
	"outbox-relay/router"
)

// polling reports the outcome of each polled row to the poller. Each row has its own sequence number, so a stalled
// partition does not keep the rows of others from being marked. Safe for concurrent use.
type polling struct {
	*poll.Poller

	latency prometheus.Observer

	mu       sync.Mutex
	claims   map[uint64]*poll.Claim // by sequence number
	failures map[string]string      // by position: why a row is being skipped or dead-lettered
}

// openPolling creates the poller, which takes the place of the sources.
func (s *session) openPolling() error {
	poller, err := s.o.OpenPoller(poll.Hooks{Allowed: s.allowed, Failed: s.forgetSkip}, s.reg)
	if err != nil {
		return err
	}
	s.polling = &polling{
		Poller: poller, latency: s.metrics.publishSeconds, claims: map[uint64]*poll.Claim{}, failures: map[string]string{},
	}
	s.poison.polling = s.polling
	return nil
}

// forgetSkip removes the operator's skip of a row once the table records the failure.
func (s *session) forgetSkip(position []byte) {
	list := *s.poison.skips.list.Load()
	used := func(skip checkpoint.Skip) bool { return skip.Position == string(position)+"#0" }
	if !slices.ContainsFunc(list, used) {
		return
	}
	kept := slices.DeleteFunc(slices.Clone(list), used)
	s.poison.skips.list.Store(&kept)
	s.saver.mu.Lock()
	defer s.saver.mu.Unlock()
	s.saver.dirty = true
}

func (p *polling) begin(seq uint64, claim *poll.Claim) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.claims[seq] = claim
}

// failed notes that a poison policy has passed over a row. p may be nil.
func (p *polling) failed(bad *Poison) {
	if p == nil {
		return
	}
	message := bad.Reason
	if bad.Reason != reasonParked { // equal messages are marked together
		message += bad.detail()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if position, _ := cutPosition(bad.Position); p.failures[position] == "" {
		p.failures[position] = message
	}
}

// acked settles rows whose records or dead letters are acknowledged. p may be nil.
func (p *polling) acked(seqs []uint64) {
	if p == nil {
		return
	}
	for _, seq := range seqs {
		claim, failure := p.take(seq)
		p.latency.Observe(time.Since(claim.Since).Seconds())
		p.Settle(claim, failure)
	}
}

// dropped settles a row that the sink never had.
func (p *polling) dropped(seq uint64) {
	if claim, failure := p.take(seq); failure != "" {
		p.Settle(claim, failure)
	} else { // an UPDATE since the scan has made the rules ignore it
		p.Forget(claim)
	}
}

func (p *polling) take(seq uint64) (claim *poll.Claim, failure string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	claim = p.claims[seq]
	failure = p.failures[string(claim.Position)]
	delete(p.claims, seq)
	delete(p.failures, string(claim.Position))
	return claim, failure
}

// watchedSink remembers the last sequence number that a Sink accepted.
type watchedSink struct {
	Sink

	accepted uint64
}

func (s *watchedSink) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	return s.note(seq, s.Sink.Publish(ctx, rec, seq))
}

func (s *watchedSink) Refuse(ctx context.Context, rec *router.Record, seq uint64, p *Poison) error {
	return s.note(seq, s.Sink.Refuse(ctx, rec, seq, p))
}

func (s *watchedSink) note(seq uint64, err error) error {
	if err == nil {
		s.accepted = seq
	}
	return err
}

// poll enqueues polled rows until read ends or an error stops it.
func (p *pump) poll(read, enqueue context.Context) error {
	sink := &watchedSink{Sink: p.sink}
	p.sink = sink
	defer func() { p.sink = sink.Sink }()
	defer p.polling.Close()
	for {
		if err := p.progress.waitRoom(read, p.o.MaxInFlight, sink); err != nil {
			return err
		}
		rows, err := p.polling.Next(read)
		if err != nil {
			if err := p.awaitRetry(read, err); err != nil {
				return err
			}
			continue
		}
		if p.retries > 0 {
			p.recovered()
		}
		caughtUpAt, caughtUp := p.polling.CaughtUp()
		if err := p.polledRows(enqueue, sink, rows, caughtUpAt); err != nil {
			return err
		}
		sink.Flush()
		p.progress.caughtUpAt.Store(caughtUpAt.UnixMicro())
		if caughtUp && !p.progress.caughtUp.Swap(true) {
			p.log.Info("caught up with the source")
		}
		if caughtUp && p.o.UntilCaughtUp {
			if done, err := p.polling.Finish(read); done || err != nil {
				return cmp.Or(err, errCaughtUp)
			}
		}
	}
}

// polledRows enqueues a batch. Commit times are unknown, so lag counts from when the relay was last caught up.
func (p *pump) polledRows(ctx context.Context, sink *watchedSink, rows []poll.Row, caughtUpAt time.Time) error {
	now := time.Now().UnixMicro()
	for _, row := range rows {
		seq := p.tracker.BeginRows(min(row.Claim.Since.UnixMicro(), caughtUpAt.UnixMicro()))
		p.row, p.from = row.Row, origin{seq: seq, name: row.Claim.Position}
		p.polling.begin(seq, row.Claim)
		if err := p.publish(ctx, now); err != nil {
			return err
		}
		if sink.accepted != seq {
			p.polling.dropped(seq)
		}
		p.closeOrigin(nil)
		p.metrics.lastCommit.Store(now)
	}
	p.row.Cells = nil // it may be large
	return nil
}
