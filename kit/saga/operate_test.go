package saga_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

var seeds = flag.Uint64("seeds", 12, "the sagas of TestRandomOperations, for each layout")

// separate gives the participant a database of its own, and returns it. Its replies use the orchestrator's outbox.
func (f *fixture) separate() *sql.DB {
	db := kittest.DB(f.t, saga.CreateTables)
	kittest.Exec(f.t, db, "DROP TABLE saga_instances, saga_steps, effects")
	for _, table := range []string{"outbox_events", "effects"} {
		kittest.Exec(f.t, db,
			fmt.Sprintf("CREATE VIEW %s AS SELECT * FROM %s.%[1]s", table, kittest.Query(f.t, f.db, "SELECT DATABASE()")))
	}
	handle := f.commands
	f.commands = func(ctx context.Context, _ *sql.Tx, m *inbox.Message) error {
		return outbox.Runner{}.Run(ctx, db, func(tx *sql.Tx) error { return handle(ctx, tx, m) })
	}
	return db
}

func TestCancelUndoesTheActionInFlight(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.start("1")
	kittest.Must(t, f.Cancel(t.Context(), "1", "changed my mind"))
	kittest.Must(t, f.Cancel(t.Context(), "1", "again"))
	f.settle(saga.Compensated, "A -A")
	kittest.Equal(t, f.get("1").Reason, "changed my mind")
	kittest.Equal(t, f.Cancel(t.Context(), "2", ""), saga.ErrNotFound)
	kittest.Equal(t, f.Resolve(t.Context(), "2", "A"), saga.ErrNotFound)
}

func TestCompensationAheadOfTheNoticeIsStoppedOrLogged(t *testing.T) {
	t.Parallel()
	for separate, effects := range map[bool]string{false: "A B -A", true: "A B -B -A"} {
		f := newFixture(t, "C", "-B")
		log := f.captureLog()
		if separate {
			f.separate()
		}
		f.start("1")
		f.settle(saga.CompensationFailed, "A B")

		clear(f.reject)
		kittest.Must(t, errors.Join(f.Retry(t.Context(), "1"), f.Resolve(t.Context(), "1", "B")))
		f.settle(saga.Compensated, effects)
		kittest.Equal(t, strings.Contains(log.String(), "action=B undo=true"), separate)
	}
}

func TestResolveAfterThePointOfNoReturn(t *testing.T) {
	t.Parallel()
	f := noReturnAtB(t, "C")
	f.separate()
	f.start("1")
	f.settle(saga.Running, "A B")
	f.expire()
	late := f.intercept()

	clear(f.reject)
	kittest.Must(t, f.Resolve(t.Context(), "1", "C"))
	f.settle(saga.Completed, "A B")
	kittest.Must(t, f.deliver(t.Context(), late))
	f.settle(saga.Completed, "A B")
}

// stuckWithoutCompensation returns a saga whose step B has used up its attempts, and the commands that have no reply.
func stuckWithoutCompensation(t *testing.T, noReturn bool) (f *fixture, late []*inbox.Message) {
	f = newFixture(t)
	f.config.Steps[1].Compensation, f.config.Steps[1].PointOfNoReturn = "", noReturn
	f.captureLog()
	f.separate()
	f.start("1")
	for range 2 { // A and its reply
		kittest.Must(t, f.deliver(t.Context(), f.intercept()))
	}

	for range 2 {
		late = append(late, f.intercept())
		f.expire()
	}
	return f, append(late, f.intercept())
}

