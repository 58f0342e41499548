package golden

import (
	"context"
	"encoding/json"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay"
	"outbox-relay/relay/standby"
	"outbox-relay/router"
)

// The names that all samples use.
const (
	Table   = "shop.outbox"
	Topic   = "outbox.event.order"
	Address = "db1:3306"
	Broker  = "kafka1:9092"
	UUID    = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	// Transaction is the first one that the relay has not published.
	Transaction = UUID + ":5001"
)

// Began is when the trouble of every sample begins. The relay has been healthy for a minute by then.
var Began = time.Date(2027, time.January, 3, 0, 39, 10, 0, time.UTC)

// Trouble describes what a relay meets. Options, MySQL, Lease, Stored and LoadErr apply from the relay's start, and the
// other fields from [Began] on.
type Trouble struct {
	Options relay.Options
	MySQL   *scripted.Source // Options.Source
	Lease   lease.State
	Stored  *checkpoint.Checkpoint
	LoadErr error

	SaveErr   error
	SourceErr error // returned instead of the next transaction
	Source    binlog.Status
	Sink      *sink.Stats // nil for a healthy sink
	Stalls    []sink.StalledTopic
	Poison    *poison.Poison
	Problems  []problem.Problem // listed together with the problems that the relay finds itself
	Do        func(r *relay.Relay)

	// Lasts is the time from Began until the status is taken.
	Lasts time.Duration
	// Status, if it is set, replaces the status of the relay.
	Status func() status.Status
}

// Server returns the MySQL server of the samples.
func Server() *binlog.Server {
	id, _ := gtid.ParseUUID(UUID) // it is valid
	return &binlog.Server{Address: Address, UUID: id}
}

// Transactions returns a range of that server's transactions.
func Transactions(first, last int64) *gtid.Set {
	set := new(gtid.Set)
	set.AddRange(gtid.Range{UUID: Server().UUID, First: first, Last: last})
	return set
}

// Refused returns the error of a connection to a server that is not running.
func Refused() error {
	return &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
}

// MySQLError returns an error as the MySQL driver does.
func MySQLError(code uint16, message string) error { return mysql.NewError(code, message) }

// statusAfter runs a relay through some trouble. It must be called in a synctest bubble.
func statusAfter(t *testing.T, prepare func(*Trouble)) status.Status {
	t.Helper()
	time.Sleep(time.Until(Began.Add(-time.Minute)))
	f := newFakes(t)
	prepare(&f.Trouble)

	r, err := relay.New(f.Options)
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()

	// The relay's timers fire on whole seconds. Staying between them keeps the order of events the same in every run.
	const offBeat = 300 * time.Millisecond
	time.Sleep(time.Until(Began) + offBeat)
	f.troubled.Store(true)
	if f.Do != nil {
		f.Do(r)
	}
	time.Sleep(f.Lasts)
	synctest.Wait()

	if len(done) > 0 {
		t.Errorf("the relay has exited: %v", <-done)
	}
	st := r.Status()
	if f.Status != nil {
		st = f.Status()
	}
	cancel()
	if !t.Failed() {
		<-done
	}
	return st
}

// fakes is the state that the fake lease, store, source and sink share.
type fakes struct {
	Trouble

	healthy  binlog.Status
	troubled atomic.Bool
	read     int64 // the transactions that the source has returned
}

func newFakes(t *testing.T) *fakes {
	t.Helper()
	routes, err := router.New(router.Options{Rules: []router.Rule{{Table: Table}}})
	must(t, err)

	f := &fakes{healthy: binlog.Status{
		Connected: true, Address: Address, Login: mysqlconn.Login{Address: Address}, ServerUUID: Server().UUID,
		Since: time.Now(),
	}}
	f.Source, f.Lease, f.Lasts = f.healthy, lease.State{Held: true, Term: 1}, 34*time.Second
	f.Stored = &checkpoint.Checkpoint{
		Name: "orders", GTIDSet: Transactions(1, 5000), Tables: []string{Table}, Time: time.Now(), FencingToken: 1,
		SourceUUID: UUID, BinlogFile: "binlog.000042", BinlogPosition: 81_920,
	}
	f.MySQL = &scripted.Source{
		OpenSource: func(*gtid.Set, binlog.Hooks, prometheus.Registerer) (binlog.TransactionReader, error) {
			return source{f}, nil
		},
		Kept: func(context.Context, mysqlconn.Login, binlog.Place) (binlog.Kept, error) {
			return binlog.Kept{Retention: 30 * 24 * time.Hour, Before: 5 << 30}, nil
		},
	}
	output := &scripted.Output{
		Store: func() (checkpoint.Store, error) { return store{f}, nil },
		Sink: func(hooks sink.Hooks, _ prometheus.Registerer) (sink.Sink, error) {
			return scriptedSink{f: f, hooks: hooks}, nil
		},
	}
	f.Options = relay.Options{
		Name: "orders", Instance: "relay-0", Tables: []string{Table}, Router: routes,
		SaveInterval: time.Second, Heartbeat: 5 * time.Second, DrainTimeout: time.Second, MaxInFlight: 100,
		Source: f.MySQL, Target: relay.Target{Output: output, Type: "kafka"},
		Lease: fakeLease{f}, Standby: standby.Setup{SharedStore: true}, Watchers: []relay.Watcher{extraProblems{f: f}},
	}
	return f
}

