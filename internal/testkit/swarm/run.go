package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// runLimit ends a run whose servers do not respond. The relay is judged by its progress instead; see patience.
const runLimit = 10 * time.Minute

const auditDelay = time.Second

// result is the outcome of a run.
type result struct {
	faults []fault // of the relay
	broken error   // a failure of the harness or of a server, which says nothing about the relay
	dir    string  // has the logs, unless all went well

	steps, rows, halts, losses int

	fixes []string // the outcome of each call of fix
}

// run is one execution of a plan. All but the load runs on one goroutine. So that actions stay short, a harness
// failure and a fault that ends the run are both panics, which execute recovers.
type run struct {
	evidence

	ctx     context.Context
	plan    plan
	servers *servers
	dir     string
	journal *os.File

	db        database
	kafka     cluster
	load      load
	instances []*instance
	config    section
	watched   []string // the tables that the configuration file has rules for

	edit         section // further keys of the second table's rule
	secondSource string  // the entry of sources that has the second table's rule, if there are two

	action   string
	began    time.Time // when the action did
	faults   []fault
	fixes    []string  // as in result
	printed  string    // by the last command
	settled  time.Time // every row that was committed before has been dealt with
	verified time.Time // how far the stored checkpoint had the audit at the last settle, at least
	stopped  time.Time // when an instance was last stopped or killed
	rounds   int       // settles so far
	atSettle []func()  // these end outages
	backup   *backup
	backedUp int // rows in the ledger at the backup

	unresolved   []row // poison rows that wait for the operator
	stalling     []row // misspelled rows that do
	leaseAtStake bool  // MySQL was cut off since the last settle
}

// harnessFailure is the panic of must.
type harnessFailure struct{ err error }

// must ends the run with a harness failure, unless err is nil.
func must(err error) {
	if err != nil {
		panic(harnessFailure{err})
	}
}

// get is must for a call that also returns a value.
func get[T any](value T, err error) T {
	must(err)
	return value
}

// retry repeats a request to a server that may be busy.
func retry(ctx context.Context, request func() error) {
	err := request()
	for tries := 0; err != nil && tries < 100 && ctx.Err() == nil; tries++ {
		time.Sleep(pollPause)
		err = request()
	}
	must(err)
}

// catch runs work and adds to r why it ended early.
func (r *result) catch(work func()) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case fault:
			r.faults = append(r.faults, cause)
		case harnessFailure:
			if r.broken == nil {
				r.broken = cause.err
			}
		default:
			panic(cause)
		}
	}()
	work()
}

func execute(binary string, s *servers, p plan) (res result) {
	ctx, cancel := context.WithTimeout(context.Background(), runLimit)
	defer cancel()
	r := &run{ctx: ctx, plan: p, servers: s}
	writing, stopWriting := context.WithCancel(ctx)
	r.load.Lock()
	res.catch(func() {
		r.setUp(binary)
		go r.load.run(writing)
		for _, r.action = range p.steps {
			res.steps++
			r.began = time.Now()
			r.note("%s", r.action)
			actionNamed(r.action).do(r)
			r.write()
			r.sleep(loadPause)
		}
		r.finish()
		r.faults = append(r.faults, r.judge()...)
		if p.delays() {
			r.checkLastCopies()
		}
		r.repair()
		cleansBadRows := p.hasBadRows() && !p.is("after", "none")
		if p.delays() || cleansBadRows {
			r.awaitDeleting()
		}
		if p.hasBadRows() {
			r.checkFates()
		}
	})
	stopWriting()
	r.load.Unlock()
	res.catch(r.tearDown)
	res.faults = append(res.faults, r.faults...)
	res.fixes = r.fixes
	res.rows, res.halts, res.losses = len(r.load.rows), len(r.halts), len(r.losses)
	if res.broken != nil {
		res.broken = fmt.Errorf("step %d (%s): %w", res.steps, r.action, res.broken)
		s.close()
	}
	if res.dir = r.dir; res.broken == nil && len(res.faults) == 0 {
		os.RemoveAll(r.dir)
		res.dir = ""
	}
	return res
}

