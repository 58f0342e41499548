package relay_test

import (
	"context"
	"encoding/json"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/scripted"
	"outbox-relay/relay"
	"outbox-relay/router"
)

// These tests drive a Relay with scripted parts and a fake clock. See internal/testkit/e2e for real servers.

const interval = time.Second

// rig is a relay with its parts.
type rig struct {
	t       *testing.T
	options relay.Options
	mysql   *scripted.Source // options.Source
	output  *scripted.Output // options.Target.Output
	lease   *scriptedLease
	place   *place
	source  *source
	sink    *idleSink
	opened  []string // first positions of the sources, in order
	relay   *relay.Relay
	cancel  context.CancelFunc
	done    chan error
}

func newRig(t *testing.T) *rig {
	t.Helper()
	g := &rig{t: t, lease: newLease(), place: &place{}, source: newSource(), sink: &idleSink{}, done: make(chan error, 1)}
	routes, err := router.New(router.Options{Rules: []router.Rule{{Table: "app.outbox_events"}}})
	if err != nil {
		t.Fatal(err)
	}
	g.mysql = &scripted.Source{
		FirstPosition: func(context.Context) (*gtid.Set, error) { return set(t, uuid+":1-10"), nil },
		OpenSource: func(start *gtid.Set, hooks binlog.Hooks, _ prometheus.Registerer) (binlog.TransactionReader, error) {
			g.opened = append(g.opened, start.String())
			g.source.allowed = hooks.Allowed
			return g.source, nil
		},
	}
	g.output = &scripted.Output{
		Store: g.place.open,
		Sink: func(h sink.Hooks, _ prometheus.Registerer) (sink.Sink, error) {
			g.sink.hooks = h
			return g.sink, nil
		},
	}
	g.options = relay.Options{
		Name: "orders", Instance: "one", Tables: []string{"app.outbox_events"}, Router: routes,
		Source: g.mysql, Target: relay.Target{Output: g.output}, Lease: g.lease,
		SaveInterval: interval, Heartbeat: 5 * time.Second, DrainTimeout: 4 * time.Second, MaxInFlight: 100,
	}
	return g
}

// start runs the relay until the end of the test, or until stop.
func (g *rig) start() {
	g.t.Helper()
	r, err := relay.New(g.options)
	if err != nil {
		g.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	g.relay, g.cancel = r, cancel
	go func() { g.done <- r.Run(ctx) }() // ends with cancel
	synctest.Wait()
}

// stop asks for the end and gives Run's error and how long it took.
func (g *rig) stop() (time.Duration, error) {
	begin := time.Now()
	g.cancel()
	err := <-g.done
	return time.Since(begin), err
}

func (g *rig) mustStop() {
	g.t.Helper()
	if _, err := g.stop(); err != nil {
		g.t.Errorf("Run gives %v after the wish to stop", err)
	}
}

func (g *rig) wantRole(want status.Role) {
	g.t.Helper()
	if got := g.relay.Status().Role; got != want {
		g.t.Errorf("the role is %s, want %s", got, want)
	}
}

func (g *rig) wantStored(want string) {
	g.t.Helper()
	if got := g.place.set(); got != want {
		g.t.Errorf("stored is %q, want %q", got, want)
	}
}

// after lets time pass and everything come to rest.
func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

const uuid = "0a000000-0000-0000-0000-000000000001"

func set(t *testing.T, text string) *gtid.Set {
	t.Helper()
	s, err := gtid.ParseSet(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// scriptedLease is a scripted lease.Lease: it is what the test says, while it runs.
type scriptedLease struct {
	mu      sync.Mutex
	state   lease.State
	changed chan struct{}
	running int
	runs    int
	give    bool // hold it as soon as Run begins
}

func newLease() *scriptedLease { return &scriptedLease{changed: make(chan struct{}), give: true} }

func (l *scriptedLease) Run(ctx context.Context) error {
	l.mu.Lock()
	l.running++
	l.runs++
	give := l.give
	l.mu.Unlock()
	if give {
		l.win()
	}
	<-ctx.Done()
	l.set(func(s *lease.State) { *s = lease.State{Term: s.Term} })
	l.mu.Lock()
	l.running--
	l.mu.Unlock()
	return nil
}

func (l *scriptedLease) State() lease.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

func (l *scriptedLease) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *scriptedLease) set(f func(*lease.State)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.state)
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *scriptedLease) win() {
	l.set(func(s *lease.State) { *s = lease.State{Held: true, Term: s.Term + 1} })
}

func (l *scriptedLease) lose() { l.set(func(s *lease.State) { s.Held = false }) }

func (l *scriptedLease) loseToOther() {
	l.set(func(s *lease.State) { s.Held, s.Other = false, true })
}

// runsNow tells how many Run are under way and how many there were.
func (l *scriptedLease) runsNow() (running, runs int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.running, l.runs
}

// place is where a checkpoint is stored. One handle may be open, as with the file store.
type place struct {
	mu     sync.Mutex
	stored *checkpoint.Checkpoint
	held   bool
	fail   error // of Save
	blind  error // of Load
	saves  int
}

func (p *place) open() (checkpoint.Store, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held {
		return nil, &checkpoint.Error{Op: "opening checkpoint", Err: checkpoint.ErrHeld}
	}
	p.held = true
	return handle{p}, nil
}

// with changes the place while nobody else looks.
func (p *place) with(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *place) set() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stored == nil {
		return ""
	}
	return p.stored.GTIDSet.String()
}

