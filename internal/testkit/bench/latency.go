package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"outbox-relay/relay/relaytest"
)

// Targets at 500 transactions per second. Latencies are judged at 2,000 as well.
const (
	wantP50    = 1.0 / 4 // against Debezium tuned
	wantP99    = 1.0 / 2
	wantDirect = 1.5     // p50 against publishing right after the commit
	wantSteady = 1.0 / 2 // CPU with a linger, against Debezium's defaults
	wantLinger = 20.0    // ms, p99 with that linger

	wantP99InProduction = 1.25 // against publishing only

	wantTLSLinger = 1.5 // p50 with a linger, against the same without TLS
)

// Targets of the production configuration at a distance: its latency as a part of Debezium's.
const (
	nearbyZone, wantP50InZone, wantP99InZone = 2 * time.Millisecond, 1 / 1.5, 1 / 1.3

	// In a nearby region, each program runs on its better side of the link.
	nearbyRegion, wantP50InRegion, wantP99InRegion = 10 * time.Millisecond, 1 / 1.25, 1 / 1.1
	wantP50WithManyPartitions                      = 1.0

	defaultPartitions, manyPartitions = 4, 24
)

// rareCollections is the GOGC of the load and its consumer, whose collector would otherwise add to every tail.
const rareCollections = 2000

// idleAfter is how long nothing is written before that is measured.
const idleAfter = 3 * time.Second

// linger is what relay-linger waits for more records.
const linger = "5ms"

const (
	figureP50     = "ms to a consumer, p50"
	figureP99     = "ms to a consumer, p99"
	figureP999    = "ms to a consumer, p99.9"
	figureMessage = "µs CPU per message"
	figureCore    = "% of a core"
	figureWakeups = "wake-ups per message"
	figureCalls   = "reads and writes per message"
	figureSteal   = "% of a core stolen"
)

// latencyRun is what one contestant showed under one load.
type latencyRun struct {
	Took    []float64 // ms, ascending
	CPU     time.Duration
	Wakeups int64
	Calls   int64 // reads and writes
	Length  time.Duration
	Steal   float64 // the part of a core that the hypervisor took
}

func (r latencyRun) p50() float64  { return quantile(r.Took, 0.5) }
func (r latencyRun) p99() float64  { return quantile(r.Took, 0.99) }
func (r latencyRun) p999() float64 { return quantile(r.Took, 0.999) }

// perMessage is in microseconds; NaN where nothing was measured.
func (r latencyRun) perMessage() float64 {
	if r.CPU == 0 || len(r.Took) == 0 {
		return math.NaN()
	}
	return float64(r.CPU.Microseconds()) / float64(len(r.Took))
}

func (r latencyRun) core() float64 {
	if r.CPU == 0 {
		return math.NaN()
	}
	return r.CPU.Seconds() / r.Length.Seconds() * 100
}

func (r latencyRun) wakeups() float64 { return r.each(r.Wakeups) }
func (r latencyRun) calls() float64   { return r.each(r.Calls) }

// each is a count per message; NaN where nothing was counted.
func (r latencyRun) each(count int64) float64 {
	if count == 0 || len(r.Took) == 0 {
		return math.NaN()
	}
	return float64(count) / float64(len(r.Took))
}

func latencyCommand(ctx context.Context, o global, args []string) ([]*table, error) {
	f := latencyFlags{global: o}
	flags := flag.NewFlagSet("latency", flag.ContinueOnError)
	flags.IntVar(&f.rate, "rate", 500, "transactions per second")
	flags.DurationVar(&f.warm, "warm", o.choose(steadyRetention+time.Second, 3*time.Second),
		"load that does not count; repeated while Java compiles")
	flags.DurationVar(&f.length, "length", o.choose(30*time.Second, 8*time.Second), "load that counts")
	flags.IntVar(&f.rounds, "rounds", o.rounds(3), "measurements of each contestant")
	flags.StringVar(&f.only, "only", "", "contestants, with commas between them (default: all)")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	flags.Var(&f.sets, "set", "configuration of the relay, as in -set kafka.linger=5ms; may be repeated")
	flags.Var(&f.releases, "release", "an earlier release in the production configuration, as in 0.9.0=PROGRAM")
	flags.IntVar(&f.partitions, "partitions", defaultPartitions, "of the topic")
	flags.DurationVar(&o.broker.replication, "replication", 0, "use three brokers whose followers fetch this often")
	defineDistance(flags, &f.distance)
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if f.distance > 0 && f.only == "" { // the others have no TLS, so they would not pass the proxy
		f.only = "tls,production,direct," + debeziumLatency
		if f.distance >= nearbyRegion {
			f.only = onBothSides("production", debeziumLatency) + ",direct"
		}
	}
	defer debug.SetGCPercent(debug.SetGCPercent(rareCollections))

	s, err := startServers(ctx, o.broker)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := s.moveAway(o.broker, f.distance); err != nil {
		return nil, err
	}
	t, err := f.measure(ctx, s)
	if err != nil {
		return nil, err
	}
	return []*table{t}, nil
}

