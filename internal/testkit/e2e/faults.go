package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// FaultsOptions configure [Faults]. MySQL and Kafka (one broker) are required; the servers are killed and frozen.
type FaultsOptions struct {
	MySQL *sandbox.MySQL
	Kafka *sandbox.Kafka
	Build Build
	// Rounds is how often each fault is made.
	Rounds int
	// Only is the name of a single fault; empty means all.
	Only string
	Seed uint64
	Load Load
	// Freeze is how long a server is frozen. 0 means 10 s.
	Freeze time.Duration
	// Progress gets a line for each round.
	Progress Progress
}

// FaultResult is the account of one kind of fault: one relay process lived through all its rounds.
type FaultResult struct {
	Outcome
	Name       string
	Rounds     int
	Recoveries []time.Duration // from the end of the fault until all of before was published and saved
	Connects   int             // "source connected" in the log
}

// FaultsResult is the account of all.
type FaultsResult []*FaultResult

// fault is one way to disturb.
type fault struct {
	name    string
	brokers int
	make    func(ctx context.Context, r *faultRun) error
}

// faultRun is what a fault acts on.
type faultRun struct {
	runner
	o      FaultsOptions
	fault  fault
	res    *FaultResult
	kafka  *sandbox.Kafka
	proxy  *sandbox.Proxy // before MySQL
	random *rand.Rand
	round  int
}

var faults = []fault{
	{"mysql-kill", 1, killMySQL},
	{"kafka-kill", 1, killBroker},
	{"broker-of-three-kill", 3, killBroker},
	{"cut-in-large-transaction", 1, cutTransaction},
	{"mysql-freeze", 1, freezeMySQL},
	{"kafka-freeze", 1, freezeBroker},
}

// Faults makes each fault Rounds times under load. The relay has to live through all of it, without a restart and so without a duplicate.
func Faults(ctx context.Context, o FaultsOptions) (FaultsResult, error) {
	if o.Freeze == 0 {
		o.Freeze = 10 * time.Second
	}
	var all FaultsResult
	for _, f := range faults {
		if o.Only != "" && o.Only != f.name {
			continue
		}
		r, err := makeFaults(ctx, o, f)
		if err != nil {
			return all, fmt.Errorf("%s: %w", f.name, err)
		}
		all = append(all, r)
		o.Progress.printf("%s: %v", f.name, r.Report)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("there is no fault %q", o.Only)
	}
	return all, nil
}

func makeFaults(ctx context.Context, o FaultsOptions, f fault) (*FaultResult, error) {
	kafka := o.Kafka
	if f.brokers == 3 {
		var err error
		if kafka, err = sandbox.StartKafka(ctx, sandbox.KafkaOptions{Brokers: 3}); err != nil {
			return nil, err
		}
		defer kafka.Close()
	}
	proxy, err := sandbox.NewProxy(o.MySQL.Addr())
	if err != nil {
		return nil, err
	}
	defer proxy.Close()
	res := &FaultResult{Name: f.name, Rounds: o.Rounds}
	r := &faultRun{o: o, fault: f, res: res, kafka: kafka, proxy: proxy, random: rand.New(rand.NewPCG(o.Seed, 1))}
	return res, r.run(ctx, &res.Outcome, scenario{
		site:  SiteOptions{MySQL: o.MySQL, Kafka: kafka, Label: "faults", Source: proxy.Addr()},
		build: o.Build, seed: o.Seed, load: &o.Load,
		start: r.startConnected, disturb: r.rounds, drain: r.caughtUp, verify: r.verify,
	})
}

// slowRecovery is a time that wants an explanation.
const slowRecovery = 5 * time.Second

func (r *faultRun) verify(ctx context.Context) error {
	r.res.Connects = r.countLogged(sourceConnected)
	return r.compare(ctx, comparison{})
}

