package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/internal/support/async"
	"outbox-relay/internal/support/backoff"
)

// Targets of the production relay, against a plain relay with a DELETE job.
const wantCleanupCPU, wantCleanupBinlog = 1.2, 1.05

// wantBusyRate is its rate on a server that always runs busyThreads, against that on a calm one.
const wantBusyRate, busyThreads = 0.8, 40

// Figures of a cleanup. The first two count from the start of the program until the table is empty and purged.
const (
	figureMySQL    = "µs CPU per row, MySQL"
	figureBinlog   = "bytes of binlog per row"
	figureDeleting = "µs CPU per row while deleting, with MySQL and Kafka"
	figureOwn      = "µs CPU per row while deleting, the program alone"
	figureCommit   = "ms per commit while deleting, p99"
	figureDeleted  = "rows deleted per second"
)

const (
	commitSpacing = 5 * time.Millisecond // of the application
	emptyPoll     = 250 * time.Millisecond
	outboxOfBench = database + ".outbox_events"
)

// cleaner is a program that publishes a backlog, with a way of deleting it.
type cleaner struct {
	contestant

	job     bool // a job deletes the rows once they are published; otherwise the program does
	minimal bool // the job logs only keys
	text    bool // the payload is a LONGTEXT
	threads int  // of the server that count as running throughout
	// audited, if not nil, returns once the program may delete that many rows.
	audited func(ctx context.Context, c *child, rows int64) error
}

// cleanupRun is one run of one cleaner. A figure that it has not measured is NaN.
type cleanupRun struct{ mysql, binlog, deleting, own, commit, rate float64 }

type cleanupFlags struct {
	drainFlags

	contestants string
	commits     bool
}

func cleanupCommand(ctx context.Context, g global, args []string) ([]*table, error) {
	var f cleanupFlags
	flags := flag.NewFlagSet("cleanup", flag.ContinueOnError)
	flags.StringVar(&f.workload, "workload", "mixed", "mixed or 4kb")
	flags.BoolVar(&f.commits, "commits", true, "also time the application's commits, in further runs")
	flags.IntVar(&f.rows, "rows", 100_000/g.parts(), "outbox rows of each run")
	flags.IntVar(&f.rounds, "rounds", g.rounds(3), "measured runs of each contestant")
	flags.StringVar(&f.contestants, "only", "", "contestants, with commas between them (default: all)")
	flags.StringVar(&f.program, "relay", "", "the relay's program (default: built from the working tree)")
	defineDistance(flags, &f.distance)
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if f.distance > 0 && f.contestants == "" { // the job would not pass the proxy
		f.contestants, f.commits = onBothSides("production"), false
	}
	s, err := startServers(ctx, g.broker)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := s.moveAway(g.broker, f.distance); err != nil {
		return nil, err
	}
	t, err := f.measure(ctx, s)
	if err != nil {
		return nil, err
	}
	s.link.describe(t)
	return []*table{t}, nil
}

func (f *cleanupFlags) cleaners() ([]cleaner, error) {
	production := func(name string, sets ...string) cleaner {
		sets = append(sets, "audit.delay="+shortDelay.String())
		a := &auditedRelay{program: f.program, production: true, retention: shortDelay, sets: sets}
		return cleaner{contestant: a.contestant(name), audited: a.awaitVerified}
	}
	busy := production("production-busy")
	busy.threads = busyThreads
	text := production("production-text")
	text.text = true
	all := []cleaner{
		production("production"),
		busy,
		text,
		{contestant: theFollowingRelay(f.program).named("job"), job: true},
		production("production-minimal", minimalImages),
		{contestant: theFollowingRelay(f.program).named("job-minimal"), job: true, minimal: true},
	}
	if f.contestants == "" {
		return all, nil
	}
	if f.distance > 0 {
		all = append(all, production("production"+besideKafka))
	}
	wanted := strings.Split(f.contestants, ",")
	all = slices.DeleteFunc(all, func(c cleaner) bool { return !slices.Contains(wanted, c.name) })
	if len(all) != len(wanted) {
		return nil, errors.New("-only: want some of production[-busy|-text|-minimal] and job[-minimal]")
	}
	return all, nil
}

