package app

import (
	"context"
	"errors"

	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/status"
)

// Controls returns the running relay for one request of an operator, or an error while a restart is pending.
func (r *Runner) Controls() (httpd.Controls, error) { return r.running() }

// Dismiss removes a possible loss of the running relay, and tells the journal; see relay.Relay.Dismiss.
func (r *Runner) Dismiss(ctx context.Context, id string) (string, error) {
	running, err := r.running()
	if err != nil {
		return "", err
	}

	outcome, err := running.Dismiss(ctx, id)
	if err == nil {
		r.journal.Dismissed(id)
	}
	return outcome, err
}

// BeginRepair logs that fix has begun to work on a problem; see status.Journal.BeginRepair.
func (r *Runner) BeginRepair(id string) (end func(*status.Repair)) { return r.journal.BeginRepair(id) }

func (r *Runner) running() (engine, error) {
	if failure := r.pendingFailure(); failure != nil {
		return nil, errors.New("try again later: this source is restarting after an error: " + status.Sentence(failure))
	}
	return r.current(), nil
}