type fakeLease struct{ f *fakes }

func (fakeLease) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (l fakeLease) State() lease.State     { return l.f.Lease }
func (fakeLease) Changed() <-chan struct{} { return nil }

type store struct{ f *fakes }

func (s store) Load(context.Context) (*checkpoint.Checkpoint, error) {
	if s.f.LoadErr != nil {
		return nil, s.f.LoadErr
	}
	c := *s.f.Stored
	c.GTIDSet = c.GTIDSet.Clone()
	return &c, nil
}

func (s store) Save(context.Context, *checkpoint.Checkpoint) error {
	if s.f.troubled.Load() {
		return s.f.SaveErr
	}
	return nil
}

func (store) Close() error { return nil }

// source is a MySQL server that gets no outbox rows.
type source struct{ f *fakes }

func (s source) Next(ctx context.Context) (*binlog.Transaction, error) {
	for {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
		if s.f.troubled.Load() && s.f.SourceErr != nil {
			return nil, s.f.SourceErr
		}
		if s.f.SaveErr != nil { // an idle relay saves nothing
			s.f.read++
			step := gtid.Range{UUID: Server().UUID, First: 5000 + s.f.read, Last: 5000 + s.f.read}
			return &binlog.Transaction{
				Ranges: []gtid.Range{step}, Transactions: 1, CommitMicros: time.Now().UnixMicro(), CaughtUp: true,
			}, nil
		}
		if s.Status().Connected {
			return &binlog.Transaction{CaughtUp: true}, nil
		}
	}
}

func (s source) Status() binlog.Status {
	if s.f.troubled.Load() {
		return s.f.Source
	}
	return s.f.healthy
}

func (s source) Source() (*binlog.Server, string, uint64) {
	return Server(), s.f.Stored.BinlogFile, s.f.Stored.BinlogPosition
}

func (source) Columns(*gtid.Set) (json.RawMessage, error) { return nil, nil }
func (source) Close() error                               { return nil }

// scriptedSink gets no records. It only reports its state.
type scriptedSink struct {
	sink.Sink // for the methods that take records

	f     *fakes
	hooks sink.Hooks
}

func (s scriptedSink) Run(ctx context.Context) error {
	if s.f.Poison != nil && backoff.Sleep(ctx, time.Until(Began)) == nil {
		s.hooks.Poisoned(s.f.Poison)
	}
	<-ctx.Done()
	return nil
}

func (s scriptedSink) Stats() sink.Stats {
	if s.f.troubled.Load() && s.f.Sink != nil {
		return *s.f.Sink
	}
	return sink.Stats{Connected: []string{Broker}, LastAnswer: time.Now()}
}

func (scriptedSink) Flush()                      {}
func (scriptedSink) Drain(context.Context) error { return nil }
func (s scriptedSink) Isolator() sink.Isolator   { return isolator{f: s.f} }

type isolator struct {
	sink.Isolator // for the methods that move records

	f *fakes
}

func (isolator) Unacknowledged(func(*router.Record)) {}

func (i isolator) Stalls() []sink.StalledTopic {
	if i.f.troubled.Load() {
		return i.f.Stalls
	}
	return nil
}

// extraProblems is a watcher that adds problems of any code to the status of an active relay.
type extraProblems struct {
	relay.BaseWatcher

	f *fakes
}

func (extraProblems) Run(context.Context) {}

func (e extraProblems) Report(st *status.Status) (found relay.Findings) {
	if st.Role == status.RoleActive {
		found.Problems = e.f.Problems
	}
	return found
}

func (source) Servers(*gtid.Set) (json.RawMessage, error) { return nil, nil }

func (source) Updates() uint64 { return 0 }
