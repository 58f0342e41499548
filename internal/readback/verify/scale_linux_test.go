//tier:long

//go:build !race

package verify_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func rowsOr(otherwise int) int {
	if n, err := strconv.Atoi(os.Getenv("VERIFY_ROWS")); err == nil {
		return n
	}
	return otherwise
}

//tier:core
func TestFindsExactlyTheDamagedRowsUnderLoad(t *testing.T) {
	t.Parallel()
	s, ctx, rows := &system{T: t}, t.Context(), rowsOr(60_000)
	site, err := e2e.NewSite(ctx, e2e.SiteOptions{
		MySQL: sandbox.SharedMySQL(t), Kafka: sandbox.SharedKafka(t), Label: "verify",
	})
	s.must(err)
	defer site.Close()
	relay, err := site.Start(ctx, e2e.RelayOptions{})
	s.must(err)
	s.must(site.Fill(ctx, rows, 1000))
	s.must(site.WaitRelayed(ctx, relay))
	load, err := site.StartLoad(e2e.Load{Seed: 1, Workers: 4, Rate: 500, MaxRows: 3})
	s.must(err)
	defer load.Stop()

	s.conn, err = site.DB.Conn(ctx)
	s.must(err)
	defer s.conn.Close()
	var want, got []string
	s.sql("SET sql_log_bin = 0")
	for i := range 10 {
		for status, statement := range map[string]string{
			"missing": e2e.InsertStatement(e2e.Row{Kind: "shipment", Key: "k1"}),
			"different": fmt.Sprintf("UPDATE orders_outbox SET payload = JSON_SET(payload, '$.n', LAST_INSERT_ID(id) + 0.5) "+
				"WHERE idempotency_key = 'fill-%d'", rows/30*3*i),
		} {
			var id string
			s.sql(statement)
			s.must(s.conn.QueryRowContext(ctx, "SELECT LAST_INSERT_ID()").Scan(&id))
			want = append(want, id+":"+status)
		}
	}
	s.sql("SET sql_log_bin = 1")
	sandbox.Eventually(t, "the load runs", func() bool { return load.Stats().Transactions >= 100 })
	out, err := relay.Command(ctx, "verify", "--json", "--since", "1d")
	s.must(err)
	var r report
	if err := json.Unmarshal([]byte(out.Stdout), &r); err != nil || out.Code != 1 || r.Rows < rows+100 {
		t.Fatalf("%v: %+v", err, out)
	}
	for _, f := range r.Findings {
		got = append(got, f.ID+":"+f.Status)
	}
	slices.Sort(want)
	slices.Sort(got)
	s.equal("findings", got, want)
	t.Logf("%d rows, %.0f transactions/s: %v", r.Rows, load.Stop().PerSecond(), r.Counts)
	s.must(site.WaitRelayed(ctx, relay))
}

// TestSpeedAndMemory reports verify's speed against a snapshot, and bounds its memory at ten times the rows.
func TestSpeedAndMemory(t *testing.T) {
	t.Parallel()
	s, rows := newSystem(t, setup{}), rowsOr(10_000)
	s.sql("SET sql_log_bin = 0", "CREATE TABLE d (n INT PRIMARY KEY)",
		"INSERT INTO d WITH RECURSIVE r AS (SELECT 0 n UNION ALL SELECT n + 1 FROM r WHERE n < 99) SELECT n FROM r")
	sizes := []int{rows, rows, rows, 10 * rows}
	if rowsOr(0) == 0 {
		sizes = sizes[3:]
	}
	filled := 0
	for round, size := range sizes {
		for ; filled < size; filled += 10_000 {
			s.sql("INSERT INTO outbox (aggregate_id, payload) " +
				"SELECT a.n * 100 + b.n, JSON_OBJECT('amount', a.n, 'customer', b.n) FROM d a, d b")
		}
		s.topic, s.dir = s.broker.NewTopic(t, 4, nil), t.TempDir()
		snapshot := s.measure("run", "--until-caught-up", "--set", "source.start=snapshot")
		verified := s.measure("verify", "--json")
		var r report
		s.must(json.Unmarshal(verified.stdout, &r))
		s.equal("delivered", r.Counts["delivered"], filled)
		t.Logf("round %d, %d rows: snapshot %v; verify %v; speed %.2f of the snapshot's",
			round+1, filled, snapshot, verified, snapshot.wall.Seconds()/verified.wall.Seconds())
		if verified.peakMiB > 128 {
			t.Errorf("verify used %d MiB, want at most 128", verified.peakMiB)
		}
	}
}

type usage struct {
	wall, cpu time.Duration
	peakMiB   int64
	stdout    []byte
}

func (u usage) String() string {
	return fmt.Sprintf("%.1f s, %.1f s CPU, %d MiB", u.wall.Seconds(), u.cpu.Seconds(), u.peakMiB)
}

// measure samples the peak memory in /proc, because a child's rusage starts at the peak of its parent.
func (s *system) measure(args ...string) (u usage) {
	var stdout, stderr bytes.Buffer
	cmd := s.command(args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	began := time.Now()
	s.must(cmd.Start())
	for ; ; time.Sleep(10 * time.Millisecond) {
		peak, err := sandbox.PeakMemory(cmd.Process.Pid)
		if err != nil {
			break // it has exited
		}
		u.peakMiB = int64(peak >> 20)
	}
	if err := cmd.Wait(); err != nil {
		s.Fatalf("%q: %v\n%s", args, err, &stderr)
	}
	u.wall, u.cpu, u.stdout = time.Since(began), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), stdout.Bytes()
	return u
}
