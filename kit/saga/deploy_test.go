package saga_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/inbox"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/saga"
)

// deployment is a fixture whose messages pass through an inbox, as in a service.
type deployment struct {
	*fixture
	consumer *inbox.Consumer
}

func newDeployment(t *testing.T, reject ...string) deployment {
	d := deployment{fixture: newFixture(t, reject...)}
	kittest.Must(t, inbox.CreateTables(t.Context(), d.db))
	d.consumer = d.newConsumer(inbox.Config{Brokers: []string{"unused:1"}, Topics: []string{"t"}})
	return d
}

func (d deployment) newConsumer(config inbox.Config) *inbox.Consumer {
	config.Name, config.DB = "service", d.db
	config.Handler = func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		switch m.Type {
		case saga.ReplyType:
			return d.replies(ctx, tx, m)
		case "Good":
			return kittest.AddEffect(tx, "good")
		default:
			return d.commands(ctx, tx, m)
		}
	}
	consumer, err := inbox.New(config)
	kittest.Must(d.t, err)
	return consumer
}

// process makes one attempt at a message.
func (d deployment) process(m *inbox.Message) error {
	headers := append([]*sarama.RecordHeader{
		{Key: []byte(outbox.HeaderID), Value: fmt.Append(nil, m.Offset)},
		{Key: []byte(outbox.HeaderSource), Value: []byte("test")},
		{Key: []byte(outbox.HeaderType), Value: []byte(m.Type)},
	}, m.Headers...)
	_, err := d.consumer.Process(d.t.Context(), &sarama.ConsumerMessage{Value: m.Value, Headers: headers})
	return err
}

// flush processes the outbox until it is empty, and returns the messages that failed.
func (d deployment) flush() (failed []*inbox.Message) {
	for m := d.intercept(); m != nil; m = d.intercept() {
		if d.process(m) != nil {
			failed = append(failed, m)
		}
	}
	return failed
}

// timeOut lets both attempts of the current command pass, and returns the messages that failed.
func (d deployment) timeOut() (failed []*inbox.Message) {
	for range 2 {
		failed = append(failed, d.flush()...)
		d.expire()
	}
	return append(failed, d.flush()...)
}

func (d deployment) check(id string, state saga.State, effects string) {
	d.t.Helper()
	kittest.Equal(d.t, d.get(id).State, state)
	kittest.Equal(d.t, kittest.Effects(d.t, d.db), effects)
}

// lastError returns what List shows for the only saga in a state.
func (d deployment) lastError(state saga.State) string {
	d.t.Helper()
	list, err := d.List(d.t.Context(), saga.Filter{States: []saga.State{state}})
	kittest.Must(d.t, err)
	kittest.Equal(d.t, len(list), 1)
	return list[0].LastError
}

// remove takes an operation from the participant until restore is called.
func (d deployment) remove(action string) (restore func()) {
	op := d.operations[action]
	delete(d.operations, action)
	return func() { d.operations[action] = op }
}

// breakDo makes an action fail with err.
func (d deployment) breakDo(action string, external bool, err error) {
	op := d.operations[action]
	op.External = external
	op.Do = func(context.Context, *sql.Tx, saga.Command) (any, error) { return nil, err }
	d.operations[action] = op
}

// other returns an orchestrator of another name on the same tables.
func (d deployment) other() *saga.Orchestrator {
	config := d.config
	config.Name = "other"
	o, err := saga.New(config)
	kittest.Must(d.t, err)
	return o
}

func (d deployment) recover() int {
	handled, err := d.Recover(d.t.Context())
	kittest.Must(d.t, err)
	return handled
}

const codeIsGone = `B may have run, but the participant has no Operations["B"].Undo; deploy it again`

func TestStepDeployedBeforeItsParticipantIsCompensated(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	restore := d.remove("C")
	d.start("1")
	late := d.timeOut()
	d.check("1", saga.Compensated, "A B -B -A")
	kittest.Equal(t, d.lastError(saga.Compensated), `C failed: saga: Operations["C"] has no function Do in this instance`)

	restore()
	kittest.Equal(t, len(late), 2)
	for _, m := range late {
		kittest.Must(t, d.process(m))
	}
	d.flush()
	d.check("1", saga.Compensated, "A B -B -A")
}