func (r *run) setUp(binary string) {
	p := r.plan
	r.dir = get(os.MkdirTemp("", "outbox-relay-swarm-"))
	r.journal = get(os.Create(filepath.Join(r.dir, "journal")))
	r.note("plan: %s", p)
	must(os.Symlink(binary, filepath.Join(r.dir, "outbox-relay")))

	brokers := 1
	if p.needs(threeBrokers) {
		brokers = 3
	}
	r.kafka = cluster{ctx: r.ctx, name: fmt.Sprintf("swarm-%08x", rand.Uint32()), partitions: 2}
	r.useCluster(r.servers.kafkaOf(brokers, 0))

	r.db = database{ctx: r.ctx, primary: newNode(r.servers.mysqlOf(p.setup["flavor"], 0))}
	if p.needs(replica) {
		r.db.replica = newNode(r.servers.mysqlOf(p.setup["flavor"], 1))
		must(r.db.replica.Promote(r.ctx))
	}
	restore(r.ctx, r.db.primary.MySQL, backup{})
	r.db.exec("CREATE DATABASE app")
	for _, table := range tables {
		r.db.exec(createTable(table, p.setup["shape"]))
	}
	r.load.unfinished = "status IN ('PENDING', 'PROCESSING')"
	if p.hasBadRows() {
		r.setUpBadRows()
	}
	if p.is("history", "yes") {
		r.db.rotate(5)
	} else {
		resetBinlog(r.ctx, r.db.primary.MySQL)
	}
	if r.db.replica != nil {
		r.db.rebuildReplica()
	}
	r.watched = tables[:1]
	r.load.ctx = r.ctx //nolint:fatcontext // it is shared, not wrapped
	r.load.shape, r.load.tables = p.setup["shape"], r.watched
	r.load.connect(r.db.primary.MySQL)

	r.audited = p.is("audit", "on") && !(p.is("mode", "poll") && p.is("after", "delete"))
	r.exactlyOnce, r.interrupted = p.is("delivery", "exactly-once"), p.is("standby", "yes")
	r.config = r.baseConfig()
	r.writeConfig()
	r.instances = []*instance{{dir: r.dir, name: "a"}}
	if p.is("standby", "yes") {
		r.instances = append(r.instances, &instance{dir: r.dir, name: "b"})
	}
	r.await("the first start", func(_ *instance, st status) (bool, string) {
		return st.CaughtUp && (!r.audited || !st.Audit.Since.IsZero()), ""
	})
	if p.is("history", "no") {
		time.Sleep(time.Second) // a binlog has only whole seconds to tell it from the one that a reset begins
	}
}

// useCluster creates the run's topics in k, and leads kafka.brokers there.
func (r *run) useCluster(k *sandbox.Kafka) {
	r.kafka.Kafka = k
	r.kafka.setReachable(true)
	for _, table := range tables {
		r.kafka.createTopic(table)
	}
	target := k.ListenerAddrs(relayListener)[0]
	if r.kafka.bootstrap == nil {
		r.kafka.bootstrap = get(sandbox.NewProxy(target))
	}
	r.kafka.bootstrap.Retarget(target)
	r.kafka.bootstrap.Cut()
}

// finish collects what the oracle needs, once the relay has dealt with all that happened.
func (r *run) finish() {
	r.action = "the end"
	r.settle()
	r.awaitAudit()
	r.checkMarks()
	r.readRecords()
	r.end = r.settled

	searched := slices.ContainsFunc(r.harms, func(h *harm) bool { return h.searched })
	polls := 0
	r.await("the last status", func(_ *instance, st status) (bool, string) {
		r.remaining = st.Losses
		if slices.Contains(st.Checking, "possible_loss") { // the relay is examining a start or a change of rules
			return false, "checking"
		}
		polls++
		return !searched || polls > searchPolls || len(r.lostRows()) == 0, ""
	})
}

func (r *run) readRecords() {
	retry(r.ctx, func() (err error) {
		r.records, err = r.kafka.read(true)
		return err
	})
	r.rows = r.load.rows
}

// tearDown leaves the servers fit for the next run.
func (r *run) tearDown() {
	for _, in := range r.instances {
		if in.Daemon != nil {
			in.Kill()
		}
	}
	r.findCrashes()
	for _, h := range r.harms {
		r.note("harm: %s, to rows from %s to %s; recovered %s; unaudited after %s; witnessed %t",
			h.action, clock(h.since), clock(h.until), clock(h.recovered), clock(h.unaudited), h.witnessed)
	}
	r.load.close()
	r.journal.Close()
	if r.kafka.bootstrap != nil {
		defer r.kafka.bootstrap.Close()
	}
	if r.db.primary == nil {
		return
	}
	for _, n := range r.db.nodes() {
		n.proxy.Close()
	}
	for key, m := range r.servers.mysql {
		if strings.HasPrefix(key, r.plan.setup["flavor"]+"/") {
			must(m.Promote(r.ctx))
			must(m.Exec(r.ctx, "SET GLOBAL binlog_format = ROW, GLOBAL binlog_checksum = CRC32",
				"/*!80020 SET GLOBAL binlog_row_metadata = DEFAULT, GLOBAL binlog_transaction_compression = OFF */",
				"/*M! SET GLOBAL binlog_row_metadata = DEFAULT, GLOBAL log_bin_compress = OFF */"))
		}
	}
	r.kafka.deleteTopics("")
}

var haltLine = regexp.MustCompile(`^time=(\S+) .* msg=halted `)