func (f *cleanupFlags) measure(ctx context.Context, s *servers) (*table, error) {
	if err := f.prepareRelay(ctx, s); err != nil {
		return nil, err
	}
	cleaners, err := f.cleaners()
	if err != nil {
		return nil, err
	}
	w, err := workloadNamed(f.workload)
	if err != nil {
		return nil, err
	}
	w.Rows = f.rows
	results := map[string][]cleanupRun{}
	for range f.rounds {
		for _, c := range cleaners {
			// The application's commits would count as the cleaner's cost, so they have runs of their own.
			for _, writes := range []bool{false, true} {
				timed := f.commits && (c.name == "production" || c.name == "job")
				if writes && !timed {
					continue
				}
				r, err := c.run(ctx, s, w, f.prefix(c.contestant, len(results[c.name])+1), writes)
				if err != nil {
					return nil, fmt.Errorf("%s: %w", c.name, err)
				}
				say(fmt.Sprintf("%s: %+.1f", c.name, r))
				results[c.name] = append(results[c.name], r)
			}
		}
	}
	var names []string
	for _, c := range cleaners {
		names = append(names, c.name)
	}
	return cleanupTable(w, names, results), nil
}

func cleanupTable(w workload, contestants []string, results map[string][]cleanupRun) *table {
	t := &table{Name: "cleanup", Contestants: contestants}
	t.About = "publishing and deleting " + strings.TrimPrefix(w.String(), w.Name+": ")
	add := func(name string, digits int, figure func(cleanupRun) float64) {
		t.add(name, digits, func(c string) []float64 { return figures(results[c], figure) })
	}
	add(figureMySQL, 1, func(r cleanupRun) float64 { return r.mysql })
	add(figureBinlog, 0, func(r cleanupRun) float64 { return r.binlog })
	add(figureDeleting, 1, func(r cleanupRun) float64 { return r.deleting })
	add(figureOwn, 1, func(r cleanupRun) float64 { return r.own })
	add(figureCommit, 1, func(r cleanupRun) float64 { return r.commit })
	add(figureDeleted, 0, func(r cleanupRun) float64 { return r.rate })
	t.judge(figureDeleted, t.ratioOf("production-busy", figureDeleted, "production", wantBusyRate, false))
	t.judge(figureMySQL, t.ratioOf("production", figureMySQL, "job", wantCleanupCPU, true))
	t.judge(figureBinlog, t.ratioOf("production", figureBinlog, "job", wantCleanupBinlog, true))
	return t
}

// spent is what has been used so far.
type spent struct {
	mysql, servers, program time.Duration
	binlog                  int64
}

// spent reads the counters. c may be nil.
func (s *servers) spent(ctx context.Context, db *sql.DB, c *child) (now spent, err error) {
	if c != nil {
		now.program = c.used()
	}
	host, err := readHostCPU(s.Pids)
	if err != nil {
		return now, err
	}
	now.servers = host.servers
	if now.mysql, err = processCPU(s.mysql.Pid()); err != nil {
		return now, err
	}
	files, err := db.QueryContext(ctx, "SHOW BINARY LOGS")
	if err != nil {
		return now, err
	}
	defer files.Close()
	for files.Next() {
		var name, encrypted string
		var size int64
		if err := files.Scan(&name, &size, &encrypted); err != nil {
			return now, err
		}
		now.binlog += size
	}
	return now, files.Err()
}

