package relay

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// steadyLease reports a state that only the test changes.
type steadyLease struct {
	lease.Lease
	state lease.State
}

func (l *steadyLease) State() lease.State { return l.state }

// idleSource is connected, and returns no transactions.
type idleSource struct {
	server *binlog.Server
	status binlog.Status
}

func (s *idleSource) Status() binlog.Status                    { return s.status }
func (s *idleSource) Source() (*binlog.Server, string, uint64) { return s.server, "", 0 }
func (*idleSource) Columns(*gtid.Set) (json.RawMessage, error) { return nil, nil }
func (*idleSource) Close() error                               { return nil }

func (*idleSource) Next(context.Context) (*binlog.Transaction, error) { return nil, context.Canceled }

// idleSink accepts records, or fails with err. The embedded trial lists the accepted ones.
type idleSink struct {
	rowTrial
	err error
}

func (*idleSink) Flush()                      {}
func (*idleSink) Drain(context.Context) error { return nil }

func (s *idleSink) Publish(_ context.Context, rec *router.Record, _ uint64) error {
	if s.err == nil {
		s.note(string(rec.Key))
	}
	return s.err
}

// forgetfulStore accepts every checkpoint, and has lost it by the next load.
type forgetfulStore struct{ checkpoint.Store }

func (forgetfulStore) Save(context.Context, *checkpoint.Checkpoint) error { return nil }

func (forgetfulStore) Load(context.Context) (*checkpoint.Checkpoint, error) {
	return nil, checkpoint.ErrLost
}

// idleSession is the session of an active relay that has stored transaction 10. None of its goroutines runs.
type idleSession struct {
	*session
	relay  *Relay
	source *idleSource
	out    *idleSink
	in     *binlogInput
}

func newIdleSession(t *testing.T) *idleSession {
	t.Helper()
	routes, err := router.New(router.Options{Rules: []router.Rule{{
		Table: "app.o", Preset: "none", Topic: "orders", Key: "{k}", Value: "{v}",
		WhenNot: map[string][]string{"v": {"ignored"}}, Otherwise: "ignore",
	}}})
	if err != nil {
		t.Fatal(err)
	}
	r := &Relay{history: new(history), log: slog.New(slog.DiscardHandler)}
	r.opts = Options{
		Router: routes, Logger: r.log, MaxInFlight: 10, Lease: &steadyLease{state: lease.State{Held: true, Term: 1}},
	}
	r.opts.Source = purgedSource{}
	r.opts.Target.complete()
	r.halts = haltState{opts: &r.opts, relay: r, requested: make(chan struct{})}
	r.metrics = newMetrics(r, prometheus.NewRegistry())
	if r.session, err = newSession(r, forgetfulStore{}, &checkpoint.Checkpoint{GTIDSet: readThrough(10)}, 1); err != nil {
		t.Fatal(err)
	}

	s := &idleSession{session: r.session, relay: r, source: &idleSource{status: connectedSource()}, out: new(idleSink)}
	s.source.status.Address = s.source.status.Login.Address
	s.saved.set, s.sink, s.pump = readThrough(10), s.out, newPump(s.session, s.out)
	s.in = &binlogInput{pump: s.pump, TransactionReader: s.source}
	s.input, s.saver.source = s.in, s.source
	return s
}

// send puts transaction 11 in flight with one record, and returns its sequence number.
func (s *idleSession) send(commitMicros int64) uint64 {
	seq := s.tracker.Begin(checkpoint.Transaction{Ranges: committedAt(11, 0).Ranges, CommitMicros: commitMicros})
	s.tracker.Published(seq, 1)
	s.tracker.Close(seq)
	s.stalls.held.NoteCommitTime(commitMicros)
	s.pump.from.seq = seq
	return seq
}

// emptyStalledSink has stalled topics, and none of their records.
type emptyStalledSink struct{ stalledSink }

