package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// The seeds cover both values of each combined option.
//
//tier:slow
func TestRoutineWorkPagesNobody(t *testing.T) {
	current, err := sandbox.Relay(t.Context(), sandbox.Build{})
	sandbox.Require(t, err)
	release, err := releaseBinary(t.Context())
	sandbox.Require(t, err)
	sandbox.Program(t, "prometheus")
	for seed, after := range map[uint64]string{0: "delayed", 3: "mark", 14: "mark"} {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			p := drawRoutine(seed, false).with("after", after).prefix(9)
			r := executeRoutine(binaries{current, release}, p)
			if len(r.faults) > 0 || r.broken != nil {
				t.Logf("plan %q; logs: %s", p, r.dir)
			}
			if len(r.faults) > 0 {
				t.Errorf("faults: %q", r.faults)
			}
			sandbox.Require(t, r.broken)
		})
	}
}

func TestSixteenRoutineSeedsHaveEveryActionInEveryCombination(t *testing.T) {
	drawn := map[[5]string]bool{}
	for seed := uint64(7); seed < 7+16; seed++ {
		p := drawRoutine(seed, false)
		for i, step := range p.steps {
			drawn[[5]string{p.setup["mode"], p.setup["flavor"], p.setup["store"], p.setup["shape"], step}] = true
			text := p.prefix(i).String()
			again, err := parsePlan(text)
			if err != nil || again.String() != text {
				t.Fatalf("%q became %q, %v", text, again, err)
			}
		}
	}
	if want := 16 * len(routineActions); len(drawn) != want {
		t.Errorf("%d were drawn, want %d", len(drawn), want)
	}
	for _, text := range []string{"purge", "store=file", "rollback", "rollback idle upgrade", "install=release idle"} {
		if _, err := parsePlan("routine " + text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestAlertsAreScaled(t *testing.T) {
	for _, c := range []struct{ expr, delay, wantExpr, wantDelay string }{
		{"halted == 1", "", "halted == 1", ""},
		{"age > 3600", "1h", "(age > 180) unless on () swarm_outage == 1", "3m0s"},
		{"lag > 300", "5m", "(lag > 60) unless on () swarm_outage == 1", "1m0s"},
		{"increase(x[10m]) > 0 or x offset 10m", "1m", "increase(x[30s]) > 0 or x offset 30s", "3s"},
	} {
		got := alertRule{Expr: c.expr, For: c.delay}.scaled()
		if got.Expr != c.wantExpr || got.For != c.wantDelay {
			t.Errorf("%s for %q became %s for %q", c.expr, c.delay, got.Expr, got.For)
		}
	}
	shipped := shippedAlerts()
	scaled := scaleAlerts(shipped)
	for _, part := range []string{"- alert: ", "severity: page"} {
		if strings.Count(string(scaled), part) != strings.Count(string(shipped), part) {
			t.Errorf("scaling changes how often %q occurs", part)
		}
	}
}

func TestTheConsumerFindsMissingAndWrongRecords(t *testing.T) {
	rows := []fate{published, published, published, rolledBack, ignored}
	for _, c := range []struct {
		partitions [][]int
		want       string
	}{
		{[][]int{{0, 1, 2, 1, 2}}, ""},
		{[][]int{{0, 1}, {2, 1, 2}}, ""}, // a restart after the key has moved
		{[][]int{{0, 2}}, "1 rows are missing, from row 1 to row 1"},
		{[][]int{{0, 2, 1, 2}}, "row 1 of the key k is out of order in t"},
		{[][]int{{0, 1, 2, 3}}, "row 3 should not be in t"},
		{[][]int{{0, 1, 2, 4}}, "row 4 should not be in t"},
	} {
		var read consumer
		for id, numbers := range c.partitions {
			for _, number := range numbers {
				read.records = append(read.records, delivery{partition{"t", int32(id)}, "k", number})
			}
		}
		if got := read.missing(rows) + read.wrong(rows); got != c.want {
			t.Errorf("%v: got %q, want %q", c.partitions, got, c.want)
		}
	}
}

func TestASoakFailsAtGrowthAndWithoutSamples(t *testing.T) {
	used := peaks{ninths: map[resource][9]float64{}}
	for _, r := range resources {
		used.ninths[r] = [9]float64{10, 50, 100, 90, 100, 100, 100, 120, 100}
	}
	used.ninths[goroutines] = [9]float64{200, 50, 100, 90, 100, 100, 100, 100, 121}
	delete(used.ninths, connections)
	want := []string{"the goroutines do not level off", "the connections do not level off"}
	if got := kindsOf(used.judge(io.Discard)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
