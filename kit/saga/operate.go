package saga

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/internal/delivery"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/outbox"
)

// ErrWrongState reports that Cancel or Resolve has changed nothing. The error that wraps it says why.
var ErrWrongState = errors.New("saga: the saga's state does not allow this")

// resolved marks the work of Resolve: as a step's last error, a barrier's or a reply's reason, and a notice's action.
const resolved = "(resolved by hand)"

// alsoSucceeded replaces resolved as a step's last error when the participant reports that the command succeeded.
const alsoSucceeded = "(resolved by hand, but the participant also succeeded)"

var errAlreadySucceeded = fmt.Errorf("%w: the participant has already succeeded, so do not repeat the work by hand; "+
	"the saga continues when the reply arrives", ErrWrongState)

// Retry repeats a saga's outstanding command now, for example once the cause of a failed compensation is fixed. It uses
// up none of the step's attempts, and does nothing if the saga has ended.
//
// Like Cancel, Retry commits its own transaction and must not be called from inside another one.
func (o *Orchestrator) Retry(ctx context.Context, correlationID string) error {
	return o.config.Runner.Run(ctx, o.config.DB, func(tx *sql.Tx) error {
		return o.advance(ctx, tx, correlationID, locked, (*Instance).onRetry)
	})
}

// Cancel begins to compensate a running saga, from the step that it waits for, and does not wait for the end. The
// reason, by default "cancelled", becomes Instance.Reason. Cancel does nothing to a saga that has already turned back.
//
// It returns ErrWrongState if the saga has completed, is past its point of no return, or waits for a step without a
// compensation. Such a step turns the saga back only if its participant returns Reject.
//
// Unlike Start, Cancel commits its own transaction. Do not call Cancel from an inbox handler, an Operation, OnChange or
// any other open transaction. If the caller has locked the saga or a row that OnChange writes, Cancel blocks on that
// lock. Rolling back the caller's transaction does not undo the cancellation either.
func (o *Orchestrator) Cancel(ctx context.Context, correlationID, reason string) error {
	reason = sqlutil.Excerpt(cmp.Or(reason, "cancelled"))
	changed, err := o.intervene(ctx, correlationID, func(_ *sql.Tx, s *Instance) (effect, error) {
		return s.onCancel(reason)
	})
	if changed {
		o.logFor(correlationID).Info("saga cancelled", "reason", reason)
	}
	return err
}

// Resolve records that you settle a stuck step by hand, and lets the saga go on with its other steps. If the saga
// is CompensationFailed, the step counts as undone. A failing action that has no compensation, or follows the point of
// no return, counts as done, without a result. Action names the step, as Summary.Action does, so a repeated call
// changes nothing. Resolve returns ErrWrongState if the saga is not stuck at that step.
//
// The participant gets a notice, after which it runs neither Do nor Undo for the step. Until then a retry can still
// succeed, so call Resolve before you do the work by hand. If a participant that shares the orchestrator's database has
// already succeeded, Resolve returns ErrWrongState. If the participant has its own database, Resolve returns nil, and
// Progress.LastError shows the success once the reply arrives. Wait for such a participant to handle the notice, as
// kit/saga/README.md#resolving-a-stuck-step describes.
//
// Like Cancel, Resolve commits its own transaction and must not be called from inside another one.
func (o *Orchestrator) Resolve(ctx context.Context, correlationID, action string) error {
	changed, err := o.intervene(ctx, correlationID, func(tx *sql.Tx, s *Instance) (effect, error) {
		stuck := s.current
		next, err := s.onResolve(action)
		if next == ignore {
			return ignore, err
		}
		return next, o.sendResolution(ctx, tx, s, s.Steps[stuck])
	})
	if changed {
		o.logFor(correlationID).Info("step resolved by hand", "action", action)
	}
	return err
}

// intervene commits a transition that can fail.
func (o *Orchestrator) intervene(
	ctx context.Context, id string, transition func(*sql.Tx, *Instance) (effect, error),
) (changed bool, err error) {
	var next effect
	err = o.config.Runner.Run(ctx, o.config.DB, func(tx *sql.Tx) (failure error) {
		err := o.advance(ctx, tx, id, locked, func(s *Instance) effect {
			if next, failure = transition(tx, s); failure != nil {
				return ignore
			}
			return next
		})
		return cmp.Or(failure, err)
	})
	return err == nil && next != ignore, err
}

// sendResolution writes the notice of a resolved step. It has the form of a compensation for an action that never ran,
// which has no effect in a participant that knows no notices.
func (o *Orchestrator) sendResolution(ctx context.Context, tx *sql.Tx, s *Instance, step Progress) error {
	action, err := json.Marshal(step.Action)
	if err != nil {
		return err
	}
	c := Command{
		Saga: o.config.Name, CorrelationID: s.CorrelationID, Action: step.Action, Undo: true, ReplyTo: o.config.ReplyTo,
		Data: s.Data, MustSucceed: step.State == Completed,
	}

	// A participant that shares this database learns of it at once, ahead of the commands that wait in Kafka.
	if err := closeBarrier(ctx, tx, c); err != nil && !sqlutil.IsUnavailable(err) {
		return err
	}

	c.Action, c.Results = resolved, map[string]json.RawMessage{resolved: action}
	return o.config.Outbox.Insert(ctx, tx,
		outbox.Event{AggregateType: step.Participant, AggregateID: s.CorrelationID, Type: "SagaResolved", Payload: c})
}

// recordResolution closes the barrier of the step that a notice names, and settles its dead letters.
// If the step has already succeeded, the reply is sent again, because the first reply may have become a dead letter.
func (p Participant) recordResolution(ctx context.Context, tx *sql.Tx, c Command) error {
	err := json.Unmarshal(c.Results[resolved], &c.Action)
	if err := cmp.Or(err, sqlutil.CheckText("its action", c.Action, maxActionBytes)); err != nil {
		return inbox.Permanent(fmt.Errorf("saga: invalid notice of a resolved step: %w", err))
	}
	delivery.Ask(ctx, func(requests *delivery.Requests) { _, requests.Settles = subjects("command", c) })

	if err := closeBarrier(ctx, tx, c); !errors.Is(err, errAlreadySucceeded) {
		return err
	}
	success := reply{Saga: c.Saga, CorrelationID: c.CorrelationID, Action: c.Action, Undo: !c.MustSucceed, OK: true}
	return p.send(ctx, tx, c, success)
}

// closeBarrier records a step as undone, or as done if it must succeed. If the participant has already done that work,
// closeBarrier keeps the participant's record and returns errAlreadySucceeded.
func closeBarrier(ctx context.Context, tx *sql.Tx, c Command) error {
	b, err := lockBarrier(ctx, tx, c)
	if err != nil {
		return err
	}

	closed := b.compensated || c.MustSucceed && b.outcome == actionDone
	if closed && b.reason != resolved {
		return errAlreadySucceeded
	}

	b.compensated, b.reason = !c.MustSucceed, resolved
	if c.MustSucceed {
		b.outcome = actionDone
	} else if b.outcome == actionNone {
		b.outcome = actionBlocked
	}
	return b.save(ctx, tx, c)
}
