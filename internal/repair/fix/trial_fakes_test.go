package fix

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/router"
)

// trial is a world with dead letters, in which any one call can fail.
type trial struct {
	*world

	letters   []*deadletter.Entry
	deletable int64 // delivered rows that are due
	declines  bool  // the operator agrees to no plan
	sendsNone bool  // a repair publishes nothing
	refusal   error // of such a repair; may be nil

	after  map[string]func() // what happens once, after a method
	calls  []call
	failAt int // counts calls from 1
}

type call struct {
	method  string
	changes int // that were made before it
}

var errInjected = errors.New("injected")

func (w *trial) enter(method string) error {
	w.calls = append(w.calls, call{method, len(w.did)})
	if len(w.calls) == w.failAt {
		return errInjected
	}
	return nil
}

// attempt does the work of a method, unless it is that call's turn to fail.
func attempt[T any](w *trial, method string, work func() (T, error)) (none T, _ error) {
	if err := w.enter(method); err != nil {
		return none, err
	}
	if after := w.after[method]; after != nil {
		delete(w.after, method)
		defer after()
	}
	return work()
}

func (w *trial) do(method string, work func() error) error {
	_, err := attempt(w, method, func() (bool, error) { return true, work() })
	return err
}

func (w *trial) Status() (*status.Status, error) { return attempt(w, "Status", w.world.Status) }

func (w *trial) Confirm(context.Context) (bool, error) { return !w.declines, w.enter("Agrees") }

func (w *trial) Skip(position string) error {
	return w.do("Skip", func() error { return w.world.Skip(position) })
}

func (w *trial) SkipTopic(topic string, p *permit.Permit) error {
	return w.do("SkipTopic", func() error { return w.world.SkipTopic(topic, p) })
}

func (w *trial) CountStalled(ctx context.Context, topic string) (*permit.Count, error) {
	return attempt(w, "CountStalled", func() (*permit.Count, error) { return w.world.CountStalled(ctx, topic) })
}

func (w *trial) Retry(position string) error {
	return w.do("Retry", func() error { return w.world.Retry(position) })
}

func (w *trial) Permit(position string, p *permit.Permit) error {
	return w.do("Permit", func() error { return w.world.Permit(position, p) })
}

// Dismiss takes notices too, which a world does not store.
func (w *trial) Dismiss(ctx context.Context, id string) error {
	for _, p := range problem.List("", w.warnings) {
		if p.ID == id && (p.Code == problem.ServerRestored || p.Code == problem.AuditUnknown) {
			w.note("dismiss")
			return nil
		}
	}
	return w.world.Dismiss(ctx, id)
}

func (w *trial) Checkpoint(ctx context.Context) (*checkpoint.Checkpoint, error) {
	return attempt(w, "Checkpoint", func() (*checkpoint.Checkpoint, error) { return w.world.Checkpoint(ctx) })
}

func (w *trial) PublishUpdated(context.Context, router.TableName) (int64, bool, error) {
	if err := w.enter("PublishUpdated"); err != nil || w.sendsNone {
		return 0, !w.sendsNone, err
	}
	w.note("publish updated")
	return 1, true, nil
}

func (w *trial) DeleteVerified(_ context.Context, also *outboxread.IDSelection) (int64, error) {
	if also == nil {
		w.note("delete all")
	} else if also.Count() > 0 {
		w.note("delete %d named", also.Count())
	}
	return 0, nil
}

func (w *trial) Compare(ctx context.Context, q verify.Request) (Comparison, error) {
	return attempt(w, "Compare", func() (Comparison, error) {
		c, err := w.world.Compare(ctx, q)
		return trialComparison{c, w}, err
	})
}

func (w *trial) CompareLeftovers(context.Context, router.TableName, *outboxread.IDSelection) (Comparison, error) {
	return attempt(w, "CompareLeftovers", func() (Comparison, error) { return trialComparison{new(comparison), w}, nil })
}

