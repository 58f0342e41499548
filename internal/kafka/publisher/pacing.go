package publisher

import (
	"math"
	"time"
)

const (
	// slowestRate, in bytes per second, sizes the allowance before anything is acknowledged.
	slowestRate = 4 << 10
	// maxDecayTime bounds how long an earlier, higher rate inflates the allowance.
	maxDecayTime = 30 * time.Second
)

// pacer limits the unacknowledged bytes so that a Kafka transaction ends before its timeout, even under a quota or on a
// slow link. A transaction contains every record that was accepted before Cut, however long those take to send.
//
// The allowance is a floor plus a quarter of the recently acknowledged bytes. It therefore grows by a quarter with each
// round trip, and settles at what the brokers acknowledge in an eighth of the timeout. Growing in steps keeps the burst
// that a quota permits at first from being mistaken for the rate. Publisher.mu guards the pacer.
type pacer struct {
	floor     int64
	decayTime time.Duration // how long recent takes to fall to 1/e of its value

	pending int64     // bytes accepted and not acknowledged
	recent  float64   // acknowledged bytes, decaying exponentially
	at      time.Time // when recent was last updated
}

func newPacer(timeout time.Duration) pacer {
	return pacer{floor: int64(timeout.Seconds() * slowestRate), decayTime: min(timeout/2, maxDecayTime)}
}

// admits reports whether n more bytes fit. A single record always fits.
func (p *pacer) admits(n int) bool {
	return p.pending == 0 || p.pending+int64(n) <= p.floor+int64(p.recent/4)
}

// addAcked records that n bytes were acknowledged since the last call.
func (p *pacer) addAcked(now time.Time, n int) {
	p.recent = p.recent*math.Exp(-now.Sub(p.at).Seconds()/p.decayTime.Seconds()) + float64(n)
	p.at = now
	p.pending = max(p.pending-int64(n), 0)
}

// admitsLocked reports whether Publish may accept n more bytes now.
func (t *transaction) admitsLocked(n int) bool {
	p := t.p
	if t.pacer.admits(n) {
		return true
	}

	// If the transaction that was cut is fully acknowledged, nothing more is sent until Commit. The caller may intend to
	// call Commit after this Publish, so waiting here would be a deadlock.
	return p.sendingTxn == p.openTxn-1 && p.outstandingByTxn[p.sendingTxn&1] == 0 && !t.committing
}

// countAckedLocked tells the pacer about an acknowledged batch, which must still have its chunks. t may be nil.
func (t *transaction) countAckedLocked(b *batch) {
	if t == nil {
		return
	}
	size := 0
	for _, chunk := range b.chunks {
		size += len(chunk)
	}
	t.pacer.addAcked(time.Now(), size)
}