func TestRemovedOperationThatRanIsAwaited(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, "C")
	d.start("1")
	for range 3 { // A, its reply and B
		kittest.Must(t, d.process(d.intercept()))
	}
	restore := d.remove("B")
	kittest.Must(t, d.Retry(t.Context(), "1")) // the barrier has the reply to a repeated B
	kittest.Equal(t, len(d.flush()), 0)
	d.check("1", saga.CompensationFailed, "A B")
	kittest.Equal(t, d.lastError(saga.CompensationFailed), codeIsGone)
	restore()
	d.expire()
	d.flush()
	d.check("1", saga.Compensated, "A B -B -A")
	kittest.Equal(t, d.get("1").Steps[1].LastError, "")
	kittest.Equal(t, d.lastError(saga.Compensated), "no C")
}

func TestRemovedExternalOperationIsAwaitedWithoutABarrier(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	d.breakDo("B", true, io.EOF) // after its call to another system
	d.start("1")
	kittest.Equal(t, len(d.flush()), 1)
	kittest.Equal(t, kittest.Query(t, d.db, "SELECT action FROM saga_barriers WHERE correlation_id = '1'"), "A")
	kittest.Exec(t, d.db, "DELETE FROM saga_barriers WHERE action = 'B' AND updated_at < UTC_TIMESTAMP() + INTERVAL 1 DAY")
	restore := d.remove("B")
	d.timeOut()
	d.check("1", saga.CompensationFailed, "A")
	kittest.Equal(t, d.lastError(saga.CompensationFailed), codeIsGone)
	restore()
	d.expire()
	d.flush()
	d.check("1", saga.Compensated, "A -unknown -A")
}

func TestRemovedOperationThatNeverRanForThisSaga(t *testing.T) {
	t.Parallel()
	for earlierRelease, want := range map[bool]saga.State{false: saga.Compensated, true: saga.CompensationFailed} {
		d := newDeployment(t)
		d.start("1")
		d.flush()
		if earlierRelease { // it did not record whether an operation was External
			kittest.Exec(t, d.db, "UPDATE saga_barriers SET reason = ''")
		}
		d.remove("B")
		d.start("2")
		d.timeOut()
		kittest.Equal(t, d.get("2").State, want)
	}
}

func TestUnknownCompensationOutsideAnInboxIsAwaited(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	d.remove("A")
	d.start("1")
	for range 2 {
		d.intercept()
		d.expire()
	}
	d.settle(saga.CompensationFailed, "")
}

func TestFirstExternalCommandUsesUpNoAttempt(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	op := d.operations["A"]
	op.External = true
	d.operations["A"] = op
	d.db.SetMaxOpenConns(1)
	d.start("1")
	kittest.Equal(t, len(d.flush()), 0)
	d.check("1", saga.Completed, "A B C")
}

func TestStuckSagaShowsTheParticipantsError(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	d.breakDo("B", false, errors.New("no route to 🎹"))
	op := d.operations["A"]
	op.Undo = func(context.Context, *sql.Tx, saga.Command) error { panic("bug") }
	d.operations["A"] = op
	d.start("1")
	for range 2 {
		kittest.Must(t, d.process(d.intercept()))
	}
	deadline := kittest.Query(t, d.db, "SELECT deadline FROM saga_instances")
	d.flush()
	kittest.Equal(t, d.lastError(saga.Running), "B failed: no route to 🎹")
	kittest.Equal(t, kittest.Query(t, d.db, "SELECT deadline FROM saga_instances"), deadline)
	d.timeOut()
	d.timeOut()
	shown, _, _ := strings.Cut(d.lastError(saga.CompensationFailed), "\n")
	kittest.Equal(t, shown, "-A failed: inbox: the handler panicked: bug")
	kittest.Equal(t, d.get("1").Steps[1].LastError, "B failed: no route to 🎹")
	kittest.Equal(t, d.get("1").Reason, "B timed out")
}