// Stalling is always ready, so that the holding sink keeps looking at the topics.
func (emptyStalledSink) Stalling() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (emptyStalledSink) Unacknowledged(func(*router.Record))     {}
func (emptyStalledSink) PartitionOf(*router.Record, int32) int32 { return 0 }

func (emptyStalledSink) Recall(string, bool, func(*router.Record, uint64) uint64) []sink.RecalledRecord {
	return nil
}

// stallOrders makes Kafka reject the topic "orders". The test may change the result.
func (s *idleSession) stallOrders() *emptyStalledSink {
	out := new(emptyStalledSink)
	out.topics = []sink.StalledTopic{{Name: "orders", Count: 1, Records: 1, Rejected: true, Isolated: true}}
	s.stalls.sink = out
	return out
}

// spool is like send, but the record waits in the spool for its stalled topic.
func (s *idleSession) spool(t *testing.T, commitMicros int64) *emptyStalledSink {
	t.Helper()
	return s.spoolWith(t, func(rec *router.Record) error {
		return s.stalls.holding.Publish(t.Context(), rec, s.send(commitMicros))
	})
}

// spoolWith stalls the topic "orders", and lets enqueue pass a record of that topic to the holding sink.
func (s *idleSession) spoolWith(t *testing.T, enqueue func(*router.Record) error) *emptyStalledSink {
	t.Helper()
	const room = 64 << 20
	s.opts.Target.Isolation = &Isolation{
		Spool: room, Dir: t.TempDir(), Disk: room, Memory: room, Window: room,
	}
	stalled := s.stallOrders()
	s.isolateTopics().Refresh()
	t.Cleanup(s.stalls.close)

	rec := &router.Record{Topic: "orders", Key: []byte("k"), Position: []byte(trialRow), Partition: router.AnyPartition}
	if err := enqueue(rec); err != nil || len(s.out.events) > 0 {
		t.Fatalf("the record is not spooled: %v", err)
	}
	return stalled
}

func TestTheCleanupLearnsWhatKeepsItFromDeleting(t *testing.T) {
	lagBy := func(lag time.Duration) func(*idleSession) {
		return func(s *idleSession) {
			s.progress.reachedEnd(&binlog.Transaction{})
			s.progress.beginTransaction()
			time.Sleep(lag)
		}
	}
	lose := func(s *idleSession) { s.relay.history.losses.setLoaded(loss.List{{Reason: loss.KafkaTruncated}}) }

	for name, c := range map[string]struct {
		change func(*idleSession)
		want   cleanup.Reason
	}{
		"the source is idle":      {func(*idleSession) {}, ""},
		"the lease is lost":       {func(s *idleSession) { s.opts.Lease = &steadyLease{} }, cleanup.Inactive},
		"the relay is paused":     {func(s *idleSession) { s.pause.setLoaded(time.Now()) }, cleanup.Inactive},
		"it has never caught up":  {func(s *idleSession) { s.progress.caughtUp.Store(false) }, cleanup.BehindBinlog},
		"it reads a snapshot":     {func(s *idleSession) { s.progress.inSnapshot.Store(true) }, cleanup.BehindBinlog},
		"it lags almost a minute": {lagBy(time.Minute - time.Microsecond), ""},
		"it lags a minute":        {lagBy(time.Minute), cleanup.BehindBinlog},
		"a loss is open":          {lose, cleanup.LossOpen},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newIdleSession(t)
			s.progress.caughtUp.Store(true)
			policy := &outbox.Policy{Action: outbox.Delete, Delay: time.Hour}
			rows := cleanup.RowFacts{Due: cleanup.Met, Audited: cleanup.Met, TopicsExist: cleanup.Met}

			for range 2 {
				c.change(s)
				facts := s.cleanupFacts()
				facts.Surveyed = cleanup.Met
				if got := cleanup.Decide(cleanup.Stored, policy, rows, facts).Reason(); got != c.want {
					t.Errorf("%s: the cleanup waits for %q, want %q", name, got, c.want)
				}
			}
		})
	}
}

