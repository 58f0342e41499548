package redrive

import (
	"context"
	"errors"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/kafka"
)

const (
	// catchUpQuiet is how long no dead letter may arrive before redrive has caught up. It is longer than the relay holds
	// records back and takes to see the offset.
	catchUpQuiet = 3 * time.Second
	catchUpPause = 50 * time.Millisecond
	catchUpLimit = time.Minute
)

var errStillArriving = errors.New(
	"dead letters are still arriving, so their keys stay parked; fix the cause and run this again")

// Publish runs a [deadletter.Pass]. Under park_keys it then catches up with the relay, so that it releases its keys.
// The result is valid with an error too, and progress up to the error is saved.
func (q *Queue) Publish(ctx context.Context, plan deadletter.Plan) (deadletter.Result, error) {
	s, err := newSender(ctx, &q.o, plan.DryRun)
	if err != nil {
		return deadletter.Result{}, err
	}

	pass := q.NewPass(s, plan)
	err = pass.Run(ctx, kafka.Reading{All: true})
	releasesKeys := q.o.ParksKeys && !plan.DryRun
	if err == nil && releasesKeys && q.ReachedEnd() {
		err = q.catchUp(ctx, pass)
	}

	s.disconnect()
	q.SinkWarnings = s.warnings
	return pass.Result, err
}

// catchUp publishes dead letters until no more arrive. The relay sees the closing mark and holds back records of parked
// keys meanwhile; it releases a key once the offset is after the key's last dead letter.
//
// Setting or clearing the mark commits all that was read. So the mark stays if a dead letter does, until the next
// command stores its progress. The relay ignores it after a second.
func (q *Queue) catchUp(ctx context.Context, pass *deadletter.Pass) error {
	if err := q.topic.Closing(true); err != nil {
		return err
	}

	began := time.Now()
	for quiet := began; time.Since(quiet) < catchUpQuiet; {
		if time.Since(began) > catchUpLimit {
			return errors.Join(errStillArriving, q.topic.Closing(false))
		}
		before := pass.Result
		if err := pass.Run(ctx, kafka.Reading{}); err != nil || !q.ReachedEnd() {
			return err
		}
		if pass.Result != before {
			quiet = time.Now()
		}
		if err := backoff.Sleep(ctx, catchUpPause); err != nil {
			return err
		}
	}
	return q.topic.Closing(false)
}
