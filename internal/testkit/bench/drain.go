package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Targets of a drain.
const (
	wantMixed   = 15.0     // rate against Debezium tuned, with ten outbox and ten foreign rows in a transaction
	wantRate    = 10.0     // the same with any other workload
	wantLimit   = 0.8      // rate against the slower limit, instead of a factor
	wantSparse  = 0.9      // rate against counting packets, where nearly all rows are foreign
	wantCPU     = 1.0 / 25 // CPU per row, against Debezium tuned
	wantOver    = 6.0      // rate against the baseline
	wantLess    = 1.0 / 6  // CPU per row, against the baseline
	wantStart   = 0.3      // seconds from the start to the first record
	wantPeakMiB = 64
)

// Targets of the headline workload, and against earlier releases.
const (
	headline     = "mixed-long"
	wantHeadline = 11.0 // rate against Debezium tuned
	wantAudited  = 3.5  // CPU with the audit, against the relay without it
	// Of the production relay against Debezium tuned. The CPU includes that of MySQL and Kafka.
	wantProductionRate, wantProductionCPU = 6.5, 0.4
	// wantProductionPart is its rate against the plain relay with TLS.
	wantProductionPart = 0.8
	// productionRetention keeps the backlog for the next run. The benchmark cleanup measures the deleting.
	productionRetention = 24 * time.Hour

	cpuRelease       = "0.3.0"
	wantReleaseCPU   = 0.8
	startRelease     = "0.2.0"
	wantReleaseStart = 1.2
)

// smallHeapRows end a run of debeziumSmall, which is slow. Only its peak memory is compared, and more rows cannot lower
// that.
const smallHeapRows = 250_000

// auditWorkloads exist to measure the audit.
var auditWorkloads = []string{"4kb", "varied"}

// Figures of a drain.
const (
	figureRate    = "rows/s"
	figureWhole   = "rows/s, start included"
	figureCPU     = "µs CPU per row"
	figureAll     = "µs CPU per row, start included"
	figureServers = "µs CPU per row, MySQL and Kafka"
	figureTotal   = "µs CPU per row, with MySQL and Kafka"
	figureFirst   = "s, start to first record"
	figurePeak    = "MiB peak RSS"
	figureStored  = "bytes per row in Kafka"
)

// drainRun is one run of one contestant.
type drainRun struct {
	usage
	progress
	Rows    int64
	Stored  int64   // bytes in the topic; 0 if the topic was not checked
	Seconds float64 // of a contestant that publishes nothing: what it says of itself
}

// steady is the rate without start, connecting and the last batches.
func (r drainRun) steady() float64 {
	if r.Seconds > 0 {
		return float64(r.Rows) / r.Seconds
	}
	return r.progress.steady(r.Rows)
}

// rate is that from the start of the process to its last record; NaN without records.
func (r drainRun) rate() float64 {
	if r.Last == 0 {
		return math.NaN()
	}
	return float64(r.Rows) / r.Last.Seconds()
}

// cpuPerRow is in microseconds, from the first record to the last, or to the end of the audit.
func (r drainRun) cpuPerRow() float64 {
	if r.Last == 0 {
		return r.allPerRow()
	}
	return float64((r.CPULast - r.CPUFirst).Nanoseconds()) / 1e3 / float64(r.Rows)
}

// allPerRow is in microseconds, from the start of the process to its end, or to the last record if it would not end.
func (r drainRun) allPerRow() float64 { return float64(r.CPU.Nanoseconds()) / 1e3 / float64(r.Rows) }

// serversPerRow is what MySQL and Kafka did for each row, in microseconds.
func (r drainRun) serversPerRow() float64 {
	return float64(r.Servers.Nanoseconds()) / 1e3 / float64(r.Rows)
}

func (r drainRun) first() float64 {
	if r.Last == 0 {
		return math.NaN()
	}
	return r.First.Seconds()
}

// storedPerRow is in bytes, or NaN if the topic was not checked.
func (r drainRun) storedPerRow() float64 {
	if r.Stored == 0 {
		return math.NaN()
	}
	return float64(r.Stored) / float64(r.Rows)
}