func TestSagaShowsTheErrorOfOnChangeAndWaits(t *testing.T) {
	t.Parallel()
	for _, stored := range []bool{false, true} {
		d := newDeployment(t)
		broken := true
		d.config.Steps = d.config.Steps[:1]
		d.config.OnChange = func(_ context.Context, _ *sql.Tx, s saga.Instance) error {
			if s.State == saga.Completed && broken {
				return io.EOF
			}
			return nil
		}
		d.restart()
		if stored {
			d.replies = d.other().HandleReply
		}
		d.start("1")
		for range 4 { // more than the step's attempts
			d.flush()
			if stored {
				_, err := d.Recover(t.Context())
				kittest.Refused(t, err, "EOF")
				kittest.Equal(t, d.recover(), 0) // postponed
			}
			kittest.Equal(t, d.lastError(saga.Running), "A failed: the orchestrator cannot apply the reply: EOF")
			d.expire()
		}
		broken = false
		d.flush()
		d.recover()
		d.check("1", saga.Completed, "A")
	}
}

func TestRepeatedEventStartsARenamedSagaOnce(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	for _, instance := range []*saga.Orchestrator{d.Orchestrator, d.other()} {
		d.commands = func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
			_, err := instance.Start(ctx, tx, "1", nil)
			return err
		}
		kittest.Must(t, d.process(&inbox.Message{Type: "Ordered", ConsumerMessage: &sarama.ConsumerMessage{}}))
	}
	kittest.Equal(t, kittest.Query(t, d.db, "SELECT saga FROM saga_instances"), "test")
}

func TestInstanceWithoutTheSagaDoesNotCostItItsReplies(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, "C")
	d.replies = d.other().HandleReply
	d.start("é🎹")
	for range 5 {
		kittest.Equal(t, len(d.flush()), 0)
		kittest.Equal(t, d.recover(), 1)
	}
	d.check("é🎹", saga.Compensated, "A B -B -A")
	kittest.Equal(t, string(d.get("é🎹").Steps[0].Result), `"A"`)
	kittest.Equal(t, kittest.Query(t, d.db, "SELECT action FROM saga_barriers WHERE correlation_id = ''"), "")
}

func TestOrchestratorsShareATopic(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	other := d.other()
	d.replies = func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		return errors.Join(other.HandleReply(ctx, tx, m), d.HandleReply(ctx, tx, m), other.HandleReply(ctx, tx, m))
	}
	d.start("1")
	kittest.Equal(t, len(d.flush()), 0)
	d.check("1", saga.Completed, "A B C")
	kittest.Must(t, d.process(&inbox.Message{Type: saga.ReplyType, ConsumerMessage: &sarama.ConsumerMessage{
		Value: []byte(`{"saga": "of another database", "correlation_id": "1", "action": "A", "ok": true}`),
	}}))
	kittest.Equal(t, kittest.Query(t, d.db, "SELECT action FROM saga_barriers WHERE correlation_id = ''"), "")
}

func TestOrchestratorWithoutAParticipantsTable(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	d.replies = d.other().HandleReply
	d.start("1")
	kittest.Must(t, d.process(d.intercept()))
	kittest.Exec(t, d.db, "DROP TABLE saga_barriers")
	kittest.Equal(t, len(d.flush()), 0)
	kittest.Equal(t, d.expire(), 1)
}

// consume runs a consumer of a real topic. Each call of the result moves the outbox's rows there.
func (d deployment) consume(config inbox.Config) (relay func(first ...*sarama.ProducerMessage)) {
	brokers, topic := kittest.Topic(d.t)
	config.Brokers, config.Topics, config.Backoff = brokers, []string{topic}, time.Millisecond
	kittest.Go(d.t, d.newConsumer(config).Run)
	return func(records ...*sarama.ProducerMessage) {
		for m := d.intercept(); m != nil; m = d.intercept() {
			record := keyed(fmt.Sprint(m.Offset), m.Type, m.Value)
			for _, h := range m.Headers {
				record.Headers = append(record.Headers, *h)
			}
			records = append(records, record)
		}
		if len(records) > 0 {
			kittest.Produce(d.t, topic, records...)
		}
	}
}

// keyed returns a record with the key of saga 1.
func keyed(id, eventType string, value []byte) *sarama.ProducerMessage {
	record := kittest.Event(id)
	record.Key, record.Value = sarama.StringEncoder("1"), sarama.ByteEncoder(value)
	record.Headers = append(record.Headers, sarama.RecordHeader{Key: []byte(outbox.HeaderType), Value: []byte(eventType)})
	return record
}

// relayUntil relays until a query returns want. It also recovers, because expire skips a saga that a reply has locked.
func (d deployment) relayUntil(relay func(...*sarama.ProducerMessage), query, want string) {
	d.t.Helper()
	var got string
	if !sandbox.Within(time.Minute, func() bool {
		d.recover()
		relay()
		got = kittest.Query(d.t, d.db, query)
		return got == want
	}) {
		d.t.Fatalf("%s returns %q, want %q", query, got, want)
	}
}