func TestARowIsNotDoneWhileItIsInFlightOrSpooled(t *testing.T) {
	for state, delivered := range map[string]bool{"in flight": false, "spooled": false, "acknowledged": true} {
		s := newIdleSession(t)
		s.progress.caughtUpAt.Store(200)
		if state == "spooled" {
			s.spool(t, 100)
		} else if seq := s.send(100); delivered {
			s.acked([]uint64{seq})
		}

		if got := s.saver.isAcked(s.pump.from.seq); got != delivered {
			t.Errorf("%s: the marker counts the row as acknowledged: %t", state, got)
		}
		for micros, want := range map[int64]bool{100: true, 101: delivered, 200: delivered, 201: false} {
			if got := s.doneWith(nil, time.UnixMicro(micros)); got != want {
				t.Errorf("%s: the audit may pass the rows before %d: %t", state, micros, got)
			}
		}
	}
}

func TestTheAuditPassesOnlyStoredTransactions(t *testing.T) {
	for name, c := range map[string]struct {
		stored, asked  int64
		snapshot, want bool
	}{
		"they are stored":           {stored: 10, asked: 10, want: true},
		"one is not stored":         {stored: 9, asked: 10},
		"the position has lost one": {stored: 11, asked: 11},
		"a snapshot is being read":  {stored: 10, asked: 10, snapshot: true},
	} {
		s := newIdleSession(t)
		s.saved.set = readThrough(c.stored)
		s.progress.inSnapshot.Store(c.snapshot)
		if got := s.doneWith(readThrough(c.asked), time.Time{}); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestTheMarkerLearnsOfPurgedAndLostTransactions(t *testing.T) {
	s := newIdleSession(t)
	marker, err := afterpublish.New(&afterpublish.Options{}, &checkpoint.Checkpoint{GTIDSet: readThrough(10)})
	if err != nil {
		t.Fatal(err)
	}
	m := &marking{Marker: marker, session: s.session}
	s.source.server = &binlog.Server{Purged: readThrough(12)}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that a wait returns an error

	seq, rollback := s.send(100), &binlog.Transaction{Lost: gtid.Minus(readThrough(11), readThrough(9)), CommitMicros: 200}
	if err := m.beforeTransaction(ctx, s.source, &binlog.Transaction{HasRows: true, CommitMicros: 100}); err != nil {
		t.Fatal(err)
	}
	if err := m.beforeTransaction(ctx, s.source, rollback); !errors.Is(err, context.Canceled) {
		t.Errorf("transactions are forgotten while one is in flight: %v", err)
	}
	s.acked([]uint64{seq})
	if err := m.beforeTransaction(ctx, s.source, rollback); err != nil {
		t.Fatal(err)
	}

	state, _ := m.State(s.tracker.Position().Set, nil)
	for _, want := range []string{`"published":"S:1-9"`, `"marked":"S:1-9"`, `"excluded":"S:11-12"`, `_micros":100`} {
		if !strings.Contains(strings.ReplaceAll(string(state), stalledSource.String(), "S"), want) {
			t.Errorf("the ledger is %s, want %s", state, want)
		}
	}
}

// retiringTopics is a cleanup whose rows wait for a fixed time, and the list of the topics that are watched for it.
type retiringTopics struct {
	Topics
	cleanupPart
	lag       time.Duration
	forgotten atomic.Int32
}

func (r *retiringTopics) OldestWaiting() time.Time { return time.Now().Add(-r.lag) }
func (*retiringTopics) Names() []string            { return nil }
func (r *retiringTopics) Forget(string)            { r.forgotten.Add(1) }

func TestAnEarlierTopicIsWatchedWhileItsRowsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := func(topic string) router.Options {
			return router.Options{Rules: []router.Rule{{Table: "app.o", Topic: topic}}}
		}
		s, topics := newIdleSession(t), &retiringTopics{lag: 10 * time.Second}
		s.opts.Target.Cluster, s.cleanups = clusterOf{topics}, []cleanupPart{topics, &retiringTopics{}}
		go s.retireTopics(t.Context(), []cleanup.RulePeriod{{Routes: to("new")}, {Routes: to("old"), Until: time.Now()}})

		for want, wait := range []time.Duration{10 * time.Second, retirePoll} {
			time.Sleep(wait)
			synctest.Wait()
			if got := topics.forgotten.Load(); int(got) != want {
				t.Errorf("%d topics are forgotten, want %d", got, want)
			}
		}
	})
}

