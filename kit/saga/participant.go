package saga

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/internal/delivery"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/outbox"
)

// Operation is a participant's side of a step. Its functions write to tx. They return Reject to refuse the command; any
// other error goes to the inbox, which retries, and its text becomes the step's LastError.
type Operation struct {
	// Do performs the action. Its result, up to 8 KiB of JSON, is in the Results of later commands and of Undo.
	Do func(ctx context.Context, tx *sql.Tx, c Command) (result any, err error)
	// Undo reverses a committed Do. It may be nil if the step has no compensation.
	Undo func(ctx context.Context, tx *sql.Tx, c Command) error
	// External says that Do has an effect outside tx, such as a charge at a payment provider, which can remain when tx
	// rolls back. Undo is then called even if no Do has committed, and must cope with finding nothing to reverse.
	External bool
}

// ErrRejected matches every error from Reject, for errors.Is.
var ErrRejected = Reject("no reason given")

type rejection struct{ reason string }

func (r *rejection) Error() string { return "rejected: " + r.reason }

func (*rejection) Is(target error) bool { return target == ErrRejected }

// Reject returns the error with which an Operation refuses a command. Its writes are undone and the orchestrator gets
// the reason. A rejected action is final and is not compensated. A rejected compensation is sent again later, and
// so is an action after the point of no return.
func Reject(reason string) error { return &rejection{sqlutil.Excerpt(reason)} }

// Participant executes commands and replies to them. Whatever the order and number of deliveries, each action and each
// compensation commits at most once, and no action runs after its compensation has.
type Participant struct {
	// Operations are keyed by Step.Action.
	Operations map[string]Operation
	// Outbox writes the replies.
	Outbox outbox.Writer
}

// Handle is the inbox.Handler for the participant's topic. Pass it every command, also of a type that you do not know.
// A message that is no command is a permanent error, and so is an action that is not in Operations. The compensation of
// such an action succeeds if the action cannot have run. Otherwise it is rejected until the operation is back.
// So Handle must not get the commands of another participant.
func (p Participant) Handle(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	eventType, payload := open(m)
	c, err := decodeCommand(payload)
	if err != nil {
		return inbox.Permanent(fmt.Errorf("saga: invalid command of type %.100q: %w", eventType, err))
	}
	if c.Action == resolved {
		return p.recordResolution(ctx, tx, c)
	}
	delivery.Ask(ctx, func(requests *delivery.Requests) {
		requests.Subject, requests.Settles = subjects("command", c)
		requests.ResentAfter = timeoutOf(m)
		requests.Report = func(ctx context.Context, tx *sql.Tx, cause error) error {
			return p.send(ctx, tx, c, c.errorReport(cause))
		}
	})
	op := p.Operations[c.Action]
	b, err := lockBarrier(ctx, tx, c)
	if err != nil {
		return err
	}
	r := reply{Saga: c.Saga, CorrelationID: c.CorrelationID, Action: c.Action, Undo: c.Undo}
	if c.Undo {
		r.Reason, err = op.undo(ctx, tx, m, c, b)
		r.OK = b.compensated
	} else {
		err = op.do(ctx, tx, c, b)
		r.OK, r.Result = b.outcome == actionDone, b.result
		if !r.OK {
			r.Reason = b.reason
		}
	}
	if err != nil {
		return err
	}
	if b.reason == resolved {
		r.Reason = resolved
	}
	if err := b.save(ctx, tx, c); err != nil {
		return err
	}
	return p.send(ctx, tx, c, r)
}

func (p Participant) send(ctx context.Context, tx *sql.Tx, c Command, r reply) error {
	return p.Outbox.Insert(ctx, tx,
		outbox.Event{AggregateType: c.ReplyTo, AggregateID: c.CorrelationID, Type: ReplyType, Payload: r})
}

func decodeCommand(value []byte) (Command, error) {
	var c Command
	if err := json.Unmarshal(value, &c); err != nil {
		return c, err
	}
	if c.Results == nil {
		c.Results = map[string]json.RawMessage{}
	}
	return c, errors.Join(
		sqlutil.CheckText("saga", c.Saga, maxNameBytes),
		sqlutil.CheckText("correlation_id", c.CorrelationID, maxIDBytes),
		sqlutil.CheckText("action", c.Action, maxActionBytes),
		sqlutil.CheckAggregateType("reply_to", c.ReplyTo))
}