const (
	sagaState   = "SELECT state FROM saga_instances"
	deadLetters = "SELECT last_error FROM inbox_dead_letters ORDER BY id"
)

//tier:long
func TestParkedKeysDoNotBlockASaga(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	var failures atomic.Int64
	d.operations["B"] = saga.Operation{Undo: d.operations["B"].Undo,
		Do: func(context.Context, *sql.Tx, saga.Command) (any, error) {
			return nil, fmt.Errorf("failure-%d", failures.Add(1))
		},
	}
	relay := d.consume(inbox.Config{})
	d.start("1")
	d.relayUntil(relay, deadLetters, "failure-5")
	relay(keyed("before", "Good", nil)) // the command's dead letter holds no key
	d.expire()
	d.relayUntil(relay, deadLetters, "failure-10") // the resend is tried, and shares that dead letter
	d.relayUntil(relay, "SELECT last_error FROM saga_steps WHERE step = 1", "B failed: failure-10")

	relay(keyed("bad", "Bad", nil), keyed("after", "Good", nil))
	d.expire()
	d.relayUntil(relay, sagaState, "COMPENSATED")
	kittest.Equal(t, kittest.Effects(t, d.db), "A good -A")
	kittest.Equal(t, kittest.Query(t, d.db, "SELECT event_id FROM inbox_dead_letters ORDER BY id"), "bad after")
}

//tier:long
func TestDeadLetterDoesNotOutliveItsStep(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	var failure atomic.Pointer[error]
	failure.Store(new(inbox.Transient(errors.New("the provider is down"))))
	d.operations["B"] = saga.Operation{Do: func(context.Context, *sql.Tx, saga.Command) (any, error) {
		return nil, *failure.Load()
	}}
	relay := d.consume(inbox.Config{})
	d.start("1")
	// The report waits in the outbox, because the command holds up the only partition.
	const reported = "SELECT JSON_UNQUOTE(JSON_EXTRACT(payload, '$.reason')) FROM outbox_events"
	for _, next := range []string{saga.ReplyType, "B"} {
		relay()
		kittest.Await(t, next, func() string { return kittest.Query(t, d.db, "SELECT event_type FROM outbox_events") })
	}
	relay()
	kittest.Await(t, "the provider is down", func() string { return kittest.Query(t, d.db, reported) })
	failure.Store(new(io.EOF))
	d.relayUntil(relay, deadLetters, "EOF")
	failure.Store(new(error))
	d.expire()
	d.relayUntil(relay, sagaState, "COMPLETED")
	kittest.Equal(t, kittest.Query(t, d.db, deadLetters), "")
}

//tier:long
func TestTransientErrorOfOneSagaDoesNotHoldUpOthers(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	works := d.operations["A"].Do
	d.operations["A"] = saga.Operation{Do: func(ctx context.Context, tx *sql.Tx, c saga.Command) (any, error) {
		if c.CorrelationID == "1" {
			return nil, inbox.Transient(io.EOF)
		}
		return works(ctx, tx, c)
	}}
	d.config.Steps[0].Compensation, d.config.Steps[0].Timeout = "", time.Second
	d.restart()
	relay := d.consume(inbox.Config{})
	d.start("1")
	d.start("2")
	d.relayUntil(relay, sagaState+" ORDER BY correlation_id", "RUNNING COMPLETED")
	kittest.Equal(t, d.lastError(saga.Running), "A failed: EOF")
}

// logLines passes on the lines of a log for as long as it has room.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

func TestRenamedSagasAreNotAbandonedSilently(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	d.start("1")
	kittest.Exec(t, d.db, "UPDATE saga_instances SET deadline = '2020-01-01'")
	log := make(logLines, 1)
	d.config.Logger = slog.New(slog.NewTextHandler(log, nil))
	d.config.RetryInterval, d.config.PollInterval = 10*time.Millisecond, 10*time.Millisecond
	kittest.Go(t, d.other().Run)
	select {
	case line := <-log:
		kittest.Refused(t, errors.New(line), `run one with their name until they have ended" saga=test count=1`)
	case <-time.After(time.Minute):
		t.Fatal("nothing was logged")
	}
}