func (r *run) findCrashes() {
	logs, _ := filepath.Glob(filepath.Join(r.dir, "*.log")) // the pattern is valid
	for _, log := range logs {
		for line := range strings.Lines(string(get(os.ReadFile(log)))) {
			if strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") {
				r.report(fault{"the relay crashes", strings.TrimSpace(line)})
			}
			// A halt may have ended by itself.
			m := haltLine.FindStringSubmatch(line)
			if m != nil && !r.haltsAtBadRow(line) && !r.harmed(get(time.Parse(time.RFC3339, m[1]))) {
				r.report(fault{"harmless actions lead to a halt", strings.TrimSpace(line)})
			}
		}
	}
}

// note adds a line to the run's journal.
func (r *run) note(format string, args ...any) {
	fmt.Fprintf(r.journal, "%s %s\n", clock(time.Now()), fmt.Sprintf(format, args...))
}

// report records a fault, and lets the run go on.
func (r *run) report(f fault) {
	if !slices.ContainsFunc(r.faults, func(g fault) bool { return g.kind == f.kind }) {
		r.faults = append(r.faults, f)
	}
}

// underLoad runs work while the application writes. At all other times it waits.
func (r *run) underLoad(work func()) {
	r.load.Unlock()
	func() {
		defer r.load.Lock()
		work()
	}()
	must(r.load.err)
}

func (r *run) sleep(d time.Duration) { r.underLoad(func() { time.Sleep(d) }) }

// write commits one transaction of the application, with these session settings.
func (r *run) write(settings ...string) { r.load.write(r.db.primary.MySQL, settings...) }

// letRelayRead writes, and gives a relay that is not held back a moment to publish that and save its checkpoint.
func (r *run) letRelayRead() {
	written := time.Now()
	r.write()
	for range 30 {
		if in := r.active(); in == nil || in.status(r.ctx).LastAckedAt.After(written) {
			break
		}
		time.Sleep(pollPause)
	}
	r.sleep(3 * loadPause)
}

// storedNumber returns the number of the checkpoint's last transaction, or 0.
func (r *run) storedNumber() (n int) {
	out, _ := r.instances[0].command(r.ctx, "outbox-relay checkpoint show --json").Output() // there may be none
	if match := lastNumber.FindSubmatch(out); match != nil {
		get(fmt.Sscan(string(match[1]), &n))
	}
	return n
}

var lastNumber = regexp.MustCompile(`"gtid_set": ?"[^"]*[-:](\d+)"`)

// active returns the active instance, or nil.
func (r *run) active() *instance {
	for _, in := range r.instances {
		if in.status(r.ctx).Role == "active" {
			return in
		}
	}
	return nil
}

// stop ends instances with SIGTERM. The next settle starts them again.
func (r *run) stop(instances ...*instance) {
	for _, in := range instances {
		if in != nil && in.Daemon != nil {
			must(in.Stop(r.ctx))
			in.Daemon, r.interrupted, r.stopped = nil, true, time.Now()
		}
	}
}

// harm notes that the current action may cost the rows since the last settle. The action may then adjust the result.
func (r *run) harm() *harm {
	h := &harm{action: r.action, round: r.rounds, began: r.began, since: r.settled, until: time.Now()}
	if h.earliest = r.settled; r.audited && r.verified.Before(r.settled) {
		h.earliest = r.verified
	}
	r.harms = append(r.harms, h)
	return h
}

// harmBinlog is harm for an action that does not matter to polling.
func (r *run) harmBinlog() *harm {
	if r.plan.is("mode", "poll") {
		return new(harm)
	}
	return r.harm()
}

// harmKafka notes that Kafka has lost records of the rows that were committed since that time.
func (r *run) harmKafka(since time.Time, tables ...string) *harm {
	h := r.harm()
	h.since, h.topicsOf, h.earliest = since, tables, time.Time{}
	if h.unaudited = h.until.Add(-auditDelay); !slices.ContainsFunc(r.instances, (*instance).running) {
		// Kafka cannot have lost the rows that were committed after the stop.
		h.until, h.unaudited = r.stopped, r.stopped.Add(-auditDelay)
	}
	return h
}

// harmCheckpoint notes that the checkpoint is gone or has gone back. If the relay takes that for a first start, then
// start: latest leaves out the rows that are in no table, and start: snapshot must find them in the binlog.
func (r *run) harmCheckpoint() {
	h := r.harmBinlog()
	h.earliest, h.lasting, r.forgetful = time.Time{}, true, true
	if r.plan.is("shape", "transient") {
		h.excused, h.searched = r.plan.is("start", "latest"), true
	}
}

// checkMarks looks for rows that are marked or deleted although Kafka has never had them, or are deleted too soon.
func (r *run) checkMarks() {
	finished := r.load.finished()
	if len(finished) == 0 {
		return
	}
	if r.plan.delays() {
		for _, f := range deletedEarly(r.load.rows, finished, time.Now()) {
			r.report(f)
		}
	}

	retry(r.ctx, func() error {
		records, err := r.kafka.read(false)
		r.see(records)
		return err
	})
	for _, f := range r.finishedUnpublished(r.load.rows, finished) {
		r.report(f)
	}
}
