package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// campaign makes runs until its time is up, and then shortens one plan for each kind of fault.
type campaign struct {
	out                   io.Writer
	execute               func(*servers, plan) result
	seed                  uint64
	runs, workers         int
	draw                  func(seed uint64) plan
	plans                 []plan // if there are any, nothing is drawn
	searching, shortening time.Duration

	mu       sync.Mutex
	started  int
	actions  map[string]int
	findings map[string]*finding // by kind
	faulty   int                 // runs
	broken   int                 // runs that ended in a harness failure
	halts    int
	losses   int
	fixes    []string
	rows     int
}

// finding is one kind of fault.
type finding struct {
	fault

	runs    []string
	plan    plan // the shortest that showed it
	replays int  // shorter plans that showed it too
}

// run returns the exit code.
func (c *campaign) run() int {
	c.actions, c.findings = map[string]int{}, map[string]*finding{}
	pools := make([]servers, max(c.workers, 1))
	each := func(work func(worker int)) {
		var wg sync.WaitGroup
		for i := range pools {
			wg.Go(func() { work(i) })
		}
		wg.Wait()
	}
	defer each(func(i int) { pools[i].close() })

	end := time.Now().Add(c.searching)
	each(func(i int) {
		for name, p, ok := c.next(end); ok; name, p, ok = c.next(end) {
			began := time.Now()
			r := c.execute(&pools[i], p)
			c.record(name, p, r, time.Since(began))
		}
	})
	kinds := slices.Sorted(maps.Keys(c.findings))
	end = time.Now().Add(c.shortening)
	each(func(i int) {
		for n := i; n < len(kinds); n += len(pools) {
			left := (len(kinds) - n + len(pools) - 1) / len(pools)
			c.shorten(&pools[i], c.findings[kinds[n]], time.Now().Add(time.Until(end)/time.Duration(left)))
		}
	})
	return c.report(kinds)
}

func (c *campaign) next(end time.Time) (name string, p plan, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.started
	switch {
	case n < len(c.plans):
		name, p = fmt.Sprint("plan ", n+1), c.plans[n]
	case len(c.plans) > 0, c.runs > 0 && n == c.runs, time.Now().After(end):
		return "", p, false
	default:
		name, p = fmt.Sprint("seed ", c.seed+uint64(n)), c.draw(c.seed+uint64(n))
	}
	c.started++
	return name, p, true
}

func (c *campaign) record(name string, p plan, r result, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range r.steps {
		step := p.steps[i%len(p.steps)] // a soak repeats its plan
		if step != "settle" {
			c.actions[step]++
		}
	}
	c.fixes = append(c.fixes, r.fixes...)
	c.halts, c.losses, c.rows = c.halts+r.halts, c.losses+r.losses, c.rows+r.rows
	fmt.Fprintf(c.out, "%s (%.0f s): %s\n", name, took.Seconds(), p)
	if r.broken != nil {
		c.broken++
		fmt.Fprintf(c.out, "  HARNESS FAILURE: %v\n", r.broken)
	}
	if len(r.faults) > 0 {
		c.faulty++
	}
	p = p.prefix(r.steps)
	for _, f := range r.faults {
		fmt.Fprintf(c.out, "  FAULT: %s: %s\n", f.kind, f.detail)
		known := cmp.Or(c.findings[f.kind], &finding{fault: f, plan: p})
		if len(p.steps) < len(known.plan.steps) {
			known.fault, known.plan = f, p
		}
		known.runs = append(known.runs, name)
		c.findings[f.kind] = known
	}
	if r.dir != "" {
		fmt.Fprintf(c.out, "  logs: %s\n", r.dir)
	}
}

// shorten replaces the finding's plan with simpler ones that show the same kind of fault. It starts no run after end.
func (c *campaign) shorten(s *servers, f *finding, end time.Time) {
	tried := map[string]bool{}
	for queue := f.plan.simpler(); len(queue) > 0 && time.Now().Before(end); {
		p := queue[0]
		if queue = queue[1:]; tried[p.String()] || !f.possibleIn(p) {
			continue
		}
		tried[p.String()] = true
		r := c.execute(s, p)
		os.RemoveAll(r.dir)
		if i := slices.IndexFunc(r.faults, func(g fault) bool { return g.kind == f.kind }); i >= 0 {
			p = p.prefix(r.steps)
			f.fault, f.plan, queue = r.faults[i], p, p.simpler()
			f.replays++
		}
	}
}

// possibleIn reports whether the plan still has the action that the fault is blamed on.
func (f *finding) possibleIn(p plan) bool {
	_, cause, blamed := strings.Cut(f.kind, afterAction)
	return !blamed || slices.Contains(p.steps, cause)
}

func (c *campaign) report(kinds []string) (exitCode int) {
	for _, kind := range kinds {
		f := c.findings[kind]
		fmt.Fprintf(c.out, "\n%s (%s)\n  %s\n  shortened %d times; replay: make swarm PLAN='%s'\n",
			kind, strings.Join(f.runs, ", "), f.detail, f.replays, cmp.Or(f.plan.String(), "settle"))
	}
	var total int
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(c.actions)) {
		total += c.actions[name]
		counts = append(counts, fmt.Sprint(name, " ", c.actions[name]))
	}
	fmt.Fprintf(c.out, "\nactions: %s\n%d rows, %d halts followed, %d possible losses\n",
		strings.Join(counts, ", "), c.rows, c.halts, c.losses)
	fixes := map[string]int{}
	for _, outcome := range c.fixes {
		fixes[outcome]++
	}
	for _, outcome := range slices.Sorted(maps.Keys(fixes)) {
		fmt.Fprintf(c.out, "fix for %s (%d)\n", outcome, fixes[outcome])
	}
	fmt.Fprintf(c.out, "%d runs, %d actions, %d kinds of fault in %d runs, %d harness failures\n",
		c.started, total, len(kinds), c.faulty, c.broken)
	switch {
	case c.faulty > 0:
		return exitFaults
	case c.broken > 0:
		return exitHarness
	}
	return 0
}
