package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// fixture is a saga of steps A, B and C. Their effects are A, B and C, and those of their compensations -A, -B and -C.
type fixture struct {
	*saga.Orchestrator
	courier
	t          *testing.T
	config     saga.Config
	operations map[string]saga.Operation
	reject     map[string]bool // by effect
}

func newFixture(t *testing.T, reject ...string) *fixture {
	f := &fixture{t: t, operations: map[string]saga.Operation{}, reject: map[string]bool{}}
	for _, name := range reject {
		f.reject[name] = true
	}
	f.db = kittest.DB(t, outbox.CreateTables, saga.CreateTables)
	f.config = saga.Config{Name: "test", DB: f.db, ReplyTo: "replies", RetryInterval: time.Hour}
	apply := func(tx *sql.Tx, name string) error {
		if err := kittest.AddEffect(tx, name); err != nil || !f.reject[name] {
			return err
		}
		return saga.Reject("no " + name)
	}
	for _, name := range []string{"A", "B", "C"} {
		f.config.Steps = append(f.config.Steps,
			saga.Step{Participant: "p", Action: name, Compensation: "-" + name, Timeout: time.Hour, Attempts: 2})
		f.operations[name] = saga.Operation{
			Do: func(_ context.Context, tx *sql.Tx, _ saga.Command) (any, error) { return name, apply(tx, name) },
			Undo: func(_ context.Context, tx *sql.Tx, c saga.Command) error {
				if c.Results[name] == nil {
					return apply(tx, "-unknown")
				}
				return apply(tx, "-"+name)
			},
		}
	}
	f.commands = saga.Participant{Operations: f.operations}.Handle
	f.restart()
	return f
}

func (f *fixture) restart() {
	var err error
	f.Orchestrator, err = saga.New(f.config)
	kittest.Must(f.t, err)
	f.replies = f.HandleReply
}

func (f *fixture) start(id string) (started bool) {
	kittest.Must(f.t, outbox.Runner{}.Run(f.t.Context(), f.db, func(tx *sql.Tx) (err error) {
		started, err = f.Start(f.t.Context(), tx, id, nil)
		return err
	}))
	return started
}

func (f *fixture) intercept() *inbox.Message {
	m, err := f.take()
	kittest.Must(f.t, err)
	return m
}

// expire lets the deadline pass, and returns how many sagas three competing workers handled.
func (f *fixture) expire() int64 {
	kittest.Exec(f.t, f.db, "UPDATE saga_instances SET deadline = deadline - INTERVAL 61 MINUTE")
	var handled atomic.Int64
	var workers sync.WaitGroup
	for range 3 {
		workers.Go(func() {
			n, err := f.Recover(f.t.Context())
			if err != nil {
				f.t.Error(err)
			}
			handled.Add(int64(n))
		})
	}
	workers.Wait()
	return handled.Load()
}

func (f *fixture) get(id string) *saga.Instance {
	s, err := f.Get(f.t.Context(), id)
	kittest.Must(f.t, err)
	return s
}

// settle delivers all messages and checks saga 1.
func (f *fixture) settle(state saga.State, effects string) {
	f.t.Helper()
	kittest.Must(f.t, f.drain(f.t.Context()))
	kittest.Equal(f.t, f.get("1").State, state)
	kittest.Equal(f.t, kittest.Effects(f.t, f.db), effects)
}

func TestEndStates(t *testing.T) {
	t.Parallel()
	for state, c := range map[saga.State]struct{ reject, reason, effects, steps string }{
		saga.Completed:   {"", "", "A B C", "COMPLETED COMPLETED COMPLETED"},
		saga.Failed:      {"A", "no A", "", "FAILED PENDING PENDING"},
		saga.Compensated: {"C", "no C", "A B -B -A", "COMPENSATED COMPENSATED FAILED"},
	} {
		f := newFixture(t, c.reject)
		kittest.Equal(t, f.start("1"), true)
		kittest.Equal(t, f.start("1"), false)
		f.config.Steps = f.config.Steps[2:] // a deployment must not change a running saga
		f.restart()
		f.settle(state, c.effects)
		kittest.Equal(t, f.get("1").Reason, c.reason)
		kittest.Equal(t, kittest.Query(t, f.db, "SELECT state FROM saga_steps ORDER BY step"), c.steps)
		kittest.Equal(t, f.expire(), 0)
		counts, err := f.Counts(t.Context())
		kittest.Must(t, err)
		kittest.Equal(t, counts[state], 1)
		kittest.Equal(t, len(counts), 6)
	}
}

func TestFailedCompensationIsRetried(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "C", "-B", "-A")
	f.start("1")
	f.settle(saga.CompensationFailed, "A B")
	kittest.Equal(t, f.get("1").Steps[1].LastError, "no -B")
	delete(f.reject, "-B")
	kittest.Equal(t, f.expire(), 1)
	f.settle(saga.CompensationFailed, "A B -B")
	delete(f.reject, "-A")
	kittest.Must(t, f.Retry(t.Context(), "1"))
	f.settle(saga.Compensated, "A B -B -A")
	kittest.Equal(t, f.Retry(t.Context(), "2"), saga.ErrNotFound)
}

