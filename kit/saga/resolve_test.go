package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/saga"
)

const (
	resolvedByHand = "(resolved by hand)"
	alsoSucceeded  = "(resolved by hand, but the participant also succeeded)"
)

// stuckSaga is stuck at step B. The participant has not yet received retry, a command that would succeed.
type stuckSaga struct {
	*fixture
	retry *inbox.Message

	end                     saga.State
	withRetry, withoutRetry string // the effects at the end
}

// eachStuckStep runs a subtest for each kind of step that Resolve accepts.
func eachStuckStep(t *testing.T, ownDatabase bool, test func(*testing.T, stuckSaga)) {
	for kind, configure := range map[string]func(steps []saga.Step){
		"compensation":                 func([]saga.Step) {},
		"check":                        func(s []saga.Step) { s[1].Compensation = "" },
		"point of no return":           func(s []saga.Step) { s[1].Compensation, s[1].PointOfNoReturn = "", true },
		"after the point of no return": func(s []saga.Step) { s[0].Compensation, s[0].PointOfNoReturn = "", true },
	} {
		t.Run(kind, func(t *testing.T) {
			s := stuckSaga{fixture: newFixture(t), end: saga.Completed, withRetry: "A B C", withoutRetry: "A C"}
			configure(s.config.Steps)
			s.captureLog()
			if ownDatabase {
				s.separate()
			}

			s.start("1")
			s.deliverNext(2) // A and its reply
			if kind == "compensation" {
				s.end, s.withRetry, s.withoutRetry = saga.Compensated, "A B -B -A", "A B -A"
				s.reject["C"] = true
				s.deliverNext(4) // B, C and their replies
			}

			s.retry = s.intercept()
			for range 2 {
				s.expire()
				s.intercept()
			}
			test(t, s)
		})
	}
}

func (f *fixture) deliverNext(n int) {
	f.t.Helper()
	for range n {
		f.mustDeliver(f.intercept())
	}
}

func (f *fixture) mustDeliver(messages ...*inbox.Message) {
	f.t.Helper()
	for _, m := range messages {
		kittest.Must(f.t, f.deliver(f.t.Context(), m))
	}
}

func (s stuckSaga) resolve() error { return s.Resolve(s.t.Context(), "1", "B") }

func (s stuckSaga) wantEnd(effects, lastError string) {
	s.t.Helper()
	s.settle(s.end, effects)
	kittest.Equal(s.t, s.get("1").Steps[1].LastError, lastError)
}

func TestResolveRefusesAStepThatSucceededInTheSharedDatabase(t *testing.T) {
	t.Parallel()
	eachStuckStep(t, false, func(t *testing.T, s stuckSaga) {
		s.mustDeliver(s.retry)
		kittest.Equal(t, errors.Is(s.resolve(), saga.ErrWrongState), true)
		kittest.Equal(t, kittest.Query(t, s.db, "SELECT event_type FROM outbox_events"), saga.ReplyType)
		s.wantEnd(s.withRetry, "")
	})
}

func TestResolveRefusesAStepWhoseReplyHasArrived(t *testing.T) {
	t.Parallel()
	eachStuckStep(t, true, func(t *testing.T, s stuckSaga) {
		s.mustDeliver(s.retry)
		s.deliverNext(1)
		kittest.Equal(t, errors.Is(s.resolve(), saga.ErrWrongState), true)
		s.wantEnd(s.withRetry, "")
	})
}

func TestResolvedStepShowsALateSuccess(t *testing.T) {
	t.Parallel()
	eachStuckStep(t, true, func(t *testing.T, s stuckSaga) {
		kittest.Must(t, s.resolve())
		notice, nextCommand := s.intercept(), s.intercept()
		const progress = "SELECT CONCAT(state, current_step, deadline) FROM saga_instances"
		before := kittest.Query(t, s.db, progress)

		s.mustDeliver(s.retry)
		reply := s.intercept()
		s.mustDeliver(reply, reply)
		kittest.Equal(t, s.get("1").Steps[1].LastError, alsoSucceeded)
		kittest.Equal(t, kittest.Query(t, s.db, progress), before)

		s.mustDeliver(notice, nextCommand, notice, s.retry, reply)
		kittest.Must(t, s.resolve())
		s.wantEnd(s.withRetry, alsoSucceeded)
	})
}

func TestResolvedStepShowsASuccessWhoseReplyWasLost(t *testing.T) {
	t.Parallel()
	eachStuckStep(t, true, func(t *testing.T, s stuckSaga) {
		s.mustDeliver(s.retry)
		s.intercept()
		kittest.Must(t, s.resolve())
		s.wantEnd(s.withRetry, alsoSucceeded)
	})
}

func TestResolvedStepShowsASuccessThatAnotherOrchestratorReceivesAfterTheEnd(t *testing.T) {
	t.Parallel()
	eachStuckStep(t, true, func(t *testing.T, s stuckSaga) {
		s.mustDeliver(s.retry)
		reply := s.intercept()
		kittest.Must(t, s.resolve())
		s.intercept() // the notice
		s.wantEnd(s.withRetry, resolvedByHand)

		s.config.Name = "other"
		other, err := saga.New(s.config)
		kittest.Must(t, err)
		s.replies = other.HandleReply
		s.mustDeliver(reply, reply)

		_, err = s.Recover(t.Context())
		kittest.Must(t, err)
		s.wantEnd(s.withRetry, alsoSucceeded)
	})
}

func TestCommandThatResolveBlockedIsNotShownAsASuccess(t *testing.T) {
	t.Parallel()
	for _, ownDatabase := range []bool{false, true} {
		eachStuckStep(t, ownDatabase, func(t *testing.T, s stuckSaga) {
			kittest.Must(t, s.resolve())
			notice := s.intercept()
			s.mustDeliver(notice, s.retry, notice, s.retry)
			s.wantEnd(s.withoutRetry, resolvedByHand)
		})
	}
}

func TestLateActionIsNotShownAsTheSuccessOfItsResolvedCompensation(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "-A")
	f.captureLog()
	f.separate()
	f.start("1")
	for range 4 {
		f.expire()
	}

	kittest.Must(t, f.Resolve(t.Context(), "1", "A"))
	f.settle(saga.Compensated, "A")
	kittest.Equal(t, f.get("1").Steps[0].LastError, resolvedByHand)
}

// Users copy deliverAll into their own tests. Only a header shows that an action without a result has run.
func TestExampleDeliveryDoesNotHideADeletedBarrier(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "B")
	f.captureLog()
	op := f.operations["A"]
	op.Do = func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, nil }
	f.operations["A"] = op
	f.start("1")
	f.deliverNext(2) // A and its reply
	kittest.Exec(t, f.db, "DELETE FROM saga_barriers")

	kittest.Must(t, deliverAll(t.Context(), f.db, map[string]inbox.Handler{"p": f.commands, "replies": f.replies}))
	kittest.Equal(t, f.get("1").State, saga.CompensationFailed)
}
