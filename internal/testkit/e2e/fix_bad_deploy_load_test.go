//tier:long

package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var (
	deployRows    = flag.Int("deploy-rows", 600, "how many bad rows a deploy writes, among as many sound ones")
	deployKills   = flag.Int("deploy-kills", 3, "kills of the relay or of fix in TestABadDeploySurvivesKills")
	deployRelease = flag.String("deploy-release", "", "the commit with which TestOneFixEndsABadDeploy compares its rate")
)

// deploySite has the checklist's store, audit and cleanup. A row's value is its number, and every other row is bad.
type deploySite struct {
	fixSite

	began time.Time
}

// newDeploySite returns once the relay has halted and one UPDATE has corrected the rows.
func newDeploySite(t *testing.T, exactlyOnce bool, binary string) deploySite {
	t.Helper()
	o := e2e.SiteOptions{MySQLStore: !exactlyOnce, ExactlyOnce: exactlyOnce}
	const headers = `, headers: [{name: id, value: "{id}"}, {name: "*", value: "{h}"}]`
	const columns = serialKey + ", created_at DATETIME(3) DEFAULT NOW(3), h JSON"
	plain, topic := newPlainSite(t, o, false, columns, headers+checklist.RuleConfig(3*time.Second))
	plain.options.Binary = binary
	plain.options.Args = []string{"--set=source.heartbeat=1s", "--set=checkpoint.interval=1s"}
	plain.run()
	s := deploySite{fixSite{plain, topic}, time.Now()}

	var statements strings.Builder
	for n := range *deployRows {
		const pair = "INSERT INTO plain_1 (k, v, h) VALUES (%d, %d, '[1]'), (%[1]d, %[3]d, NULL);"
		fmt.Fprintf(&statements, pair, n%50, 2*n, 2*n+1)
	}
	s.exec(statements.String())
	s.listed(problem.PoisonRow)
	s.correctFirst(2 * *deployRows)
	return s
}

// expectEnded demands every row in order, an empty table, and that verify and status agree. It returns the repeats.
func (s deploySite) expectEnded() (repeats int) {
	s.t.Helper()
	waitRelayed(s.t, s.Site, s.relay)
	values, next := s.values(), 0
	for _, value := range values {
		switch n, _ := strconv.Atoi(value); {
		case n == next:
			next++
		case n > next:
			s.t.Fatalf("row %d has overtaken row %d", n, next)
		}
	}
	if next != 2**deployRows || values[len(values)-1] != strconv.Itoa(next-1) {
		s.t.Fatalf("Kafka has %d rows, and ends with %s", next, values[len(values)-1])
	}

	s.await("SELECT COUNT(*) FROM plain_1", "0")
	s.audited()
	expectCodes(s.t, s.relay)
	since := s.began.UTC().Format(time.RFC3339Nano)
	expectCommand(s.t, s.relay, 0, fmt.Sprintf(`"delivered":%d`, next), "verify", "--since", since, "--json")
	return len(values) - next
}

// hasSkippedRows reports whether the relay has logged the skip of a row. A skip by fix has a message of its own.
func hasSkippedRows(r *e2e.Relay) bool {
	log := r.Log()
	return strings.Contains(log, "poison record skipped") ||
		strings.Contains(log, "continuing after the halt; fix publishes its rows from their table")
}

func TestOneFixEndsABadDeploy(t *testing.T) {
	t.Parallel()
	s := newDeploySite(t, false, "")
	before := checkpointOf(t, s.relay).FencingToken

	began := time.Now()
	s.fix(0, fmt.Sprintf(`"published":%d`, *deployRows), "-y", "--json")
	took := time.Since(began)

	restarts, halts := checkpointOf(t, s.relay).FencingToken-before, strings.Count(s.relay.Log(), "msg=halted")
	if restarts != 1 || halts != 1 || hasSkippedRows(s.relay) {
		t.Fatalf("%d restarts of the reader and %d halts:\n%s", restarts, halts, s.relay.LogTail(10))
	}
	if repeats := s.expectEnded(); repeats > 0 {
		t.Errorf("%d records are repeated", repeats)
	}

	rate := float64(*deployRows) / took.Seconds()
	t.Logf("%d corrected rows in %v: %.0f per second", *deployRows, took, rate)
	if *deployRelease != "" {
		stop(t, s.relay)
		old := rateOfRelease(t)
		t.Logf("%s: %.2f per second; the ratio is %.0f", *deployRelease, old, rate/old)
	}
}

// rateOfRelease returns how many corrected rows its fix publishes per second, during one minute.
func rateOfRelease(t *testing.T) float64 {
	binary, err := sandbox.ReleaseBinary(t.Context(), *deployRelease)
	sandbox.Require(t, err)
	s := newDeploySite(t, false, binary)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	began := time.Now()
	_, _ = s.relay.Command(ctx, "fix", "--yes") // killed at the deadline
	return float64(len(s.values())) / 2 / time.Since(began).Seconds()
}

// A standby takes over after each kill of the relay, and a new one starts.
func TestABadDeploySurvivesKills(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		s := newDeploySite(t, exactlyOnce, "")
		random := rand.New(rand.NewPCG(1, 0))

		for kill := range *deployKills {
			standby := start(t, s.Site, s.options)
			waitStatus(t, standby, "it stands by", func(st status.Status) bool { return st.Role == status.RoleStandby })
			// So each kill meets a fix with work to do.
			s.correctFirst((kill + 1) * 2 * *deployRows / *deployKills)

			victims := s.killDuringFix(random, kill%3 != 1)
			t.Logf("killed %s with %d records in Kafka", victims, len(s.values()))
			if s.relay.Running() {
				stop(t, standby)
			} else {
				s.relay = standby
			}
			waitStatus(t, s.relay, "it halts or is done", func(st status.Status) bool { return st.Halt != nil || st.CaughtUp })
		}

		s.fix(0, "", "--yes")
		repeats := s.expectEnded()
		t.Logf("%d kills repeated %d records", *deployKills, repeats)
		if exactlyOnce && repeats > 0 {
			t.Error("exactly-once repeats records")
		}
	})
}

// correctFirst leaves only the bad ones among the first rows corrected.
func (s deploySite) correctFirst(rows int) {
	s.exec(fmt.Sprintf("UPDATE plain_1 SET h = IF(v + 0 < %d, JSON_OBJECT('a', 'b'), '[1]') WHERE v %% 2 = 0", rows))
}

// killDuringFix kills fix, or the relay and then fix, shortly after the relay has got its permit.
func (s deploySite) killDuringFix(random *rand.Rand, killsRelay bool) (victims string) {
	const permitted = "continuing after the halt with the rows that fix has checked"
	earlier := strings.Count(s.relay.Log(), permitted)
	ctx, kill := context.WithCancel(testContext(s.t))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer kill()
		_, _ = s.relay.Command(ctx, "fix", "--yes")
	}()

	for ctx.Err() == nil && strings.Count(s.relay.Log(), permitted) == earlier {
		time.Sleep(2 * time.Millisecond)
	}
	if random.IntN(4) > 0 { // otherwise it is mostly killed before its first record
		_ = s.relay.WaitStatus(ctx, "it publishes", func(st status.Status) bool {
			return st.Halt != nil || st.Sink.InFlightRecords > 0
		})
	}
	time.Sleep(time.Duration(random.Int64N(int64(20 * time.Millisecond))))

	victims = "fix"
	if killsRelay {
		victims = "the relay and fix"
		s.relay.Kill()
	}
	kill()
	<-ended
	return victims
}
