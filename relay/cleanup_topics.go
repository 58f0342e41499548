package relay

import (
	"context"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
)

const (
	// retirePoll is how often the relay looks for retired topics while rows of earlier rules wait.
	retirePoll = time.Second
	// retireAgain is that interval afterwards. A survey may still find the name of such a topic.
	retireAgain = time.Minute
)

// cleanupPart is the marker or the retention. Its methods do not block, and are safe for concurrent use.
type cleanupPart interface {
	// OldestWaiting returns a time before every row that it may still delete without reading it back.
	OldestWaiting() time.Time
	Describe(*cleanup.Status)
	// Measurement says whether the part has tried enough of its work to report its problems.
	Measurement() problem.Measurement
}

// retireTopics removes a topic from the list of written topics once the rules have not named it since the oldest row
// that the cleanup may still delete. It runs until ctx ends.
func (s *session) retireTopics(ctx context.Context, eras []cleanup.RulePeriod) {
	retirement, topics := cleanup.NewRetiredTopicFinder(eras), s.opts.Target.Cluster

	for rest := retirePoll; backoff.Sleep(ctx, rest) == nil; {
		oldest := time.Now()
		for _, part := range s.cleanups {
			if waiting := part.OldestWaiting(); waiting.Before(oldest) {
				oldest = waiting
			}
		}

		retired, more := retirement.Retired(oldest, topics.Names())
		for _, topic := range retired {
			topics.Forget(topic)
		}
		if !more {
			rest = retireAgain
		}
	}
}