type latencyFlags struct {
	global
	phases
	rounds  int
	only    string
	program string
	sets    list

	releases list // NAME=PROGRAM
	distance time.Duration
}

// follower is a program that publishes what is written from now on. Without a start it is the load itself that publishes.
type follower struct {
	name      string
	cleansUp  bool          // it deletes its rows; a job does that for the others
	committed bool          // its records are read as a consumer of committed records does
	idle      time.Duration // measured is a time without load behind it, not the load
	start     func(ctx context.Context, s *servers, topic string) (*child, error)
}

// followers are all that can publish a steady load.
func followers(self, program string, sets []string) []follower {
	return []follower{
		{name: "relay", start: relayFollows(program, sets...)},
		{name: "audited", start: partsFollow(program, withAudit(sets))},
		productionFollows("production", program, sets),
		{name: "relay-linger", start: relayFollows(program, append([]string{"kafka.linger=" + linger}, sets...)...)},
		{name: "tls-linger", start: partsFollow(program, append([]string{"kafka.linger=" + linger}, sets...), "tls")},
		{name: "baseline", start: func(ctx context.Context, s *servers, topic string) (*child, error) {
			start, err := s.now(ctx)
			if err != nil {
				return nil, err
			}
			return startChild(ctx, "baseline", s.Pids, nil, nil, self, "baseline", "-mysql", s.MySQL, "-start", start, "-brokers", strings.Join(s.Brokers, ","), "-topic", topic, "-rows", fmt.Sprint(math.MaxInt32))
		}},
		{name: "direct"},
	}
}

func withAudit(sets []string) []string {
	return append([]string{"audit.enabled=true", "audit.delay=" + shortDelay.String()}, sets...)
}

func productionFollows(name, program string, sets []string) follower {
	return follower{name: name, cleansUp: true, start: partsFollow(program, withAudit(sets), setupParts...)}
}

func relayFollows(program string, sets ...string) func(context.Context, *servers, string) (*child, error) {
	return func(ctx context.Context, s *servers, topic string) (*child, error) {
		dir := filepath.Join(s.dir, topic)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return nil, err
		}
		config, err := writeConfig(s, dir, topic, "outbox_events")
		if err != nil {
			return nil, err
		}
		// With "latest", the load's first rows would be left out, and the relay would keep searching Kafka for them.
		start, err := s.now(ctx)
		if err != nil {
			return nil, err
		}
		args := []string{"run", "--config", config, "--set", "source.start=" + start}
		for _, set := range sets {
			args = append(args, "--set", set)
		}
		return startChild(ctx, "relay", s.Pids, nil, nil, program, args...)
	}
}

// debeziumFollows starts one of the tunings. It skips the DELETEs of the job.
func debeziumFollows(name string) func(context.Context, *servers, string) (*child, error) {
	return func(ctx context.Context, s *servers, topic string) (*child, error) {
		dir := filepath.Join(s.dir, "connect-"+topic)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return nil, err
		}
		s.history = "dbz.history-" + topic + "columns"
		return s.startConnect(ctx, name, dir, topic, tunings[name].with("skipped.operations=d,t"))
	}
}

// now is the server's position.
func (s *servers) now(ctx context.Context) (string, error) {
	db, err := s.open()
	if err != nil {
		return "", err
	}
	defer db.Close()
	return executed(ctx, db)
}