func TestSagaThatIsStuckAtAStepWithoutACompensationEnds(t *testing.T) {
	t.Parallel()
	for _, noReturn := range []bool{false, true} {
		f, late := stuckWithoutCompensation(t, noReturn)
		log := f.captureLog()
		kittest.Must(t, f.Resolve(t.Context(), "1", "B"))
		f.settle(saga.Completed, "A C")
		for _, m := range late {
			kittest.Must(t, f.deliver(t.Context(), m))
		}
		f.settle(saga.Completed, "A C")
		kittest.Equal(t, strings.Contains(log.String(), "WARN"), false)

		f, _ = stuckWithoutCompensation(t, noReturn)
		log = f.captureLog()
		kittest.Refused(t, f.Cancel(t.Context(), "1", ""), "return Reject")
		f.reject["B"] = true
		f.expire()
		f.settle(saga.Compensated, "A -A")
		kittest.Equal(t, strings.Contains(log.String(), "call Resolve"), true)
	}
}

func TestRejectionThatResolveOverrulesIsLogged(t *testing.T) {
	t.Parallel()
	f, late := stuckWithoutCompensation(t, false)
	log := f.captureLog()
	f.reject["B"] = true
	kittest.Must(t, f.deliver(t.Context(), late[0]))

	kittest.Must(t, f.Resolve(t.Context(), "1", "B"))
	f.settle(saga.Completed, "A C")
	kittest.Equal(t, strings.Contains(log.String(), `action=B reason="no B"`), true)
}

//tier:long
func TestResolveSettlesTheDeadLetter(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, "B")
	op := d.operations["A"]
	op.Undo = func(context.Context, *sql.Tx, saga.Command) error { return io.EOF }
	d.operations["A"] = op
	d.config.Steps[0].Attempts = 1
	d.restart()
	relay := d.consume(inbox.Config{})
	d.start("1")
	d.relayUntil(relay, deadLetters, "EOF")
	d.expire()
	d.relayUntil(relay, sagaState, "COMPENSATION_FAILED")

	kittest.Must(t, d.Resolve(t.Context(), "1", "A"))
	d.relayUntil(relay, deadLetters, "")
	d.check("1", saga.Compensated, "A")
}

// randomRun drives one saga with random operations, and delivers its messages late, repeatedly or as dead letters.
type randomRun struct {
	deployment
	*rand.Rand
	id    string
	sent  []*inbox.Message
	tally map[string]int
}

//tier:long
func TestRandomOperations(t *testing.T) {
	t.Parallel()
	allowed := map[saga.State][]string{
		saga.Completed:   {"A B C"},
		saga.Failed:      {""},
		saga.Compensated: {"", "A -A", "A B -B -A", "A B C -C -B -A"},
	}
	tally := map[string]int{}
	for layout := range uint64(2) {
		d := newDeployment(t)
		d.captureLog()
		if layout == 1 {
			d.separate()
		}
		for seed := range *seeds {
			r := randomRun{deployment: d, Rand: rand.New(rand.NewPCG(seed, layout)), id: fmt.Sprint(seed), tally: tally}
			r.run()
			state, effects := d.get(r.id).State, kittest.Effects(t, d.db)
			if !slices.Contains(allowed[state], effects) {
				t.Errorf("layout %d, seed %d: %s with the effects %q", layout, seed, state, effects)
			}
			tally[string(state)]++
		}
	}

	t.Log(tally)
	for _, what := range []string{"cancelled", "resolved", "redriven", "COMPLETED", "COMPENSATED"} {
		if tally[what] == 0 {
			t.Errorf("nothing was %s", what)
		}
	}
}

func (r *randomRun) run() {
	kittest.Exec(r.t, r.db, "DELETE FROM effects")
	r.reject = map[string]bool{
		[]string{"A", "B", "C", "C", "", "", ""}[r.IntN(7)]: true,
		[]string{"-A", "-B", "-C"}[r.IntN(3)]:               true,
	}
	r.start(r.id)
	for round := 0; !r.get(r.id).State.Ended(); round++ {
		if round > 2000 {
			r.t.Fatalf("seed %s: the saga does not end: %+v", r.id, r.get(r.id))
		}
		r.draw()
	}

	clear(r.reject)
	r.redrive()
	for _, m := range r.sent {
		r.deliverIfAny(m)
	}
	kittest.Must(r.t, r.drain(r.t.Context()))
}