// peak is in MiB; NaN for a process that was gone before anybody looked.
func (r drainRun) peak() float64 {
	if r.Peak == 0 {
		return math.NaN()
	}
	return mib(r.Peak)
}

type drainFlags struct {
	workload    string
	rows        int
	rounds      int
	slow        int // rounds of Debezium
	auditRounds int
	only        string
	state       string
	cpuprofile  string
	compression string
	noVerify    bool
	program     string
	sets        list
	releases    list // NAME=PROGRAM
	distance    time.Duration
	id          int64 // keeps the topics of races on the same servers apart; see prefix
}

// list collects a flag that may be given several times.
type list []string

func (l *list) String() string     { return fmt.Sprint([]string(*l)) }
func (l *list) Set(s string) error { *l = append(*l, s); return nil }

func drainCommand(ctx context.Context, g global, args []string) ([]*table, error) {
	var f drainFlags
	flags := flag.NewFlagSet("drain", flag.ContinueOnError)
	flags.StringVar(&f.workload, "workload", "mixed", "one of "+workloadNames())
	flags.IntVar(&f.rows, "rows", 0, "outbox rows (default: the workload's own, 300000 for mixed)")
	flags.IntVar(&f.rounds, "rounds", g.rounds(3), "rounds, of one run of each contestant and some more of the first, after runs of that one that only warm Kafka up")
	flags.IntVar(&f.slow, "debezium-rounds", g.rounds(3),
		"measured runs of Debezium tuned, and with its defaults in the first workload")
	flags.IntVar(&f.auditRounds, "audit-rounds", g.rounds(3), "measured runs of audited and production")
	flags.StringVar(&f.only, "only", "", "contestants, with commas between them (default: depends on the workload)")
	flags.Var(&f.releases, "release", "an earlier release to compare with, as in 0.3.0=PROGRAM; may be repeated")
	flags.StringVar(&f.state, "state", "", "use the servers and rows of a running `bench serve -state FILE`")
	flags.StringVar(&f.cpuprofile, "cpuprofile", "", "folder for CPU profiles of the relay, one per run")
	flags.StringVar(&f.compression, "compression", "", "compression of all (default: none)")
	flags.BoolVar(&f.noVerify, "no-verify", false, "do not consume and compare what was published")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	flags.Var(&f.sets, "set", "configuration of the relay, as in -set kafka.linger=5ms; may be repeated")
	defineDistance(flags, &f.distance)
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if f.distance > 0 && f.state != "" {
		return nil, errors.New("with -state, pass -distance to serve instead")
	}
	if f.distance > 0 && f.only == "" { // the others have no TLS, so they would not pass the proxy
		f.only = onBothSides("tls", "production", debeziumBacklog, "snapshot")
	}
	if f.workload == headline && f.only == "" {
		f.only = "tls,production,lz4,debezium-tuned," + debeziumSmall
	}
	if slices.Contains(auditWorkloads, f.workload) && f.only == "" {
		f.only = "relay,audited"
	}
	if w, err := workloadNamed(f.workload); err == nil && w.Long && f.only == "" {
		f.only = "relay,debezium-tuned"
	}
	if g.quick {
		f.shorten(g.parts())
	}
	s, err := f.servers(ctx, g.broker)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	t, err := f.drain(ctx, s)
	if err != nil {
		return nil, err
	}
	if f.cpuprofile != "" { // profiling costs CPU and memory
		t.Checks = nil
	}
	return []*table{t}, nil
}

// shorten makes a quick run of it: fewer rows, and Debezium where its figures differ most.
func (f *drainFlags) shorten(parts int) {
	if w, err := workloadNamed(f.workload); err == nil && f.rows == 0 {
		f.rows = w.Rows / parts
	}
	if f.only != "" {
		return
	}
	f.only = "relay,baseline,packets,producer"
	switch f.workload {
	case "mixed":
		f.only = ""
	case "single", "large":
		f.only += ",debezium-tuned"
	}
}