// The cleanup would delete a failed row that is neither listed nor found again by the rules.
func TestAFailureIsListedUnlessTheRulesFindItAgain(t *testing.T) {
	for cause, want := range map[error]bool{
		&router.Poison{Reason: router.ReasonNullKey}:        false,
		&router.Poison{Reason: router.ReasonSchemaMismatch}: true,
		errors.New("the broker has rejected it"):            true,
	} {
		listed := false
		h := poisonHandler{onFailed: func(_, _, _ string) { listed = true }, onReproducibleFailure: func(_, _, _ string) {}}
		if h.reportFailure(&poison.Poison{Err: cause}); listed != want {
			t.Errorf("%v: the failure is listed: %t", cause, listed)
		}
	}
}

func TestTheRulesFindAnUnlistedFailureAgain(t *testing.T) {
	s := newIdleSession(t)
	s.opts.Target.Isolation = &Isolation{Router: s.opts.Router}
	skips := []checkpoint.TopicSkip{{Topic: "orders", Through: readThrough(11)}}
	classify := s.stalls.newFailureClassifier(skips, sessionRenames{s.session})

	for _, c := range []struct {
		row    string
		number int64
		want   string
	}{{"sound", 11, "topic_skipped"}, {"ignored", 11, ""}, {"sound", 12, ""}, {"rejected", 12, "null_key"}} {
		tx := &binlog.Transaction{GTID: gtid.GTID{UUID: stalledSource, Number: c.number}, CommitMicros: 100}
		if got, err := classify(tx, new((&rowTrial{words: []string{c.row}}).row())); got != c.want || err != nil {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}

func TestAPolledRowKeepsItsFirstFailureAndRemovesOnlyItsOwnSkip(t *testing.T) {
	in := pollInput{claims: map[uint64]*poll.Claim{1: {Position: []byte("a")}}, failures: map[string]string{}}
	in.recordFailure("a#0", "refused", "first")
	in.recordFailure("a#0", "refused", "second")
	if _, failure := in.takeClaim(1); failure != "first" {
		t.Errorf("the failure is %q", failure)
	}

	for row, removed := range map[string]bool{"a": true, "b": false} {
		s := newIdleSession(t)
		s.poison.skips, s.saver.dirty = newRowSkips([]checkpoint.Skip{{Position: "a#0"}}), false
		s.forgetSkip([]byte(row))
		if skip := s.poison.skips.find("a#0", "", ""); (skip == nil) != removed || s.saver.dirty != removed {
			t.Errorf("after row %s, the skip is %v, and a save is due: %t", row, skip, s.saver.dirty)
		}
	}
}

// A relay that has caught up lets delayed rows be deleted.
func TestTheEndOfAStaleBinlogCountsOnlyWhileAnIdleServerIsDrained(t *testing.T) {
	for _, idle := range []bool{false, true} {
		for _, draining := range []bool{false, true} {
			s := newIdleSession(t)
			s.source.status.Stale = &problem.Problem{What: "it is read-only"}
			s.source.status.Idle, s.opts.UntilCaughtUp = idle, draining

			_ = s.in.handleTransaction(t.Context(), t.Context(), &binlog.Transaction{CaughtUp: true})
			if got := s.isNearBinlogEnd(); got != (idle && draining) {
				t.Errorf("idle %t, draining %t: the relay has caught up: %t", idle, draining, got)
			}
		}
	}
}

func (*idleSource) Servers(*gtid.Set) (json.RawMessage, error) { return nil, nil }

func (*idleSource) Updates() uint64 { return 0 }
