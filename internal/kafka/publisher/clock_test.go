package publisher

import (
	"testing"
	"time"

	"outbox-relay/internal/kafka/publisher/produce"
)

func TestRequestQueuedDuringAThrottleIsNotOverdue(t *testing.T) {
	t.Parallel()
	sent := time.Now()
	throttled := &sender{respondedAt: sent, pausedUntil: sent.Add(2 * responseTimeout)}
	r := &request{sender: throttled, pipe: &produce.Pipe{}, sentAt: sent}
	if r.timedOutLocked(throttled.pausedUntil.Add(responseTimeout)) {
		t.Error("the throttle counts toward the timeout")
	}
	if !r.timedOutLocked(throttled.pausedUntil.Add(responseTimeout + time.Second)) {
		t.Error("the request never times out")
	}
}
