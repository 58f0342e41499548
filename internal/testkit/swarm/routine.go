package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// episodeLimit ends an episode whose servers do not respond.
const episodeLimit = 45 * time.Minute

// episode is one execution of a routine plan, on servers of its own. As in a run, a harness failure and a fault are
// panics. The application writes throughout, unless an action holds it.
type episode struct {
	workspace

	ctx      context.Context
	plan     plan
	binaries binaries
	action   string
	steps    int // actions begun

	primary     *sandbox.MySQL
	replica     *sandbox.MySQL // nil unless the plan has a switchover
	kafka       *sandbox.Kafka
	prometheus  *prometheus
	application *application
	consumer    consumer

	config        section   // without the rules
	rules         []section // the first is that of mainTable
	ignoredEvents []string
	granted       []sandbox.ACL
	instances     []*instance // that should be running
	starts        int
	names         int // made by newName
}

// executeRoutine runs a routine plan on a pair.
func executeRoutine(b binaries, p plan) result {
	return runEpisode(b, p, episodeLimit, func(e *episode) {
		e.goLive(2)
		for _, step := range p.steps {
			e.perform(step)
		}
	})
}

// runEpisode prepares the servers and the configuration, calls work, and judges the end.
func runEpisode(b binaries, p plan, limit time.Duration, work func(*episode)) (res result) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	e := &episode{ctx: ctx, plan: p, binaries: b, action: "the first start"}
	res.catch(func() {
		e.open()
		e.Logf("plan: %s", p)
		e.startServers()
		e.configure()
		work(e)
		e.finish()
	})
	e.failed = e.failed || res.broken != nil || len(res.faults) > 0
	if e.failed {
		res.dir = e.dir
		res.catch(e.keepEvidence)
	}
	if res.broken != nil {
		res.broken = fmt.Errorf("step %d (%s): %w", e.steps, e.action, res.broken)
	}
	if e.application != nil {
		res.rows = len(e.application.ledger())
	}
	res.steps = e.steps
	res.catch(e.close)
	return res
}

// perform does one action, and waits until all is quiet again.
func (e *episode) perform(action string) {
	e.action = action
	e.steps++
	e.Logf("ACTION %s", action)
	routineActions[action](e)
	e.awaitQuiet()
}

// finish waits until every row is audited and deleted. It then shows that the silence meant something.
func (e *episode) finish() {
	e.Logf("the end")
	e.application.hold(func() {
		e.awaitDelivery()
		e.awaitAudit()
		e.awaitNoRows("retention", publishable)
		e.await("the cleanup", func() string { return e.takeCensus().left() })
	})
	e.awaitQuiet()
	e.plantLoss()
}

// keepEvidence saves what ends with the processes.
func (e *episode) keepEvidence() {
	for _, in := range e.instances {
		for _, route := range []string{"status", "metrics"} {
			_, body, _ := in.endpoint().Get(e.ctx, "/"+route) // it may have exited
			e.writeFile(in.name+"."+route, body)
		}
	}
	if len(e.instances) > 0 {
		stored, _ := e.command("checkpoint show --json").CombinedOutput() // an error is evidence too
		e.writeFile("checkpoint.json", stored)
		e.writeFile("records", fmt.Appendf(nil, "%+v\n", e.consumer.records))
		e.writeFile("dump", fmt.Appendln(nil, dump(e.ctx, e.primary).statements))
	}
}

// newName returns a name that the episode has not used.
func (e *episode) newName(prefix string) string {
	e.names++
	return fmt.Sprint(prefix, e.names)
}

// workspace is an episode's folder and journal. It is a sandbox.TB, so what the sandbox starts for it ends with it.
type workspace struct {
	dir      string
	journal  *os.File
	cleanups []func()
	failed   bool
}

func (w *workspace) open() {
	w.dir = get(os.MkdirTemp("", "outbox-relay-routine-"))
	w.journal = get(os.Create(w.path("journal")))
}

// close keeps the folder only after a failure.
func (w *workspace) close() {
	for _, cleanup := range slices.Backward(w.cleanups) {
		cleanup()
	}
	w.journal.Close()
	if !w.failed {
		os.RemoveAll(w.dir)
	}
}

func (w *workspace) path(name string) string { return filepath.Join(w.dir, name) }

// writeFile replaces a file in one step.
func (w *workspace) writeFile(name string, content []byte) {
	must(os.WriteFile(w.path(name+".new"), content, 0o600))
	must(os.Rename(w.path(name+".new"), w.path(name)))
}

func (w *workspace) Helper()          {}
func (w *workspace) Name() string     { return routineWord }
func (w *workspace) Failed() bool     { return w.failed }
func (w *workspace) Cleanup(f func()) { w.cleanups = append(w.cleanups, f) }
func (w *workspace) TempDir() string  { return get(os.MkdirTemp(w.dir, "files-")) }

func (w *workspace) Logf(format string, args ...any) {
	fmt.Fprintf(w.journal, "%s %s\n", clock(time.Now()), fmt.Sprintf(format, args...))
}

func (w *workspace) Fatalf(format string, args ...any) { must(fmt.Errorf(format, args...)) }
