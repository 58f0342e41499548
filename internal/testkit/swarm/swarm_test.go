package main

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// quick reports whether a plan needs only the default MySQL and one broker, and restarts neither.
func quick(p plan) bool {
	slow := []string{"restart-mysql", "replace-cluster", "empty-disk", "elect-unclean"}
	return p.is("flavor", "mysql") && len(p.steps) <= 7 &&
		!slices.ContainsFunc(p.steps, func(step string) bool { return slices.Contains(slow, step) })
}

//tier:long
func TestOnRealServers(t *testing.T) {
	binary, err := sandbox.Relay(t.Context(), sandbox.Build{})
	sandbox.Require(t, err)
	var s servers
	defer s.close()
	expect := func(t *testing.T, p plan, kinds ...string) {
		r := execute(binary, &s, p)
		if r.broken != nil || !slices.Equal(kindsOf(r.faults), kinds) {
			t.Fatalf("plan %q: faults %q, want %q; harness failure: %v; logs: %s", p, r.faults, kinds, r.broken, r.dir)
		}
		os.RemoveAll(r.dir)
	}
	t.Run("the first quick seeds", func(t *testing.T) {
		for seed, runs := uint64(1), 0; runs < 3; seed++ {
			if p := draw(seed, false, runs == 0); quick(p) {
				runs++
				expect(t, p)
			}
		}
	})
	t.Run("a row that is hidden from the relay is a fault", func(t *testing.T) {
		p := get(parsePlan("settle"))
		p.steps = append(p.steps, "write-unlogged") // it is never drawn without the audit
		expect(t, p, "rows are lost silently, after write-unlogged")
	})
}

func kindsOf(faults []fault) (kinds []string) {
	for _, f := range faults {
		kinds = append(kinds, f.kind)
	}
	return kinds
}

func TestEveryActionIsDrawnAndEveryPlanCanBeReplayed(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(2000) {
		draw := draw
		if seed%5 == 0 {
			draw = drawBadRows
		}
		p := draw(seed, seed%2 == 0, false)
		again, err := parsePlan(p.String())
		if err != nil || again.String() != draw(seed, seed%2 == 0, false).String() {
			t.Fatalf("seed %d: %q became %q, %v", seed, p, again, err)
		}
		for _, step := range p.steps {
			drawn[step] = true
		}
	}
	if len(drawn) != len(catalog) {
		t.Errorf("only %v were drawn", drawn)
	}
	for _, text := range []string{
		"prge", "flavor=oracle", "mode=poll", "mode=poll after=delayed", "takeover",
		"key-corrected", "columns=minimal", "poison=halt purge", "poison=halt shape=transient",
	} {
		if _, err := parsePlans("settle; " + text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestACampaignGoesOnAfterAFaultAndShortensIt(t *testing.T) {
	var out strings.Builder
	c := campaign{out: &out, shortening: time.Hour, execute: func(_ *servers, p plan) result {
		r := result{steps: len(p.steps)}
		if slices.Contains(p.steps, "move") {
			r.broken = errors.New("no server")
		} else if slices.Contains(p.steps, "kill") && slices.Contains(p.steps, "purge") && p.is("store", "kafka") {
			r.faults = []fault{{"lost" + afterAction + "purge", "a row"}}
		}
		return r
	}}
	c.plans = get(parsePlans("flavor=5.7 store=kafka settle kill rotate purge settle reset; move; stop; " +
		"store=kafka after=mark kill backup purge add-column"))
	code := c.run()
	for _, want := range []string{
		"lost, after purge (plan 1, plan 4)", "PLAN='store=kafka kill purge'",
		"4 runs, 10 actions, 1 kinds of fault in 2 runs, 1 harness failures",
	} {
		if code != exitFaults || !strings.Contains(out.String(), want) {
			t.Errorf("exit code %d; want %q in:\n%s", code, want, &out)
		}
	}
}
