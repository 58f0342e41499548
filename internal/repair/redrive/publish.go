package redrive

import (
	"context"
	"errors"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/support/backoff"
)

// This file publishes the pending dead letters of a Queue (queue.go), and then lets the relay release its parked keys.
// The relay releases a key once the redrive group's committed offset is past the key's last dead letter. But while the
// key is parked, each new row with that key becomes another dead letter, so on a busy key a redrive might never reach
// the end.
//
// Publish therefore finishes with a catch-up phase. It sets a "closing" flag in the metadata of the group's offsets.
// While the relay sees that flag, it briefly delays the records of parked keys instead of writing more dead letters.

const (
	// catchUpQuietPeriod is how long no new dead letter must arrive before the catch-up is complete. It is longer than the
	// time for which the relay delays records, plus the time that the relay takes to see the committed offset.
	catchUpQuietPeriod = 3 * time.Second
	catchUpPause       = 50 * time.Millisecond // between two reads of the topic
	catchUpTimeout     = time.Minute           // for the whole catch-up
)

var errStillArriving = errors.New(
	"dead letters are still arriving, so their keys stay parked; fix the cause and run this again")

// Publish publishes the pending dead letters according to plan. With park_keys, if the committed offsets have then
// reached the end of the topic, Publish also catches up with the relay, so that the relay releases its keys. If there
// is an error, the result is still valid, and the progress up to the error is saved.
func (q *Queue) Publish(ctx context.Context, plan deadletter.Plan) (deadletter.Result, error) {
	s, err := newKafkaSender(ctx, &q.options, plan.DryRun)
	if err != nil {
		return deadletter.Result{}, err
	}

	run := q.NewRedriveRun(s, plan)
	// All reads from the oldest retained dead letter, instead of from the group's committed offset.
	err = run.Run(ctx, publisher.Reading{All: true})
	releasesKeys := q.options.ParksKeys && !plan.DryRun
	if err == nil && releasesKeys && q.ReachedEnd() {
		err = q.catchUp(ctx, run)
	}

	s.disconnect()
	q.SinkWarnings = s.warnings
	return run.Result, err
}

// catchUp sets the closing flag, and publishes new dead letters until none has arrived for catchUpQuietPeriod.
//
// Setting or clearing the flag also commits the offset after everything that was read, which would mark a pending dead
// letter as redriven. So if a dead letter stays pending or an error occurs, catchUp returns without clearing the flag.
// That is harmless: the relay ignores the flag after a second, and the next command that stores progress removes it.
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
		// Read only from the committed offset. If that offset then falls short of the end, a dead letter has stayed pending.
		if err := run.Run(ctx, publisher.Reading{}); err != nil || !q.ReachedEnd() {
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