// run writes a backlog into new tables, and lets c publish and delete it. With writes, others commit meanwhile.
func (c cleaner) run(
	ctx context.Context, s *servers, w workload, prefix string, writes bool,
) (r cleanupRun, err error) {
	s.link.place(c.name)
	err = s.backlog(ctx, w, func(ctx context.Context, s *servers) error {
		if c.text {
			if err := s.mysql.Exec(ctx, "ALTER TABLE "+outboxOfBench+" MODIFY payload LONGTEXT NOT NULL"); err != nil {
				return err
			}
		}
		if c.prepare == nil {
			return nil
		}
		return c.prepare(ctx, s, prefix)
	})
	if err != nil {
		return r, err
	}
	db, err := s.open()
	if err != nil {
		return r, err
	}
	defer db.Close()
	topic := prefix + aggregateType
	if err := errors.Join(s.createTopic(topic, w.Partitions), s.rest(ctx)); err != nil {
		return r, err
	}
	defer occupy(ctx, db, c.threads)()
	before, err := s.spent(ctx, db, nil)
	if err != nil {
		return r, err
	}
	p, err := c.start(ctx, s, prefix)
	if err != nil {
		return r, err
	}
	defer func() {
		p.kill()
		_, _ = p.wait() // it was killed
		err = errors.Join(err, s.deleteTopic(topic))
	}()
	if err := c.awaitPublished(ctx, s, p, topic); err != nil {
		return r, err
	}
	published, err := s.spent(ctx, db, p)
	if err != nil {
		return r, err
	}
	commits, rate, err := c.awaitDeleted(ctx, s, db, w, p, writes)
	if err != nil {
		return r, err
	}
	if nan := math.NaN(); writes {
		return cleanupRun{nan, nan, nan, nan, quantile(commits, 0.99), nan}, nil
	}
	if err := s.rest(ctx); err != nil { // InnoDB purges the rows later
		return r, err
	}
	after, err := s.spent(ctx, db, p)
	perRow := func(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 / float64(w.Rows) }
	own := after.program - published.program
	return cleanupRun{
		mysql: perRow(after.mysql - before.mysql), binlog: float64(after.binlog-before.binlog) / float64(w.Rows),
		deleting: perRow(own + after.servers - published.servers), own: perRow(own), commit: math.NaN(),
		rate: rate,
	}, err
}

// occupy keeps threads of the server running until stop. Like idle dumps, they use no processor.
func occupy(ctx context.Context, db *sql.DB, threads int) (stop func()) {
	return async.Start(ctx, func(ctx context.Context) {
		var sleepers sync.WaitGroup
		for range threads {
			sleepers.Go(func() { _, _ = db.ExecContext(ctx, "DO SLEEP(3600)") }) // it ends with an error
		}
		sleepers.Wait()
	})
}

func (c cleaner) awaitPublished(ctx context.Context, s *servers, p *child, topic string) error {
	records, err := newWatcher(ctx, s, topic, s.Workload.Partitions)
	if err != nil {
		return err
	}
	defer records.close()
	rows := int64(s.Workload.Rows)
	if _, err := records.watch(p, rows); err != nil || c.audited == nil {
		return err
	}
	return c.audited(ctx, p, rows)
}

// awaitDeleted returns once the backlog has left its table, with the application's commit times in ascending order and
// the rows that were deleted per second.
func (c cleaner) awaitDeleted(
	ctx context.Context, s *servers, db *sql.DB, w workload, p *child, writes bool,
) (commits []float64, rate float64, _ error) {
	var first, last int
	if err := db.QueryRowContext(ctx, "SELECT MIN(id), MAX(id) FROM "+outboxOfBench).Scan(&first, &last); err != nil {
		return nil, 0, err
	}

	started := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	empty := make(chan struct{})
	if c.job {
		j, err := s.openJob(ctx, c.minimal)
		if err != nil {
			return nil, 0, err
		}
		defer j.db.Close()
		group.Go(func() error { return j.delete(ctx, first, last) })
	}
	group.Go(func() error {
		w.PerTx, w.Foreign = 1, 1
		for n := w.Rows; writes && !isClosed(empty) && backoff.Sleep(ctx, commitSpacing) == nil; n++ {
			w.Rows = n + 1
			began := time.Now()
			if _, err := db.ExecContext(ctx, w.transaction(n)); err != nil {
				return err
			}
			commits = append(commits, time.Since(began).Seconds()*1000)
		}
		return nil
	})
	group.Go(func() error {
		defer close(empty)
		// Backwards, because a search from the first id would pass all rows that wait to be purged.
		query := fmt.Sprintf("SELECT id FROM %s WHERE id <= %d ORDER BY id DESC LIMIT 1", outboxOfBench, last)
		for backoff.Sleep(ctx, emptyPoll) == nil && !isClosed(p.done) {
			if err := db.QueryRowContext(ctx, query).Scan(new(int)); errors.Is(err, sql.ErrNoRows) {
				return nil
			} else if err != nil {
				return err
			}
		}
		return fmt.Errorf("rows are left in the table; the end of the program's output:\n%s", p.output)
	})
	err := group.Wait()
	slices.Sort(commits)
	return commits, float64(last-first+1) / time.Since(started).Seconds(), err
}
