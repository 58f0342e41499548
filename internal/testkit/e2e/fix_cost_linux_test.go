//tier:slow

package e2e_test

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var fixDigits = flag.Int("fix-digits", 0, "TestTheCostOfFix repairs ten to this power rows, and a tenth of that")

// fixMemory is the manual's figure.
const fixMemory = 128 << 20

func TestTheCostOfFix(t *testing.T) {
	if *fixDigits == 0 {
		t.Skip("make stress NAME=bench-fix runs this")
	}
	small, large := costOfFix(t, *fixDigits-1), costOfFix(t, *fixDigits)
	t.Logf("ten times the rows take %.1f times the CPU time", float64(large)/float64(small))
}

// costOfFix returns the CPU time that fix takes to publish and mark ten to the power of digits rows.
func costOfFix(t *testing.T, digits int) time.Duration {
	t.Helper()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.fill(digits, "'order'")
	r := s.start("action: mark", "--set=source.start=latest")
	defer stop(t, r)
	id := onlyProblem(t, r, problem.PossibleLoss).ID
	address, err := r.HTTPAddr()
	sandbox.Require(t, err)
	config := filepath.Join(t.TempDir(), "relay.yaml")
	sandbox.Require(t, os.WriteFile(config, []byte(configOf(t, r)), 0o600))

	fix := exec.CommandContext(t.Context(), r.Cmd.Path, "fix", id, "--yes", "--config", config,
		"--set=http.address="+address)
	fix.Stdout = t.Output()
	sandbox.Require(t, fix.Start())
	var peak int
	for ; ; time.Sleep(10 * time.Millisecond) {
		now, err := sandbox.PeakMemory(fix.Process.Pid)
		if err != nil {
			break // it has exited
		}
		peak = now
	}
	if err := fix.Wait(); fix.ProcessState.ExitCode() != exitOpen { // rows deleted before the start cannot be checked
		t.Fatalf("fix ended with %v", err)
	}
	s.expect("SELECT COUNT(*) FROM orders_outbox WHERE status <> 'PUBLISHED'", "0")
	cpu := fix.ProcessState.UserTime() + fix.ProcessState.SystemTime()
	t.Logf("10^%d rows: %.1f s of CPU time, %d MiB", digits, cpu.Seconds(), peak>>20)
	if peak > fixMemory {
		t.Errorf("fix used %d MiB, want at most %d", peak>>20, fixMemory>>20)
	}
	return cpu
}
