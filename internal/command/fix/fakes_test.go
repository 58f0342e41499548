package fix

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/command/verify"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/relay"
)

// world is a relay, its source and an operator who agrees to every plan.
type world struct {
	Source // nil; for the methods that a test does not need

	stored checkpoint.Checkpoint
	// rows are what every comparison finds. A repair delivers the missing and different ones.
	rows       []verify.Finding
	incomplete bool

	did  []string // the changes, in order
	said strings.Builder
}

func (w *world) note(format string, args ...any) { w.did = append(w.did, fmt.Sprintf(format, args...)) }

// run returns the changes, and whether all selected problems are closed.
func (w *world) run(t *testing.T, q Request) (did string, closed bool) {
	t.Helper()
	w.did = nil
	synctest.Test(t, func(t *testing.T) {
		job := Job{Request: q, Config: new(config.Config), Relay: w, Source: w, Operator: w, Complete: strings.Clone}
		outcome, err := job.Run(t.Context())
		if err != nil {
			t.Fatalf("%v, after %q", err, w.did)
		}
		closed = outcome.Found && !outcome.Remains
	})
	return strings.Join(w.did, ", "), closed
}

func (w *world) Status() (*relay.Status, error) {
	return &relay.Status{Role: relay.RoleActive, Ready: true, Problems: problem.List("", stored.Problems(&w.stored))}, nil
}

func (w *world) Skip(position string) error {
	w.note("skip %s", position)
	return nil
}

func (w *world) Retry(position string) error {
	w.note("retry %s", position)
	return nil
}

func (w *world) Dismiss(_ context.Context, id string) error {
	if !stored.Dismiss(&w.stored, id) {
		return fmt.Errorf("no problem has the id %q", id)
	}
	w.note("dismiss")
	return nil
}

func (w *world) WithLock(_ context.Context, work func() error) error { return work() }

func (w *world) Checkpoint(context.Context) (*checkpoint.Checkpoint, error) {
	return new(w.stored), nil
}

func (w *world) Compare(_ context.Context, q verify.Request) (Comparison, error) {
	c := &comparison{w: w, request: q, totals: verify.Report{Counts: map[verify.Status]int64{}, Incomplete: w.incomplete}}
	for _, f := range w.rows {
		c.totals.Rows++
		c.totals.Counts[f.Status]++
	}
	c.totals.Repairable = c.totals.Counts[verify.Missing] + c.totals.Counts[verify.Different]
	return c, nil
}

func (w *world) Say(text string)                      { fmt.Fprintln(&w.said, text) }
func (w *world) ShowSteps(steps problem.Steps)        { fmt.Fprintln(&w.said, steps.Line()) }
func (w *world) Agrees(context.Context) (bool, error) { return true, nil }
func (w *world) ShowProgress(string) func()           { return func() {} }

func (w *world) Report(r Result, _ error) error {
	if r.GaveUp {
		w.note("gave up")
	}
	return nil
}

type comparison struct {
	Comparison // nil

	w       *world
	request verify.Request
	totals  verify.Report
}

func (c *comparison) Totals() *verify.Report                   { return &c.totals }
func (c *comparison) SawAllRows(context.Context) (bool, error) { return false, nil }
func (c *comparison) CheckRepair() error                       { return nil }
func (c *comparison) RepairKeys(context.Context) (int, error)  { return 1, nil }
func (c *comparison) Markable() int64                          { return 0 }
func (c *comparison) Close()                                   {}

func (c *comparison) Each(_ context.Context, visit func(verify.Finding) error) error {
	for _, f := range c.w.rows {
		if !slices.Contains(c.request.List, f.Status) {
			continue
		}
		if err := visit(f); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison) Repair(context.Context) (repaired int64, _ error) {
	for i, f := range c.w.rows {
		if f.Status == verify.Missing || f.Status == verify.Different {
			c.w.rows[i].Status = verify.Delivered
			c.w.note("publish %s", f.ID)
			repaired++
		}
	}
	return repaired, nil
}