// measure lets each of them follow the load in turn.
func (f *latencyFlags) measure(ctx context.Context, s *servers) (*table, error) {
	all, err := f.followers(ctx, s)
	if err != nil {
		return nil, err
	}
	t := &table{Name: fmt.Sprintf("latency-%d", f.rate)}
	s.link.describe(t)
	if f.partitions != defaultPartitions {
		t.Name += fmt.Sprintf("-%d-partitions", f.partitions)
	}
	t.About = fmt.Sprintf("%d single-row transactions per second for %v, from the end of COMMIT to a consumer; every row was received once", f.rate, f.length)
	runs := map[string][]latencyRun{}
	for round := 1; round <= f.rounds; round++ {
		for _, w := range all {
			if round > 1 && w.name == debeziumDefaults { // its polling decides its latency
				continue
			}
			r, err := w.follow(ctx, s, f.phases)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", w.name, err)
			}
			say(fmt.Sprintf("round %d, %s at %d tx/s: p50 %.2f ms, p99 %.2f ms, %.0f µs CPU and %.2f wake-ups per message", round, w.name, f.rate, r.p50(), r.p99(), r.perMessage(), r.wakeups()))
			runs[w.name] = append(runs[w.name], r)
		}
	}
	for _, w := range all {
		t.Contestants = append(t.Contestants, w.name)
	}
	latencyFigures(t, runs)
	f.judge(t)
	return t, nil
}

// judge adds the targets that apply to the run.
func (f *latencyFlags) judge(t *table) {
	against := func(figure string, want float64) {
		ours, theirs := t.onBetterSide(figure, "production"), t.onBetterSide(figure, debeziumLatency)
		t.judge(figure+", "+ours, t.ratioOf(ours, figure, theirs, want, true))
	}
	switch {
	case f.distance == 0 && f.broker.replication == 0:
		f.judgeOnOneMachine(t)
	case f.distance == nearbyZone:
		against(figureP50, wantP50InZone)
		against(figureP99, wantP99InZone)
	case f.distance == nearbyRegion && f.partitions >= manyPartitions:
		against(figureP50, wantP50WithManyPartitions)
	case f.distance == nearbyRegion:
		against(figureP50, wantP50InRegion)
		against(figureP99, wantP99InRegion)
	}
}

func (f *latencyFlags) judgeOnOneMachine(t *table) {
	t.judge(figureP50, t.ratio(figureP50, "direct", wantDirect, true))
	for _, ours := range []string{"relay", "tls", "production"} {
		t.judge(figureP50+", "+ours, t.ratioOf(ours, figureP50, debeziumLatency, wantP50, true))
		t.judge(figureP99+", "+ours, t.ratioOf(ours, figureP99, debeziumLatency, wantP99, true))
	}
	t.judge(figureP99+", production against tls", t.ratioOf("production", figureP99, "tls", wantP99InProduction, true))
	t.judge(figureP50+", tls-linger", t.ratioOf("tls-linger", figureP50, "relay-linger", wantTLSLinger, true))
	if f.rate == 500 && slices.Contains(t.Contestants, "relay-linger") {
		l := &table{Contestants: []string{"relay-linger"}, Figures: t.Figures}
		l.judge("with a linger of "+linger+", "+figureMessage, l.ratio(figureMessage, "debezium", wantSteady, true))
		l.judge("with a linger of "+linger+", "+figureP99, l.limit(figureP99, "ms", wantLinger))
		t.Checks = append(t.Checks, l.Checks...)
	}
}

func latencyFigures(t *table, runs map[string][]latencyRun) {
	of := func(figure func(latencyRun) float64) func(string) []float64 {
		return func(c string) []float64 { return figures(runs[c], figure) }
	}
	t.add(figureP50, 2, of(latencyRun.p50))
	t.add(figureP99, 2, of(latencyRun.p99))
	t.add(figureP999, 2, of(latencyRun.p999))
	t.add(figureMessage, 0, of(latencyRun.perMessage))
	t.add(figureCore, 1, of(latencyRun.core))
	t.add(figureWakeups, 2, of(latencyRun.wakeups))
	t.add(figureCalls, 2, of(latencyRun.calls))
	t.add(figureSteal, 2, of(func(r latencyRun) float64 { return 100 * r.Steal }))
}