// drain measures all contestants on the backlog of the servers.
func (f *drainFlags) drain(ctx context.Context, s *servers) (*table, error) {
	contestants, err := f.contestants(ctx, s)
	if err != nil {
		return nil, err
	}
	want, err := s.truth(ctx)
	if err != nil {
		return nil, err
	}
	if want.Rows != int64(s.Workload.Rows) {
		return nil, fmt.Errorf("the outbox table holds %d rows instead of %d", want.Rows, s.Workload.Rows)
	}
	results, err := f.race(ctx, s, contestants, want)
	if err != nil {
		return nil, err
	}
	t := drainTable(s.Workload, namesOf(contestants), results, !f.noVerify)
	if f.distance > 0 { // the other targets are for one machine
		s.link.describe(t)
		t.Checks = nil
		t.judge(figureRate+", tls", t.ratioOf("tls", figureRate, "production", 1, false))
	}
	return t, nil
}

func (f *drainFlags) servers(ctx context.Context, b *broker) (*servers, error) {
	if f.state != "" {
		return loadServers(f.state)
	}
	w, err := workloadNamed(f.workload)
	if err != nil {
		return nil, err
	}
	if f.rows > 0 {
		w.Rows = f.rows
	}
	s, err := startServers(ctx, b)
	if err != nil {
		return nil, err
	}
	if err := s.moveAway(b, f.distance); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	if err := s.backlog(ctx, w, f.storeStarts); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// storeStarts lets the contestants that resume from stored state store it.
func (f *drainFlags) storeStarts(ctx context.Context, s *servers) error {
	if f.only == "none" {
		return nil
	}
	contestants, err := f.contestants(ctx, s)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(contestants, func(c contestant) bool { return c.debezium }) {
		if err := s.storeDebeziumStart(ctx); err != nil {
			return err
		}
	}
	for _, c := range contestants {
		for run := 1; c.prepare != nil && run <= f.roundsOf(c); run++ {
			if err := c.prepare(ctx, s, f.prefix(c, run)); err != nil {
				return fmt.Errorf("preparing %s: %w", c.name, err)
			}
		}
	}
	return nil
}

// prefix returns what the topic of a measured run starts with.
func (f *drainFlags) prefix(c contestant, run int) string {
	f.id = cmp.Or(f.id, time.Now().UnixMilli())
	return fmt.Sprintf("%s-%d-%d.", c.name, f.id, run)
}

// onRequest are the contestants that take part only if -only names them.
var onRequest = append([]string{
	"audited", "production", "two-processors", "snapshot", "lz4", debeziumSmall, debeziumSteady, debeziumLatency,
}, setupParts...)

// wants tells whether a contestant takes part.
func (f *drainFlags) wants(name string) bool {
	if f.only == "" {
		return !slices.Contains(onRequest, name) && (f.state == "" || !strings.HasPrefix(name, "debezium"))
	}
	return slices.Contains(strings.Split(f.only, ","), name)
}

// prepareRelay builds the relay unless a program was given, and creates the folder for its profiles.
func (f *drainFlags) prepareRelay(ctx context.Context, s *servers) (err error) {
	if f.cpuprofile != "" {
		if f.cpuprofile, err = filepath.Abs(f.cpuprofile); err != nil {
			return err
		}
		if err := os.MkdirAll(f.cpuprofile, 0o755); err != nil {
			return err
		}
	}
	if f.program == "" {
		f.program, err = buildRelay(ctx, s.dir, f.cpuprofile != "")
	}
	return err
}

func (f *drainFlags) contestants(ctx context.Context, s *servers) ([]contestant, error) {
	codec := cmp.Or(f.compression, "none")
	var debezium []string
	sets := slices.Clone(f.sets)
	if f.compression != "" {
		sets = append(sets, "kafka.compression="+f.compression)
		debezium = []string{"producer.override.compression.type=" + f.compression}
	}
	if err := f.prepareRelay(ctx, s); err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	audited := auditedRelay{program: f.program, profileDir: f.cpuprofile, sets: sets}
	production := audited
	production.production, production.retention = true, productionRetention
	all := []contestant{
		theRelay(f.program, f.cpuprofile, sets), theRelay(f.program, "", sets, "GOMAXPROCS=2").named("two-processors"),
		audited.contestant("audited"), production.contestant("production"), theBaseline(self, codec),
	}
	for _, name := range slices.Sorted(maps.Keys(tunings)) {
		all = append(all, theDebezium(name, tunings[name].with(debezium...)))
	}
	all = append(all, thePackets(self), theProducer(self, codec))
	for i, part := range setupParts { // beside the plain relay, since targets are for the first that takes part
		all = slices.Insert(all, 1+i, thePart(part, f.program, f.cpuprofile, sets))
	}
	tlsWith := func(set string) contestant { return thePart("tls", f.program, "", append(slices.Clone(sets), set)) }
	all = append(all, tlsWith("source.start=snapshot").named("snapshot"), tlsWith("kafka.compression=lz4").named("lz4"))
	if f.distance > 0 {
		for _, c := range all {
			all = append(all, c.named(c.name+besideKafka))
		}
	}
	names := namesOf(all)
	for name := range strings.SplitSeq(f.only, ",") {
		if f.only != "" && !slices.Contains(names, name) {
			return nil, fmt.Errorf("-only %s: want some of %s", f.only, strings.Join(names, ", "))
		}
	}
	if (f.wants("audited") || f.wants("production")) && f.state != "" {
		return nil, errors.New("audited and production cannot be used with -state")
	}
	all = slices.DeleteFunc(all, func(c contestant) bool { return !f.wants(c.name) })
	for i, release := range f.releases {
		name, program, _ := strings.Cut(release, "=")
		if _, err := exec.LookPath(program); err != nil {
			return nil, fmt.Errorf("-release %s: want NAME=PROGRAM: %w", release, err)
		}
		earlier := theRelay(program, "", sets)
		if all[0].name == "tls" { // a release is configured like the contestant that it is compared with
			earlier = thePart("tls", program, "", sets)
		}
		all = slices.Insert(all, 1+i, earlier.named(name))
	}
	return all, nil
}

func namesOf(contestants []contestant) (names []string) {
	for _, c := range contestants {
		names = append(names, c.name)
	}
	return names
}

// race lets the contestants drain in turn, each on servers that are warm and have come to rest.
func (f *drainFlags) race(ctx context.Context, s *servers, contestants []contestant, want truth) (map[string][]drainRun, error) {
	defer func() { f.id = 0 }()
	results := map[string][]drainRun{}
	warm := contestants[0]
	if warm.limit || warm.debezium || warm.prepare != nil {
		warm = theRelay(f.program, "", f.sets)
	}
	if err := f.warmUp(ctx, s, warm, want); err != nil {
		return nil, err
	}
	for round := 1; round <= max(f.rounds, f.slow, f.auditRounds); round++ {
		for _, c := range turns(contestants, func(c contestant) bool { return round <= f.roundsOf(c) }) {
			prefix := f.prefix(c, len(results[c.name])+1)
			r, err := f.drainOnce(ctx, s, c, prefix, want)
			if err != nil {
				return nil, err
			}
			say(fmt.Sprintf("round %d, %s: %.0f rows/s, %.2f µs CPU per row, peak %.1f MiB, first record after %d ms; others used %.2f cores",
				round, c.name, r.steady(), r.cpuPerRow(), r.peak(), r.First.Milliseconds(), r.Others))
			results[c.name] = append(results[c.name], r)
			if c.silent {
				continue
			}
			if err := s.deleteTopic(prefix + aggregateType); err != nil {
				return nil, err
			}
		}
	}
	return results, s.deleteTopic(s.records)
}

// turns gives the order of a round: those that take part, and the first of them again after each two others. It is compared with all of them and takes a second where
// they take ten, so that what happens to one run of it, like a busy host, says little.
func turns(contestants []contestant, takesPart func(contestant) bool) (order []contestant) {
	for _, c := range contestants {
		if !takesPart(c) {
			continue
		}
		if n := len(order); n > 0 && n%3 == 0 && order[0].prepare == nil {
			order = append(order, order[0])
		}
		order = append(order, c)
	}
	return order
}

// roundsOf is how often a contestant is measured. Debezium at its defaults is compared in the first workload; elsewhere one run shows where it stands.
func (f *drainFlags) roundsOf(c contestant) int {
	switch {
	case c.prepare != nil:
		return f.auditRounds
	case !c.debezium:
		return f.rounds
	case f.workload != "mixed" && c.name == "debezium":
		return min(f.slow, 1)
	}
	return f.slow
}

// warmUp drains until the broker has compiled what it needs. A Java program does that while it is used, and on two cores its compiler takes half of one from whoever is
// measured meanwhile: 8 s of processor time in all. The topic of the last run holds what the limit of publishing sends.
func (f *drainFlags) warmUp(ctx context.Context, s *servers, c contestant, want truth) error {
	const most, little = 20, 0.05 // runs, cores
	say("warming up")
	unchecked := *f
	unchecked.noVerify = true
	for run := 1; ; run++ {
		prefix := f.prefix(c, run) + "warm."
		begun, before := time.Now(), s.compiled()
		if _, err := unchecked.drainOnce(ctx, s, c, prefix, want); err != nil {
			return err
		}
		cores := (s.compiled() - before).Seconds() / time.Since(begun).Seconds()
		if cores < little || run == most || f.cpuprofile != "" { // a profile needs no warm broker
			say(fmt.Sprintf("the broker is warm after %d runs: its compiler kept %.2f cores busy", run, cores))
			s.records = prefix + aggregateType
			return nil
		}
		if err := s.deleteTopic(prefix + aggregateType); err != nil {
			return err
		}
	}
}

// drainOnce measures one run and checks what it published. The topic stays.
func (f *drainFlags) drainOnce(ctx context.Context, s *servers, c contestant, prefix string, want truth) (r drainRun, err error) {
	r.Rows = want.Rows
	s.link.place(c.name)
	if c.silent {
		if err := s.rest(ctx); err != nil {
			return r, err
		}
		p, err := c.start(ctx, s, prefix)
		if err != nil {
			return r, err
		}
		if r.usage, err = p.wait(); err != nil {
			return r, err
		}
		r.Seconds, err = p.seconds()
		return r, err
	}
	topic := prefix + aggregateType
	if err := s.createTopic(topic, s.Workload.Partitions); err != nil {
		return r, err
	}
	w, err := newWatcher(ctx, s, topic, s.Workload.Partitions)
	if err != nil {
		return r, err
	}
	defer w.close()
	if f.cpuprofile == "" {
		if err := s.rest(ctx); err != nil {
			return r, err
		}
	}
	p, err := c.start(ctx, s, prefix)
	if err != nil {
		return r, err
	}
	if c.name == debeziumSmall {
		r.Rows = min(r.Rows, smallHeapRows)
	}
	var watchErr error
	r.progress, watchErr = w.watch(p, r.Rows)
	if c.debezium || watchErr != nil {
		p.kill()
	} else if c.finish != nil {
		watchErr = c.finish(ctx, p, want.Rows)
		r.CPULast = p.used()
	}
	if r.usage, err = p.wait(); err != nil {
		return r, err
	}
	if c.debezium {
		r.CPU = r.CPULast // not what it did until it was dead
	}
	if watchErr != nil || f.noVerify || r.Rows < want.Rows {
		return r, watchErr
	}
	if err := s.verify(ctx, topic, want); err != nil {
		return r, fmt.Errorf("%s: %w; the end of its output:\n%s", c.name, err, p.output)
	}
	r.Stored, err = w.storedBytes()
	return r, err
}

// drainTable compares the contestants.
func drainTable(w workload, contestants []string, results map[string][]drainRun, verified bool) *table {
	checked := "every row arrived once"
	if !verified {
		checked = "the records were NOT checked"
	}
	var others []float64
	for _, rs := range results {
		for _, r := range rs {
			others = append(others, r.Others)
		}
	}
	t := &table{Name: "drain-" + w.Name, Contestants: contestants}
	t.About = fmt.Sprintf("drain of %s; %s; other processes used %.2f cores",
		strings.TrimPrefix(w.String(), w.Name+": "), checked, median(others))
	of := func(figure func(drainRun) float64) func(string) []float64 {
		return func(c string) []float64 { return figures(results[c], figure) }
	}
	t.add(figureRate, 0, of(drainRun.steady))
	t.add(figureWhole, 0, of(drainRun.rate))
	t.add(figureCPU, 2, of(drainRun.cpuPerRow))
	t.add(figureAll, 2, of(drainRun.allPerRow))
	t.add(figureServers, 2, of(drainRun.serversPerRow))
	t.add(figureTotal, 2, of(func(r drainRun) float64 { return r.cpuPerRow() + r.serversPerRow() }))
	t.add(figureFirst, 3, of(drainRun.first))
	t.add(figurePeak, 1, of(drainRun.peak))
	t.add(figureStored, 0, of(drainRun.storedPerRow))
	slower := "packets"
	if p, ok := t.median(figureRate, "producer"); ok {
		if q, ok := t.median(figureRate, slower); !ok || p < q {
			slower = "producer"
		}
	}
	limit := t.ratio(figureRate, slower, wantLimit, false)
	switch w.Name {
	case "mixed":
		t.judge(figureRate, t.ratio(figureRate, debeziumBacklog, wantMixed, false), limit)
	case headline:
		t.judge(figureRate, t.ratio(figureRate, debeziumBacklog, wantHeadline, false))
		t.judge(figureRate+", production", t.ratioOf("production", figureRate, debeziumBacklog, wantProductionRate, false))
		t.judge(figureRate+", production", t.ratioOf("production", figureRate, "tls", wantProductionPart, false))
		t.judge(figureTotal+", production", t.ratioOf("production", figureTotal, debeziumBacklog, wantProductionCPU, true))
	case "sparse":
		t.judge(figureRate, t.ratio(figureRate, "packets", wantSparse, false))
	case "single":
		t.judge(figureRate, limit)
	}
	if !w.Long { // these are for backlogs that take Debezium ten seconds, compiling its code meanwhile
		t.judge(figureRate, t.ratio(figureRate, debeziumBacklog, wantRate, false), limit)
		t.judge(figureRate, t.ratio(figureRate, "baseline", wantOver, false), limit)
		t.judge(figureCPU, t.ratio(figureCPU, debeziumBacklog, wantCPU, true))
		t.judge(figureCPU, t.ratio(figureCPU, "baseline", wantLess, true))
	}
	t.judge(figureCPU, t.ratio(figureCPU, cpuRelease, wantReleaseCPU, true))
	t.judge(figureCPU+", audited", t.ratioOf("audited", figureCPU, "relay", wantAudited, true))
	start := t.ratio(figureFirst, startRelease, wantReleaseStart, true)
	if start == nil {
		start = t.limit(figureFirst, "s", wantStart)
	}
	t.judge(figureFirst, start)
	t.judge(figurePeak, t.limit(figurePeak, "MiB", wantPeakMiB))
	return t
}

// figures takes one figure of each run.
func figures[R any](runs []R, figure func(R) float64) []float64 {
	var values []float64
	for _, r := range runs {
		values = append(values, figure(r))
	}
	return values
}

// serveCommand keeps servers with a backlog.
func serveCommand(ctx context.Context, args []string, out io.Writer) error {
	f := drainFlags{only: "none"}
	flags := flag.NewFlagSet("serve", flag.ContinueOnError)
	flags.StringVar(&f.workload, "workload", "mixed", "one of "+workloadNames())
	flags.IntVar(&f.rows, "rows", 0, "outbox rows (default: the workload's own)")
	defineDistance(flags, &f.distance)
	path := flags.String("state", "", "file to write for drain -state (required)")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *path == "" {
		return errors.New("serve: -state is required")
	}
	b := &broker{}
	defer b.Close()
	s, err := f.servers(ctx, b)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := s.save(*path); err != nil {
		return err
	}
	defer os.Remove(*path)
	fmt.Fprintf(out, "serving; in another terminal: bench drain -state %s\n", *path)
	<-ctx.Done()
	return nil
}