func (p *place) token() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stored.FencingToken
}

// savedByAnother claims the checkpoint as another instance would.
func (p *place) savedByAnother() {
	p.with(func() {
		c := *p.stored
		c.FencingToken, c.Instance = c.FencingToken+1, "another"
		p.stored = &c
	})
}

// checkpoint returns a copy of what is stored.
func (p *place) checkpoint() (c checkpoint.Checkpoint) {
	p.with(func() { c = *p.stored })
	return c
}

type handle struct{ *place }

func (h handle) Load(context.Context) (*checkpoint.Checkpoint, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.blind != nil {
		return nil, h.blind
	}
	if h.stored == nil {
		return nil, &checkpoint.Error{Op: "loading checkpoint", Err: checkpoint.ErrNotFound}
	}
	c := *h.stored
	c.GTIDSet = c.GTIDSet.Clone()
	return &c, nil
}

func (h handle) Save(_ context.Context, c *checkpoint.Checkpoint) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.saves++
	if h.fail != nil {
		return h.fail
	}
	if h.stored != nil && c.FencingToken < h.stored.FencingToken {
		return &checkpoint.Error{Op: "saving checkpoint", Err: checkpoint.ErrFenced}
	}
	kept := *c
	kept.GTIDSet = c.GTIDSet.Clone()
	h.stored = &kept
	return nil
}

func (h handle) Close() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.held = false
	return nil
}

// source gives the steps that the test sends.
type source struct {
	steps   chan step
	allowed func() bool
	columns func(position *gtid.Set) json.RawMessage // nil: nothing is remembered
	at      string                                   // address
	away    atomic.Bool                              // not connected
	status  atomic.Pointer[binlog.Status]            // overrides at and away
}

type step struct {
	tx  *binlog.Transaction
	err error
}

func newSource() *source { return &source{steps: make(chan step, 100)} }

func (s *source) Next(ctx context.Context) (*binlog.Transaction, error) {
	if ctx.Err() != nil { // as a Reader: nothing is given after the end of ctx
		return nil, ctx.Err()
	}
	select {
	case x := <-s.steps:
		return x.tx, x.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// foreign sends a transaction without rows.
func (s *source) foreign(t *testing.T, number int64, caughtUp bool) {
	t.Helper()
	s.send(t, number, &binlog.Transaction{CaughtUp: caughtUp})
}

// own sends a transaction that wrote nothing but the relay's checkpoint.
func (s *source) own(t *testing.T, number int64) {
	t.Helper()
	s.send(t, number, &binlog.Transaction{Own: true, CaughtUp: true})
}

func (s *source) send(t *testing.T, number int64, tx *binlog.Transaction) {
	t.Helper()
	s.enqueue(t, number, tx)
	synctest.Wait()
}

// enqueue is send without waiting for the relay.
func (s *source) enqueue(t *testing.T, number int64, tx *binlog.Transaction) {
	t.Helper()
	u, err := gtid.ParseUUID(uuid)
	if err != nil {
		t.Fatal(err)
	}
	tx.Ranges, tx.Transactions = []gtid.Range{{UUID: u, First: number, Last: number}}, 1
	if tx.CommitMicros == 0 {
		tx.CommitMicros = time.Now().UnixMicro()
	}
	s.steps <- step{tx: tx}
}

func (s *source) fails(err error) {
	s.steps <- step{err: err}
	synctest.Wait()
}

func (s *source) Status() binlog.Status {
	if status := s.status.Load(); status != nil {
		return *status
	}
	since := time.Now().Add(-time.Second)
	return binlog.Status{Connected: !s.away.Load(), Address: s.at, Login: mysqlconn.Login{Address: s.at}, Since: since}
}

func (s *source) Source() (*binlog.Server, string, uint64) { return nil, "", 0 }
func (s *source) Close() error                             { return nil }

func (s *source) Columns(position *gtid.Set) (json.RawMessage, error) {
	if s.columns == nil {
		return nil, nil
	}
	return s.columns(position), nil
}

// idleSink takes nothing; its Run and Drain are what is tested.
type idleSink struct {
	hooks sink.Hooks
	mu    sync.Mutex
	runs  int
	stats sink.Stats
	stuck bool // Drain waits for the end of its context
}

func (s *idleSink) Run(ctx context.Context) error {
	s.count(1)
	defer s.count(-1)
	<-ctx.Done()
	return nil
}

func (s *idleSink) count(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs += n
}

func (s *idleSink) running() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runs
}

func (s *idleSink) Publish(context.Context, *router.Record, uint64) error { return nil }
func (s *idleSink) Refuse(_ context.Context, _ *router.Record, _ uint64, p *poison.Poison) error {
	return p
}
func (s *idleSink) Flush() {}

func (s *idleSink) Stats() sink.Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

func (s *idleSink) Drain(ctx context.Context) error {
	if !s.stuck {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

func (*source) Servers(*gtid.Set) (json.RawMessage, error) { return nil, nil }

func (*source) Updates() uint64 { return 0 }
