package redrive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/kafka"
)

const (
	// catchUpQuiet is how long no dead letter may arrive before redrive has caught up. It is longer than the relay holds
	// records back and takes to see the offset.
	catchUpQuiet = 3 * time.Second
	catchUpPause = 50 * time.Millisecond
	catchUpLimit = time.Minute

	// maxNamed bounds the dead letters that a MissingTopicError names.
	maxNamed = 500
)

var errStillArriving = errors.New(
	"dead letters are still arriving, so their keys stay parked; fix the cause and run this again")

// Result counts what a redrive did, or a dry run would do.
type Result struct {
	deadletter.Result

	Warnings []string
}

// RejectedError names a dead letter that Kafka still rejects. The later ones of its topic wait, to keep their order.
type RejectedError struct {
	Location deadletter.Location
	Err      error
}

func (e *RejectedError) Error() string {
	return fmt.Sprintf("dead letter %s was rejected again: %v", e.Location, e.Err)
}

func (e *RejectedError) Unwrap() error { return e.Err }

// MissingTopicError reports the dead letters that stay pending because their topics do not exist. Those of other
// topics were published.
type MissingTopicError struct {
	Count     int
	Topics    []string // of Locations
	Locations []string // of the first ones
}

func (e *MissingTopicError) Error() string {
	return fmt.Sprintf("%s pending: the topics %q do not exist, or ACLs hide them",
		quote.Counted(e.Count, "dead letter stays", "dead letters stay"), e.Topics)
}

func (e *MissingTopicError) add(letter *deadletter.Entry) {
	e.Count++
	if e.Count > maxNamed {
		return
	}
	e.Locations = append(e.Locations, letter.Location.String())
	if !slices.Contains(e.Topics, letter.Topic) {
		e.Topics = append(e.Topics, letter.Topic)
	}
}

// Redrive publishes the waiting dead letters in order and calls report for each unpublishable one. It fails if a record
// is refused, which a dry run knows only of a missing topic. The result is valid with an error too.
func (q *Queue) Redrive(ctx context.Context, dryRun bool, report func(*deadletter.Entry)) (Result, error) {
	var missing MissingTopicError
	var refused error
	stays := func(e *deadletter.Entry, why error) {
		switch {
		case e.Unpublishable != nil:
			report(e)
		case errors.Is(why, errNoTopic):
			missing.add(e)
		case refused == nil && !errors.Is(why, deadletter.ErrHeld):
			refused = &RejectedError{e.Location, why}
		}
	}

	result, err := q.Publish(ctx, deadletter.Plan{DryRun: dryRun, Report: stays})
	if refused == nil && missing.Count > 0 {
		refused = &missing
	}
	return result, cmp.Or(err, refused)
}

// Publish runs a [deadletter.Pass]. Under park_keys it then catches up with the relay, so that it releases its keys.
// The result is valid with an error too, and progress up to the error is saved.
func (q *Queue) Publish(ctx context.Context, plan deadletter.Plan) (Result, error) {
	s, err := newSender(ctx, &q.o, plan.DryRun)
	if err != nil {
		return Result{}, err
	}

	pass := q.NewPass(s, plan)
	err = pass.Run(ctx, kafka.Reading{All: true})
	if err == nil && q.o.ParksKeys && !plan.DryRun && q.ReachedEnd() {
		err = q.catchUp(ctx, pass)
	}

	s.disconnect()
	return Result{pass.Result, s.warnings}, err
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