func (r *faultRun) rounds(ctx context.Context) error {
	for r.round = 1; r.round <= r.o.Rounds; r.round++ {
		if err := pause(ctx, time.Duration(r.random.IntN(1000))*time.Millisecond); err != nil {
			return err
		}
		if err := r.fault.make(ctx, r); err != nil {
			return fmt.Errorf("round %d: %w", r.round, err)
		}
		begin := time.Now()
		if err := r.recovered(ctx, "after-the-fault"); err != nil {
			return fmt.Errorf("round %d: the relay did not recover: %w", r.round, err)
		}
		r.res.Recoveries = append(r.res.Recoveries, time.Since(begin))
		r.o.Progress.printf("%s: round %d, recovered in %.1f s",
			r.fault.name, r.round, time.Since(begin).Seconds())
		if time.Since(begin) > slowRecovery {
			r.o.Progress.printf("that is slow; the end of the relay's log:\n%s", r.relay.LogTail(10))
		}
	}
	return nil
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func killMySQL(ctx context.Context, r *faultRun) error {
	if err := r.o.MySQL.Kill(); err != nil {
		return err
	}
	return r.o.MySQL.Start(ctx)
}

// killBroker kills any broker of the cluster. Among three it waits until all replicas are in sync again: two dead ones are another fault.
func killBroker(ctx context.Context, r *faultRun) error {
	b := r.broker()
	if err := b.Kill(); err != nil {
		return err
	}
	if err := b.Start(ctx); err != nil {
		return err
	}
	if len(r.kafka.Addrs()) == 1 {
		return nil
	}
	for _, topic := range r.site.Topics() {
		if err := r.kafka.WaitInSync(ctx, topic); err != nil {
			return err
		}
	}
	return nil
}

func (r *faultRun) broker() *sandbox.Broker {
	return r.kafka.Broker(1 + r.random.IntN(len(r.kafka.Addrs())))
}

const (
	// bulkRows are about 5 MB in the binlog, far more than what else passes in the time.
	bulkRows = 8000
	bulkMin  = 500_000
	bulkMax  = 4_000_000
)

// cutTransaction cuts the connections to MySQL within a large transaction. The keys of its rows are the worker's that no load writes.
func cutTransaction(ctx context.Context, r *faultRun) error {
	cut := r.proxy.CutAfter(bulkMin + r.random.Int64N(bulkMax-bulkMin))
	var b strings.Builder
	b.WriteString("INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES ")
	padding := strings.Repeat("x", 500)
	for i := range bulkRows {
		if i > 0 {
			b.WriteString(", ")
		}
		fmt.Fprintf(&b, `('order', 'bulk-%d', 'bulk', '{"n": %d, "padding": "%s"}', 'bulk-%d-%d')`, i%50, i, padding, r.round, i)
	}
	if _, err := r.site.DB.ExecContext(ctx, b.String()); err != nil {
		return err
	}
	select {
	case <-cut:
		return nil
	case <-time.After(recoveryTime):
		return errors.New("the connection was not cut: the relay did not read")
	}
}

func freezeMySQL(ctx context.Context, r *faultRun) error {
	if err := r.o.MySQL.Pause(); err != nil {
		return err
	}
	err := pause(ctx, r.o.Freeze)
	return errors.Join(err, r.o.MySQL.Resume())
}

func freezeBroker(ctx context.Context, r *faultRun) error {
	b := r.broker()
	if err := b.Pause(); err != nil {
		return err
	}
	err := pause(ctx, r.o.Freeze)
	return errors.Join(err, b.Resume())
}

// Err is nil when the promise was kept in every round.
func (r FaultsResult) Err() error {
	var errs []error
	for _, f := range r {
		if err := f.Err(); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", f.Name, err))
		}
	}
	return errors.Join(errs...)
}

// String is the table of figures.
func (r FaultsResult) String() string {
	var b strings.Builder
	const line = "%-25s %6v %8v %8v %5v %12v %10v %11v %8v %14v\n"
	fmt.Fprintf(&b, line, "fault", "rounds", "rows", "received", "lost", "out of order", "duplicates", "two partit.", "connects", "recovery s")
	for _, f := range r {
		slices.Sort(f.Recoveries)
		recovery := fmt.Sprintf("%.1f .. %.1f", f.Recoveries[len(f.Recoveries)/2].Seconds(), f.Recoveries[len(f.Recoveries)-1].Seconds())
		fmt.Fprintf(&b, line, f.Name, f.Rounds, f.Report.Committed, f.Report.Received, f.Report.Count(relaytest.Lost),
			f.Report.Count(relaytest.OutOfOrder), f.Report.Duplicates, f.Report.Count(relaytest.TwoPartitions), f.Connects, recovery)
	}
	b.WriteString("recovery: median .. maximum, from the end of the fault until all of before was published and its checkpoint stored\n")
	return b.String()
}
