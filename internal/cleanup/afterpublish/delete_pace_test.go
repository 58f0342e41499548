package afterpublish

import (
	"testing"
	"time"

	"outbox-relay/internal/cleanup"
)

func TestOnlyRowsThatAreOnTimeAreDeletedInPortions(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		rows                int
		span, overdue, want time.Duration
	}{
		"500 rows per second":         {100, 200 * ms, time.Second, 100 * ms},
		"3,000 rows per second":       {300, 100 * ms, time.Second, 50 * ms},
		"released by the audit":       {100, 200 * ms, 10 * time.Second, 100 * ms},
		"too few for a statement":     {99, time.Second, time.Second, 0},
		"a burst fills whole ones":    {499, 99 * ms, time.Second, 0},
		"a gap between two rows":      {100, time.Hour, time.Second, 250 * ms},
		"behind after an outage":      {100, 200 * ms, 16 * time.Second, 0},
		"a clock that has been reset": {100, -time.Hour, time.Second, 0},
	} {
		if got := portionTime(c.rows, c.span, c.overdue); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// A whole dueCheckInterval after each pass of the audit would let the table grow.
func TestDueRowsDoNotWaitForTheStepOfYoungOnes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reason      cleanup.Reason
		attempt     int
		least, most time.Duration
	}{
		{cleanup.NotDue, 1, dueCheckInterval, dueCheckInterval},
		{cleanup.AwaitsSurvey, 1, minGateRetryDelay / 2, minGateRetryDelay},
		{cleanup.AwaitsAudit, 20, watchInterval / 2, watchInterval},
		{cleanup.LossOpen, 1_000_000, watchInterval / 2, watchInterval},
	} {
		if got := gateRetryDelay(c.reason, c.attempt); got < c.least || got > c.most {
			t.Errorf("%s, attempt %d: %v, want %v to %v", c.reason, c.attempt, got, c.least, c.most)
		}
	}
}