// do runs the action unless b already has a final outcome, and records the outcome in b.
func (op Operation) do(ctx context.Context, tx *sql.Tx, c Command, b *barrier) error {
	if b.outcome != actionNone && (b.outcome != actionRejected || !c.MustSucceed) {
		return nil
	}
	if op.Do == nil {
		return inbox.Permanent(fmt.Errorf("saga: Operations[%q] has no function Do in this instance", c.Action))
	}
	if op.External {
		if err := recordExternal(ctx, tx, c.Action); err != nil {
			return err
		}
	}
	var result any
	rejected, err := withSavepoint(ctx, tx, func() (err error) {
		result, err = op.Do(ctx, tx, c)
		return err
	})
	if err != nil {
		return err
	}
	if rejected != nil {
		b.outcome, b.reason = actionRejected, rejected.reason
		return nil
	}
	b.outcome, b.reason = actionDone, ""
	if !op.External {
		b.reason = notExternal
	}
	if result != nil {
		b.result, err = encode("the result", result, maxResultBytes)
	}
	return inbox.Permanent(err)
}

// undo runs the compensation if there can be something to reverse. It sets b.compensated or returns why it could not.
func (op Operation) undo(
	ctx context.Context, tx *sql.Tx, m *inbox.Message, c Command, b *barrier,
) (reason string, err error) {
	if b.outcome == actionNone {
		b.outcome, b.reason = actionBlocked, "the compensation arrived first"
	}
	if lost, err := op.lostBarrier(ctx, tx, m, c, b); lost || err != nil {
		return c.Action + " may have run, but its barrier is gone; " + resolveAdvice, err
	}
	needed, err := op.needsUndo(ctx, tx, c, b)
	if err != nil {
		return "", err
	}
	if needed && op.Undo == nil {
		return fmt.Sprintf("%[1]s may have run, but the participant has no Operations[%[1]q].Undo; deploy it again",
			c.Action), nil
	}
	if needed {
		if b.result != nil {
			c.Results[c.Action] = b.result // after a timeout the orchestrator does not have it
		}
		rejected, err := withSavepoint(ctx, tx, func() error { return op.Undo(ctx, tx, c) })
		if err != nil {
			return "", err
		}
		if rejected != nil {
			return rejected.reason, nil
		}
	}
	b.compensated = true
	return "", nil
}

// lostBarrier reports whether the record of the action may have been deleted. Then nobody knows whether it still has to
// be undone, and Undo could refund twice.
func (op Operation) lostBarrier(
	ctx context.Context, tx *sql.Tx, m *inbox.Message, c Command, b *barrier,
) (bool, error) {
	switch {
	case b.compensated || b.outcome == actionDone:
		return false, nil
	case m.Header(succeededHeader) == "true" || c.Results[c.Action] != nil:
		return true, nil
	case b.outcome == actionRejected || op.External: // an External Undo finds out by itself
		return false, nil
	}

	started, err := strconv.ParseInt(m.Header(startedHeader), 10, 64)
	if err != nil {
		return false, nil // from an earlier release
	}
	return prunedSince(ctx, tx, started)
}

// needsUndo reports whether the action can have had an effect that is not yet reversed.
func (op Operation) needsUndo(ctx context.Context, tx *sql.Tx, c Command, b *barrier) (bool, error) {
	switch {
	case b.compensated || b.outcome == actionRejected:
		return false, nil
	case b.outcome == actionDone || op.External:
		return true, nil
	case op.Do != nil:
		return false, nil
	default:
		return mayHaveBeenExternal(ctx, tx, c)
	}
}

// withSavepoint calls work, and undoes its writes if it returns a rejection.
func withSavepoint(ctx context.Context, tx *sql.Tx, work func() error) (*rejection, error) {
	if _, err := tx.ExecContext(ctx, "SAVEPOINT saga_operation"); err != nil {
		return nil, err
	}
	err := work()
	rejected, ok := errors.AsType[*rejection](err)
	if ok {
		_, err = tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT saga_operation")
	}
	return rejected, err
}
