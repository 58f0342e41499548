// Package saga runs a sequence of steps in several services, and undoes the finished ones in reverse order if one
// fails. Commands and replies travel through the outbox and the inbox. All state is in MySQL, so any number of
// processes may orchestrate the same sagas and any of them may crash.
package saga

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/internal/callback"
	"outbox-relay/kit/internal/delivery"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/outbox"
)

// ErrNotFound reports that no saga has the correlation id.
var ErrNotFound = errors.New("saga: no saga has this correlation id")

// Orchestrator drives the sagas of one kind. Its methods may be called concurrently.
type Orchestrator struct {
	config        Config
	canSkipLocked *atomic.Bool // set once the server has shown it
}

// New validates the configuration. It connects to nothing.
func New(config Config) (*Orchestrator, error) {
	config.setDefaults()
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("saga: %w", err)
	}
	return &Orchestrator{config, new(atomic.Bool)}, nil
}

// Name returns Config.Name.
func (o *Orchestrator) Name() string { return o.config.Name }

// HandleReply is the inbox.Handler for the topic of Config.ReplyTo. It ignores other event types, and replies that are
// late or repeated, except for the success of a resolved step (see Resolve). A record without a type must be a reply.
// It understands both modes of CloudEvents, also with a type such as com.example.SagaReply.v1.
//
// Several orchestrators may share a topic, in one handler or in consumers of their own. A reply that no orchestrator of
// the handler knows is stored if its saga is in tx's database, and the Run of that saga's orchestrator applies it.
func (o *Orchestrator) HandleReply(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	eventType, payload := open(m)
	if eventType != "" && !replyTypes.MatchString(eventType) {
		return nil
	}
	r, err := decodeReply(eventType, payload)
	if err != nil {
		return inbox.Permanent(fmt.Errorf("saga: invalid reply of type %.100q: %w", eventType, err))
	}
	r.Reason = sqlutil.Excerpt(r.Reason)
	if r.Saga != o.config.Name {
		store := func(ctx context.Context, tx *sql.Tx) error { return o.storeReply(ctx, tx, r) }
		if !delivery.InInbox(ctx) {
			return store(ctx, tx)
		}
		delivery.Ask(ctx, func(requests *delivery.Requests) { requests.Fallback = store })
		return nil
	}
	delivery.Ask(ctx, func(requests *delivery.Requests) {
		requests.Claimed = true
		requests.Subject, requests.Settles = subjects("reply", r.step())
		requests.Report = func(ctx context.Context, tx *sql.Tx, cause error) error {
			return o.noteUnapplied(ctx, tx, r, cause)
		}
	})
	if err := r.checkSize(); err != nil {
		return err
	}
	err = o.applyReply(ctx, tx, r)
	if errors.Is(err, ErrNotFound) {
		return inbox.Permanent(err)
	}
	return err
}

func (o *Orchestrator) applyReply(ctx context.Context, tx *sql.Tx, r reply) error {
	return o.advance(ctx, tx, r.CorrelationID, locked, func(s *Instance) effect {
		next := s.onReply(r)
		o.logReply(s, r, next)
		return next
	})
}

// noteUnapplied shows in the saga why its reply could not be applied.
func (o *Orchestrator) noteUnapplied(ctx context.Context, tx *sql.Tx, r reply, cause error) error {
	report := r.step().errorReport(fmt.Errorf("the orchestrator cannot apply the reply: %w", cause))
	transition := (*Instance).onUnappliedReply
	if r.checkSize() != nil {
		transition = (*Instance).onReply // the participant is at fault, and its step may time out
	}
	err := o.advance(ctx, tx, r.CorrelationID, locked, func(s *Instance) effect { return transition(s, report) })
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// advance loads a saga, applies a transition and writes the result to tx.
func (o *Orchestrator) advance(
	ctx context.Context, tx *sql.Tx, id string, mode loadMode, transition func(*Instance) effect,
) error {
	s, err := o.load(ctx, tx, id, mode)
	if err != nil {
		return err
	}
	state, steps := s.State, slices.Clone(s.Steps)
	next := transition(s)
	if next == ignore {
		return nil
	}
	if err := o.update(ctx, tx, s, steps, next); err != nil {
		return err
	}
	if next == saveAndSend {
		if err := o.send(ctx, tx, s); err != nil {
			return err
		}
	}
	if s.State == state {
		return nil
	}
	return o.notify(ctx, tx, s)
}

// send writes the current step's command. Each attempt is a new event, so that it passes the participant's inbox and
// gets a reply; the participant's barrier prevents a second effect.
func (o *Orchestrator) send(ctx context.Context, tx outbox.Execer, s *Instance) error {
	step := s.Steps[s.current]
	command := Command{
		Saga: o.config.Name, CorrelationID: s.CorrelationID, Action: step.Action, Undo: s.State != Running,
		ReplyTo: o.config.ReplyTo, Data: s.Data, Results: map[string]json.RawMessage{},
		MustSucceed: s.pastNoReturn(),
	}
	for _, p := range s.Steps {
		if p.Result != nil {
			command.Results[p.Action] = p.Result
		}
	}
	e := outbox.Event{AggregateType: step.Participant, AggregateID: s.CorrelationID, Type: step.Action, Payload: command}
	e.Headers = map[string]string{timeoutHeader: fmt.Sprint(step.Timeout.Milliseconds())}
	if command.Undo {
		e.Type = step.Compensation
		e.Headers[startedHeader] = fmt.Sprint(s.started)
		if s.actionSucceeded() {
			e.Headers[succeededHeader] = "true"
		}
	}
	return o.config.Outbox.InsertWith(ctx, tx, e)
}

func (o *Orchestrator) notify(ctx context.Context, tx *sql.Tx, s *Instance) error {
	if o.config.OnChange == nil {
		return nil
	}
	return callback.Call("saga: OnChange", func() error { return o.config.OnChange(ctx, tx, *s) })
}
