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
	// catchUpQuietPeriod is how long no dead letter may arrive before redrive has caught up. It is longer than the relay holds
	// records back and takes to see the offset.
	catchUpQuietPeriod = 3 * time.Second
	catchUpPause       = 50 * time.Millisecond
	catchUpTimeout     = time.Minute
)

var errStillArriving = errors.New(
	"dead letters are still arriving, so their keys stay parked; fix the cause and run this again")

// Publish runs a [deadletter.Pass]. Under park_keys it then catches up with the relay, so that it releases its keys.
// The result is valid with an error too, and progress up to the error is saved.
func (q *Queue) Publish(ctx context.Context, plan deadletter.Plan) (deadletter.Result, error) {
	s, err := newKafkaSender(ctx, &q.options, plan.DryRun)
	if err != nil {
		return deadletter.Result{}, err
	}

	run := q.NewRedriveRun(s, plan)
	err = run.Run(ctx, kafka.Reading{All: true})
	releasesKeys := q.options.ParksKeys && !plan.DryRun
	if err == nil && releasesKeys && q.ReachedEnd() {
		err = q.catchUp(ctx, run)
	}

	s.disconnect()
	q.SinkWarnings = s.warnings
	return run.Result, err
}

// catchUp publishes dead letters until no more arrive. The relay sees the closing mark and holds back records of parked
// keys meanwhile; it releases a key once the offset is after the key's last dead letter.
//
// Setting or clearing the mark commits all that was read. So the mark stays if a dead letter does, until the next
// command stores its progress. The relay ignores it after a second.
func (q *Queue) catchUp(ctx context.Context, run *deadletter.RedriveRun) error {
	if err := q.topic.Closing(true); err != nil {
		return err
	}

	began := time.Now()
	for quietSince := began; time.Since(quietSince) < catchUpQuietPeriod; {
		if time.Since(began) > catchUpTimeout {
			return errors.Join(errStillArriving, q.topic.Closing(false))
		}
		before := run.Result
		if err := run.Run(ctx, kafka.Reading{}); err != nil || !q.ReachedEnd() {
			return err
		}
		if run.Result != before {
			quietSince = time.Now()
		}
		if err := backoff.Sleep(ctx, catchUpPause); err != nil {
			return err
		}
	}
	return q.topic.Closing(false)
}
