package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/examples/orders/internal/lab"
	"outbox-relay/internal/testkit/sandbox"
)

func steps(t *testing.T, name string) []lab.Step {
	scenario, ok := lab.Find(name)
	if !ok {
		t.Fatalf("no scenario is named %s", name)
	}
	return scenario.Steps
}

func TestScenarios(t *testing.T) {
	for _, scenario := range lab.Scenarios() {
		t.Run(scenario.Name, func(t *testing.T) { perform(t, newRun(t), scenario.Steps) })
	}
}

func perform(t *testing.T, run *lab.Run, steps []lab.Step) {
	t.Helper()
	must(t, run.Do(t.Context(), steps...))
	trace, err := run.Trace(t.Context())
	must(t, err)
	t.Logf("%+v", trace.Counts)
}

func TestAbandonedScenariosDoNotDisturbTheNext(t *testing.T) {
	for _, name := range []string{
		"two-phase-commit", "phantom-event", "redrive", "relay-crash", "dead-worker", "remove-step-early", "poison-row",
	} {
		must(t, newRun(t).Do(t.Context(), steps(t, name)[0]))
	}
	must(t, newRun(t).Do(t.Context(), steps(t, "payment-declined")...))
}

// TestMutations compiles the services with one safeguard removed from the source, and expects a scenario to fail.
func TestMutations(t *testing.T) {
	for _, m := range []struct{ name, file, old, replacement, scenario string }{
		{"no inbox check", "../../kit/inbox/apply.go",
			"INSERT INTO inbox_events", "INSERT IGNORE INTO inbox_events", "duplicate-delivery"},
		{"no refund", "internal/shop/saga.go", `Compensation: "RefundPayment",`, "", "shipment-fails"},
	} {
		t.Run(m.name, func(t *testing.T) {
			s := system(t)
			defer func(original string) { s.ShopBinary = original }(s.ShopBinary)
			s.ShopBinary = buildMutant(t, m.file, m.old, m.replacement)
			err := newRun(t).Do(t.Context(), steps(t, m.scenario)...)
			if !errors.Is(err, lab.ErrUnbalanced) {
				t.Fatalf("%s returned %v, want unbalanced books", m.scenario, err)
			}
			t.Log(err)
		})
	}
}

func buildMutant(t *testing.T, file, old, replacement string) string {
	source, err := os.ReadFile(file)
	must(t, err)
	if n := strings.Count(string(source), old); n != 1 {
		t.Fatalf("%s contains %q %d times, want once", file, old, n)
	}
	binary := filepath.Join(t.TempDir(), "mutant")
	must(t, os.WriteFile(binary+".go", []byte(strings.Replace(string(source), old, replacement, 1)), 0o600))
	must(t, os.WriteFile(binary+".json", fmt.Appendf(nil, `{"Replace": {%q: %q}}`, file, binary+".go"), 0o600))
	sandbox.Require(t, sandbox.GoBuild(t.Context(), binary, ".", "-overlay", binary+".json"))
	return binary
}

func TestBesideTheLatestRelease(t *testing.T) {
	run := newRun(t)
	source, err := sandbox.ReleaseSource(t.Context(), sandbox.LatestRelease)
	sandbox.Require(t, err)
	binary := filepath.Join(t.TempDir(), "released")
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", binary, "./examples/orders")
	build.Dir, build.Stderr = source, t.Output()
	must(t, build.Run())
	perform(t, run, lab.Beside(binary))
}

func TestRandomKills(t *testing.T) {
	load := lab.Load{Orders: *orders, InFlight: 64, Kills: *kills, Mixed: true, Seed: *seed}
	result, err := newRun(t).Load(t.Context(), load)
	must(t, err)
	t.Logf("%+v: %+v", load, result)
}

func BenchmarkSagas(b *testing.B) {
	for _, load := range []lab.Load{{Orders: 1000, InFlight: 64}, {Orders: 100, InFlight: 1}} {
		b.Run(fmt.Sprintf("in-flight=%d", load.InFlight), func(b *testing.B) {
			_, err := newRun(b).Load(b.Context(), lab.Load{Orders: 100, InFlight: 64}) // warms up
			must(b, err)
			var result lab.LoadResult
			for b.Loop() {
				result, err = newRun(b).Load(b.Context(), load)
				must(b, err)
			}
			if load.InFlight > 1 { // otherwise the client's polling sets the rate
				b.ReportMetric(result.PerSecond, "sagas/s")
			}
			b.ReportMetric(result.P50.Seconds()*1000, "p50-ms")
			b.ReportMetric(result.P99.Seconds()*1000, "p99-ms")
		})
	}
}