func TestCompensationOvertakesItsAction(t *testing.T) {
	t.Parallel()
	for external, effects := range map[bool]string{false: "", true: "-unknown"} {
		f := newFixture(t)
		op := f.operations["A"]
		op.External = external
		f.operations["A"] = op
		f.start("1")
		var late []*inbox.Message
		for _, command := range []string{"A", "A", "-A", "-A"} {
			m := f.intercept()
			kittest.Equal(t, m.Type, command)
			late = append(late, m)
			kittest.Equal(t, f.expire(), 1)
		}
		f.settle(saga.CompensationFailed, "")
		for _, m := range slices.Backward(late) {
			kittest.Must(t, f.deliver(t.Context(), m))
			f.settle(saga.Compensated, effects)
		}
	}
}

func TestActionWithoutCompensationIsNeverAbandoned(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "C")
	f.config.Steps[0].Compensation = ""
	f.restart()
	f.start("1")
	for range 4 {
		kittest.Equal(t, f.intercept().Type, "A")
		f.expire()
	}
	f.settle(saga.Compensated, "A B -B")
}

//tier:long
func TestLostRepeatedAndConcurrentMessagesLeaveAllOrNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	allowed := map[saga.State][]string{
		saga.Completed:   {"A B C"},
		saga.Failed:      {""},
		saga.Compensated: {"", "A -A", "A B -B -A", "A B C -C -B -A"},
	}
	for seed := range uint64(24) {
		random, id := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint(seed)
		kittest.Exec(t, f.db, "DELETE FROM effects")
		f.start(id)
		var sent []*inbox.Message
		for round := 0; !f.get(id).State.Ended(); round++ {
			if round > 1000 {
				t.Fatalf("seed %d: the saga does not end: %+v", seed, f.get(id))
			}
			f.reject = map[string]bool{[]string{"A", "B", "C", "-A", "-B", "-C", ""}[random.IntN(7)]: true}
			m := f.intercept()
			if m == nil || random.IntN(5) == 0 {
				f.expire()
			}
			if m == nil {
				continue
			}
			if sent = append(sent, m); random.IntN(5) > 0 {
				repeated, result := sent[random.IntN(len(sent))], make(chan error)
				go func() { result <- f.deliver(t.Context(), repeated) }()
				err := f.deliver(t.Context(), m)
				kittest.Must(t, errors.Join(err, <-result))
			}
		}
		for _, m := range sent {
			kittest.Must(t, f.deliver(t.Context(), m))
		}
		kittest.Must(t, f.drain(t.Context()))
		if state, effects := f.get(id).State, kittest.Effects(t, f.db); !slices.Contains(allowed[state], effects) {
			t.Errorf("seed %d: %s with the effects %q", seed, state, effects)
		}
	}
}

func TestInvalidInput(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for text, spoil := range map[string]func(*saga.Config){
		"ReplyTo":     func(c *saga.Config) { c.ReplyTo = "a b" },
		"30ns":        func(c *saga.Config) { c.Steps = []saga.Step{{Participant: "p", Action: "A", Timeout: 30}} },
		"1 to 32":     func(c *saga.Config) { c.Steps = nil },
		"two steps":   func(c *saga.Config) { c.Steps = slices.Repeat(c.Steps, 2) },
		"Participant": func(c *saga.Config) { c.Steps = []saga.Step{{Action: "A"}} },
	} {
		config := f.config
		spoil(&config)
		_, err := saga.New(config)
		kittest.Refused(t, err, text)
	}
	_, err := f.Start(t.Context(), nil, "1", strings.Repeat("x", 128<<10))
	kittest.Refused(t, err, "limit is 131072")
	for _, c := range []struct{ kind, value, text string }{
		{"A", `{}`, "invalid command"},
		{"Z", `{"saga": "s", "correlation_id": "1", "action": "Z", "reply_to": "r"}`, "no function"},
		{saga.ReplyType, `{}`, "invalid reply"},
		{saga.ReplyType, `{"saga": "test", "correlation_id": "9", "action": "A"}`, "no saga"},
	} {
		m := &inbox.Message{Type: c.kind, ConsumerMessage: &sarama.ConsumerMessage{Value: []byte(c.value)}}
		kittest.Refused(t, f.deliver(t.Context(), m), c.text)
	}
}

//tier:long
func TestFailedOrBlockedRecoveryDoesNotStarveOthers(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, id := range []string{"blocked", "broken", "healthy"} {
		f.start(id)
	}
	kittest.Exec(t, f.db, "DELETE FROM saga_steps WHERE correlation_id = 'broken'")
	kittest.Exec(t, f.db, "UPDATE saga_instances SET deadline = deadline - INTERVAL 61 MINUTE")
	kittest.Must(t, outbox.Runner{}.Run(t.Context(), f.db, func(tx *sql.Tx) error {
		_, err := tx.Exec(`UPDATE saga_steps SET attempts = 1
			WHERE saga = 'test' AND correlation_id = 'blocked' AND step = 0`)
		kittest.Must(t, err)
		handled, err := f.Recover(t.Context())
		kittest.Refused(t, err, "missing from saga_steps")
		kittest.Equal(t, handled, 1)
		return nil
	}))
	const overdue = "SELECT 1 FROM saga_instances WHERE correlation_id = 'broken' AND deadline <= UTC_TIMESTAMP(6)"
	kittest.Await(t, "", func() string { return kittest.Query(t, f.db, overdue) })
}