type trialComparison struct {
	Comparison

	w *trial
}

func (c trialComparison) CheckRepair() error              { return c.w.enter("CheckRepair") }
func (c trialComparison) Remaining() verify.RemainingRows { return verify.RemainingRows{} }
func (c trialComparison) DeletableCount() int64           { return c.w.deletable }
func (c trialComparison) GiveUp()                         { c.w.note("abandon") }

func (c trialComparison) CountRepairKeys(context.Context) (int, error) {
	return 1, c.w.enter("RepairKeys")
}

func (c trialComparison) Each(ctx context.Context, visit func(verify.Finding) error) error {
	return errors.Join(c.Comparison.Each(ctx, visit), c.w.enter("Each"))
}

func (c trialComparison) EachRepairRecord(context.Context, func(string, string, *router.Record)) error {
	return c.w.enter("EachRepair")
}

func (c trialComparison) UnverifiedTables(context.Context) ([]verify.UnverifiedTable, error) {
	return c.w.gaps, c.w.enter("Gaps")
}

func (c trialComparison) Repair(ctx context.Context) (int64, error) {
	if c.w.sendsNone {
		return 0, c.w.refusal
	}
	return attempt(c.w, "Repair", func() (int64, error) { return c.Comparison.Repair(ctx) })
}

func (c trialComparison) MarkDelivered(ctx context.Context) (int64, error) {
	return attempt(c.w, "MarkDelivered", func() (int64, error) { return c.Comparison.MarkDelivered(ctx) })
}

func (c trialComparison) DeleteDelivered(context.Context) (int64, error) {
	return attempt(c.w, "DeleteDelivered", func() (int64, error) {
		c.w.note("delete %d", c.w.deletable)
		c.w.warnings = nil
		return c.w.deletable, nil
	})
}

func (w *trial) DeadLetterTopics(context.Context) ([]string, error) {
	if len(w.letters) == 0 {
		return nil, nil
	}
	return attempt(w, "DeadLetterTopics", func() ([]string, error) { return []string{"dead"}, nil })
}

func (w *trial) OpenDeadLetters(context.Context, string) (DeadLetters, error) {
	return attempt(w, "OpenDeadLetters", func() (DeadLetters, error) { return trialLetters{w}, nil })
}

// trialLetters are dead letters whose own records cannot be published.
type trialLetters struct{ *trial }

func (trialLetters) Close()                             {}
func (trialLetters) MarkRedriven(context.Context) int64 { return 0 }

func (q trialLetters) List(_ context.Context, visit func(*deadletter.Entry) error) (err error) {
	for _, e := range q.letters {
		err = errors.Join(err, visit(new(*e)))
	}
	return errors.Join(err, q.enter("List"))
}

func (q trialLetters) Resolve(
	_ context.Context, s deadletter.Selection, as deadletter.State, _ bool,
) ([]string, error) {
	for _, e := range q.letters {
		if slices.Contains(s.Locations, e.Location) {
			q.end(e, as, false)
		}
	}
	return nil, nil
}

func (q trialLetters) end(e *deadletter.Entry, as deadletter.State, dryRun bool) {
	if !dryRun {
		e.State = as
		q.note("end %s", e.ID)
	}
}

func (q trialLetters) Publish(_ context.Context, p deadletter.Plan) (r deadletter.Result, _ error) {
	if err := q.enter("Publish"); err != nil {
		return r, err
	}

	for _, e := range q.letters {
		switch remedy := p.RepairOptions(e); {
		case !e.State.IsPending():
		case remedy.Delivered:
			r.Delivered++
			q.end(e, deadletter.Repaired, p.DryRun)
		case remedy.GiveUp:
			r.Discarded++
			q.end(e, deadletter.Discarded, p.DryRun)
			p.OnFailure(e, e.Unpublishable)
		default:
			r.Unpublishable++
			p.OnFailure(e, e.Unpublishable)
		}
	}
	return r, nil
}