func (r *randomRun) draw() {
	switch r.IntN(20) {
	case 0:
		r.cancelBeside(r.next())
	case 1, 2, 3:
		r.resolve()
	case 4:
		kittest.Must(r.t, r.Retry(r.t.Context(), r.id))
	case 5:
		r.expire()
	case 6:
		r.redrive()
	case 7:
		r.deadLetter(r.next())
	case 8:
		r.next() // it comes late
	case 9, 10:
		if len(r.sent) > 0 {
			r.deliverIfAny(r.sent[r.IntN(len(r.sent))])
		}
	default:
		r.deliverIfAny(r.next())
	}
}

func (r *randomRun) next() *inbox.Message {
	m := r.intercept()
	if m != nil {
		r.sent = append(r.sent, m)
	}
	return m
}

func (r *randomRun) deliverIfAny(m *inbox.Message) {
	if m != nil {
		kittest.Must(r.t, r.deliver(r.t.Context(), m))
	}
}

func (r *randomRun) cancelBeside(m *inbox.Message) {
	result := make(chan error, 1)
	go func() { result <- r.Cancel(r.t.Context(), r.id, "") }()
	r.deliverIfAny(m)

	if err, state := <-result, r.get(r.id).State; state == saga.Completed {
		kittest.Equal(r.t, errors.Is(err, saga.ErrWrongState), true)
	} else {
		kittest.Must(r.t, err)
		kittest.Equal(r.t, state == saga.Running, false)
		r.tally["cancelled"]++
	}
}

// resolve tries each step. It undoes the resolved one by hand if the books show it, and delivers the notice.
func (r *randomRun) resolve() {
	for _, step := range r.get(r.id).Steps {
		undoneInSharedDB := kittest.Query(r.t, r.db, `SELECT compensated FROM saga_barriers
			WHERE correlation_id = ? AND action = ?`, r.id, step.Action) == "1"
		err := r.Resolve(r.t.Context(), r.id, step.Action)
		if step.State != saga.CompensationFailed || undoneInSharedDB {
			repeated := step.LastError == resolvedByHand || step.LastError == alsoSucceeded
			kittest.Equal(r.t, errors.Is(err, saga.ErrWrongState), !repeated)
			continue
		}
		kittest.Must(r.t, err)
		r.tally["resolved"]++

		books := strings.Fields(kittest.Effects(r.t, r.db))
		if slices.Contains(books, step.Action) && !slices.Contains(books, step.Compensation) {
			kittest.Exec(r.t, r.db, "INSERT INTO effects (name) VALUES (?)", step.Compensation)
		}
		m := r.next()
		for m.Type != "SagaResolved" {
			m = r.next()
		}
		r.deliverIfAny(m)
		delete(r.reject, step.Compensation)
	}
}

func (r *randomRun) deadLetter(m *inbox.Message) {
	if m == nil {
		return
	}
	headers, err := json.Marshal(append([]*sarama.RecordHeader{
		{Key: []byte(outbox.HeaderID), Value: fmt.Append(nil, m.Offset)},
		{Key: []byte(outbox.HeaderType), Value: []byte(m.Type)},
	}, m.Headers...))
	kittest.Must(r.t, err)
	kittest.Exec(r.t, r.db, `INSERT INTO inbox_dead_letters
		VALUES (NULL, 'service', UNHEX(SHA2(UUID(), 256)), 't', '', 't', 0, 0, 0, NULL, ?, ?, 'EOF', UTC_TIMESTAMP())`,
		m.Value, string(headers))
}

func (r *randomRun) redrive() {
	result, err := r.consumer.Redrive(r.t.Context())
	kittest.Must(r.t, err)
	kittest.Equal(r.t, result.Failed, 0)
	r.tally["redriven"] += result.Resolved
}