func (f *latencyFlags) followers(ctx context.Context, s *servers) ([]follower, error) {
	if err := s.createForeign(ctx); err != nil {
		return nil, err
	}
	if f.program == "" {
		var err error
		if f.program, err = buildRelay(ctx, s.dir, false); err != nil {
			return nil, err
		}
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	all := followers(self, f.program, f.sets)
	for _, name := range slices.Sorted(maps.Keys(tunings)) {
		if f.only != "" || name == debeziumDefaults || name == debeziumLatency {
			all = append(all, follower{name: name, start: debeziumFollows(name)})
		}
	}
	if f.only != "" {
		for _, part := range setupParts {
			all = append(all, follower{name: part, cleansUp: part == "cleanup", start: partsFollow(f.program, f.sets, part)})
		}
		for _, w := range all {
			if f.distance > 0 && w.start != nil { // the direct writer is the load itself, so it stays beside MySQL
				w.name += besideKafka
				all = append(all, w)
			}
		}
		wanted := strings.Split(f.only, ",")
		all = slices.DeleteFunc(all, func(w follower) bool { return !slices.Contains(wanted, w.name) })
	}
	for _, release := range f.releases {
		name, program, _ := strings.Cut(release, "=")
		all = append(all, productionFollows(name, program, f.sets))
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("-only %s: nobody of that name", f.only)
	}
	return all, nil
}

// follow measures one follower under one load.
func (w follower) follow(ctx context.Context, s *servers, p phases) (r latencyRun, err error) {
	prefix := fmt.Sprintf("latency-%s-%d.", w.name, time.Now().UnixMilli())
	topic := prefix + aggregateType
	if err := s.createTopic(topic, cmp.Or(p.partitions, defaultPartitions)); err != nil {
		return r, err
	}
	if err := s.mysql.Exec(ctx, "TRUNCATE "+outboxOfBench); err != nil { // of the previous contestant's rows
		return r, err
	}
	s.link.place(w.name)
	l := newSteadyLoad(s, prefix)
	usage := func() (u latencyRun) { return u } // of the follower so far
	output := func() string { return "" }
	if w.start == nil {
		l.direct, err = s.newDirectWriter()
		defer l.direct.close()
		if err != nil {
			return r, err
		}
	} else {
		c, err := w.start(ctx, s, prefix)
		if err != nil {
			return r, err
		}
		defer func() {
			c.kill()
			_, _ = c.wait() // it was killed
		}()
		c.noPeak.Store(true)
		l.follower, output = c, c.output.String
		usage = func() latencyRun { return latencyRun{CPU: c.used(), Wakeups: c.wakeups(), Calls: c.calls()} }
	}
	consumed := make(chan error, 1)
	consuming, end := context.WithCancel(ctx)
	defer end()
	go func() { // ends with end
		o := relaytest.ConsumeOptions{Brokers: s.Brokers, Topics: []string{topic}, ReadCommitted: w.committed, Follow: true}
		consumed <- relaytest.Consume(consuming, o, l.receive)
	}()
	timed := func(work func() error) (err error) {
		r.Steal, err = untilUndisturbed(hostSteal, func() (time.Duration, error) {
			before, begun := usage(), time.Now()
			err := work()
			after := usage()
			r.CPU, r.Wakeups, r.Calls = after.CPU-before.CPU, after.Wakeups-before.Wakeups, after.Calls-before.Calls
			r.Length = time.Since(begun)
			return r.Length, err
		})
		return err
	}
	run := l.runWithJob
	if w.cleansUp {
		run = l.run
	}
	if err := run(ctx, p, timed); err != nil {
		return r, fmt.Errorf("%w; the end of its output:\n%s", err, output())
	}
	if w.idle > 0 {
		time.Sleep(idleAfter)
		if err := timed(func() error { time.Sleep(w.idle); return nil }); err != nil {
			return r, err
		}
	}
	end()
	if err := <-consumed; err != nil && !errors.Is(err, context.Canceled) {
		return r, err
	}
	r.Took = l.took()
	return r, s.deleteTopic(topic)
}
