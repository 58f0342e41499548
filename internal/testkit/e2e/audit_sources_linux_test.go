package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

var auditSources = flag.Int("audit-sources", 0, "sources in TestAuditedSourcesBenchmark")

// sharedTopic is a relay with the checklist's store, audit and cleanup, whose sources publish to one topic.
type sharedTopic struct {
	*e2e.Shards

	t       *testing.T
	sources int
	args    []string
	relay   *e2e.Relay
	meter   meter
}

func newSharedTopic(t *testing.T, sources int, delay time.Duration) *sharedTopic {
	t.Helper()
	config := fmt.Sprintf("audit: {enabled: true, delay: %v}", delay)
	s := &sharedTopic{Shards: newShards(t, sources, config), t: t, sources: sources}
	for i := range sources {
		sandbox.Require(t, s.Shard(i).Exec(t.Context(), "GRANT UPDATE, DELETE ON app.* TO relay"))
	}

	s.args = []string{
		"--set=checkpoint.store=mysql", "--set=source.heartbeat=5s",
		"--set=kafka.brokers=" + s.meter.kafka(t, sandbox.SharedKafka(t).Addrs()[0]),
	}
	for key, value := range checklist.AfterPublish(delay) {
		s.args = append(s.args, fmt.Sprintf("--set=tables.0.after_publish.%s=%v", key, value))
	}
	s.start()
	s.auditedThrough(time.Time{}, sources)
	return s
}

func (s *sharedTopic) start() {
	s.t.Helper()
	var err error
	s.relay, err = s.Start(s.t.Context(), e2e.RelayOptions{Args: s.args})
	sandbox.Require(s.t, err)
}

// auditedThrough waits for the audits of the first n sources, and returns their statuses.
func (s *sharedTopic) auditedThrough(at time.Time, n int) (all []status.Status) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 6*time.Minute)
	defer cancel()
	sandbox.Require(s.t, s.relay.WaitOverview(ctx, "the rows are audited", func(v status.Overview) bool {
		all = nil
		for i := range n {
			st, _ := e2e.SourceOf(v, s.Shard(i).Name)
			if st.Audit == nil || !st.Audit.Through.After(at) {
				time.Sleep(time.Second) // the relay's responses count as its CPU time
				return false
			}
			all = append(all, st)
		}
		return true
	}))
	return all
}

// load writes so many rows per second in all, and returns the bytes that the audits fetch for each byte of the topic.
func (s *sharedTopic) load(rate int, length time.Duration) float64 {
	s.t.Helper()
	writing, cancel := context.WithTimeout(s.t.Context(), length)
	defer cancel()
	var rows atomic.Int64
	var writers sync.WaitGroup
	for i := range s.sources {
		writers.Go(func() { rows.Add(int64(s.Shard(i).Write(rate/s.sources, writing.Done()))) })
	}
	writers.Wait()

	var checked int64
	for _, st := range s.auditedThrough(time.Now(), s.sources) {
		if checked += st.Audit.Checked; !st.Audit.Verified {
			s.t.Errorf("%s: %s", st.Name, st.Audit.Summary)
		}
	}
	if checked < rows.Load() {
		s.t.Errorf("the audits have checked %d of %d rows", checked, rows.Load())
	}

	segments, err := filepath.Glob(filepath.Join(sandbox.SharedKafka(s.t).Broker(1).DataDir(), s.Topic+"-*", "*.log"))
	sandbox.Require(s.t, err)
	peak, err := sandbox.PeakMemory(s.relay.Pid())
	sandbox.Require(s.t, err)
	fetched := float64(s.meter.fetched.Load()) / float64(sizeOfFiles(segments))
	s.t.Logf("%d sources, %d rows: %.2f bytes fetched per byte published, %v of CPU per row, %d MiB",
		s.sources, rows.Load(), fetched, cpuOf(s.t, s.relay.Pid())/time.Duration(rows.Load()), peak>>20)
	return fetched
}

// expectEachLossUnderItsSource leaves one source's row without a record, hides another's from the binlog, and freezes
// the last server.
func (s *sharedTopic) expectEachLossUnderItsSource() {
	t, ctx := s.t, s.t.Context()
	const unsent, unlogged = 0, 1
	frozen := s.sources - 1
	value := func(source int, query string) (text string) {
		sandbox.Require(t, s.Shard(source).DB(t, "app").QueryRowContext(ctx, query).Scan(&text))
		return text
	}
	const newest = "SELECT MAX(id) FROM orders_outbox"

	stop(t, s.relay)
	write(t, s.Shard(unsent), 0)
	skip := []string{"checkpoint", "set", value(unsent, "SELECT @@gtid_executed"), "--source", s.Shard(unsent).Name}
	if code, out, err := s.Command(ctx, slices.Concat(skip, []string{"--yes"}, s.args)...); code != 0 || err != nil {
		t.Fatalf("exit code %d, %v: %s", code, err, out)
	}
	sandbox.Require(t, s.Shard(unlogged).Exec(ctx, "USE app", "SET sql_log_bin = 0", e2e.InsertStatement(goodRow("x"))))
	lost := map[int]string{unsent: value(unsent, newest), unlogged: value(unlogged, newest)}

	s.start()
	for i := range s.sources {
		write(t, s.Shard(i), 1)
	}
	waitOverview(t, s.relay, "each source has published", func(v status.Overview) bool {
		return !slices.ContainsFunc(v.Sources, func(st status.Status) bool { return st.LastAckedAt.IsZero() })
	})
	sandbox.Require(t, s.Shard(frozen).Pause())
	began := time.Now()

	for i, st := range s.auditedThrough(began, frozen) {
		id, lacks := lost[i]
		named := slices.ContainsFunc(st.PossibleLosses, func(l status.PossibleLoss) bool {
			return l.Reason == "audit" && strings.Contains(l.Message, " "+id)
		})
		if lacks && (!named || st.Audit.Missing != 1) || !lacks && !st.Audit.Verified {
			t.Errorf("%s lacks the row %q, and says: %s, %+v", st.Name, id, st.Audit.Summary, st.PossibleLosses)
		}
	}
	t.Logf("beside a frozen source, the others were audited after %v", time.Since(began).Round(time.Second))
	sandbox.Require(t, s.Shard(frozen).Resume())
}

//tier:slow
func TestTheAuditsOfAProcessShareATopic(t *testing.T) {
	t.Parallel()
	const sources, delay = 5, 8 * time.Second
	s := newSharedTopic(t, sources, delay)
	if fetched := s.load(100, 4*delay); fetched >= sources {
		t.Errorf("%d sources have fetched their topic %.1f times", sources, fetched)
	}
	s.expectEachLossUnderItsSource()
}

//tier:slow
func TestAuditedSourcesBenchmark(t *testing.T) {
	if *auditSources < 3 {
		t.Skip("a benchmark of at least three sources; see make stress NAME=bench-audit-sources")
	}
	for sources, most := range map[int]float64{1: 1.2, *auditSources: 3} {
		t.Run(fmt.Sprint(sources), func(t *testing.T) {
			t.Parallel()
			s := newSharedTopic(t, sources, *auditDelay)
			if fetched := s.load(200, 4**auditDelay); fetched > most {
				t.Errorf("want at most %v bytes per byte", most)
			}
			if sources > 1 {
				s.expectEachLossUnderItsSource()
			}
		})
	}
}
