package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

var (
	archiveRows    = flag.Int("archive-rows", 4000, "rows of TestAnArchiveSurvivesKills")
	archiveKills   = flag.Int("archive-kills", 3, "kills of TestAnArchiveSurvivesKills")
	archiveServers = flag.String("archive-servers", "", "flavors of TestAnArchiveSurvivesKills, separated by commas")
)

// archiveAndPurge copies the server's binlogs into dir and purges them. It returns the copies, oldest first.
func archiveAndPurge(t *testing.T, m *sandbox.MySQL, dir string) []string {
	t.Helper()
	paths, err := m.Archive(t.Context(), dir)
	sandbox.Require(t, err)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	return paths
}

// hideArchived takes a file out of its directory. It returns the binlog's name, and a function that puts it back.
func hideArchived(t *testing.T, path string) (name string, restore func()) {
	t.Helper()
	hidden := filepath.Join(t.TempDir(), "hidden")
	sandbox.Require(t, os.Rename(path, hidden))
	return filepath.Base(path)[:len("binlog.000001")], func() { sandbox.Require(t, os.Rename(hidden, path)) }
}

// fillForArchive writes rows into ten binlogs, in transactions of ten. The columns shift after the second binlog.
func fillForArchive(t *testing.T, s *e2e.Site, rows, size int) {
	const files, perTransaction = 10, 10
	for file := range files {
		var b strings.Builder
		if file == 2 {
			b.WriteString("ALTER TABLE orders_outbox ADD note VARCHAR(64) AFTER id;")
		}
		for n := file * rows / files; n < (file+1)*rows/files; n++ {
			if n%perTransaction == 0 || n == file*rows/files {
				b.WriteString("DO 0; INSERT INTO orders_outbox " +
					"(aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES ")
			}
			fmt.Fprintf(&b, "('order', 'k%d', 'Archived', JSON_OBJECT('text', REPEAT('x', %d)), 'n%d')", n%97, size, n)
			if (n+1)%perTransaction == 0 || n+1 == (file+1)*rows/files {
				b.WriteString(";")
			} else {
				b.WriteString(",")
			}
		}
		sandbox.Require(t, s.ExecMany(t.Context(), b.String()+"FLUSH BINARY LOGS"))
	}
}

func TestAnArchiveSurvivesKills(t *testing.T) {
	t.Parallel()
	for flavor := range strings.SplitSeq(*archiveServers, ",") {
		t.Run(flavor, func(t *testing.T) { recoverFromArchiveWithKills(t, sandbox.Flavor(flavor)) })
	}
}

func recoverFromArchiveWithKills(t *testing.T, flavor sandbox.Flavor) {
	// The archive is much larger than the buffer, so a relay that kept the archive in memory would exceed the limit.
	const smallBuffer = "limits.buffer=1MiB"
	const memoryLimit = (20 + 1) << 20 // the base of the relay's limitMemory, plus smallBuffer

	m, dir, rows, kills := sandbox.RunMySQL(t, flavor.Options()), t.TempDir(), *archiveRows, *archiveKills
	s := site(t, e2e.SiteOptions{MySQL: m, SourceConfig: fmt.Sprintf(", binlog_dir: %q", dir)})
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	stop(t, r)

	perRelay := rows / 2 / kills
	fillForArchive(t, s, rows, max(4<<20/perRelay, 100))
	v := relaytest.NewValidator(relaytest.Options{Restarts: kills, ByProducer: true})
	sandbox.Require(t, s.ReadOracle(t.Context(), v))
	sandbox.Require(t, s.ExecMany(t.Context(), "DELETE FROM orders_outbox"))
	paths := archiveAndPurge(t, m, dir)
	insert(t, s, e2e.Row{Kind: "order", Key: "k1"})
	sandbox.Require(t, s.ReadOracle(t.Context(), v))
	missing, restore := hideArchived(t, paths[len(paths)-5]) // the seventh tenth

	// Each relay kills itself after 4 MiB of rows. Its small buffer makes it wait for Kafka and save meanwhile.
	positions := map[string]bool{}
	for kill := range kills {
		r = start(t, s, e2e.RelayOptions{
			Build: e2e.Build{Failpoints: true}, Failpoint: fmt.Sprint("published:", perRelay+kill),
			Args: []string{"--set", "checkpoint.interval=10ms", "--set", smallBuffer},
		})
		if code, err := r.WaitExit(testContext(t)); err != nil || code != -1 {
			t.Fatalf("relay %d was not killed: code %d, %v", kill, code, err)
		}
		positions[checkpointOf(t, r).GTIDSet.String()] = true
	}

	r = start(t, s, e2e.RelayOptions{Args: []string{"--set", smallBuffer}})
	waitStatus(t, r, "it names the missing file", func(st status.Status) bool {
		return st.Halt != nil && st.Halt.Reason == "purged" && strings.Contains(st.Halt.Message, missing+" is missing")
	})
	restore()
	waitRelayed(t, s, r)
	peak, _ := sandbox.PeakDataMemory(r.Pid()) // 0 where the system does not show it
	stop(t, r)
	sandbox.Require(t, s.Consume(testContext(t), func(m relaytest.Message) error { v.Received(m); return nil }))
	report := v.Report()
	t.Logf("%s: %d rows, %d kills at %d different checkpoints, halted at %s; %d lost, %d reordered, %d repeated; "+
		"peak memory %.1f MiB", m.Version(), report.Committed, kills, len(positions), missing, report.Count(relaytest.Lost),
		report.Count(relaytest.OutOfOrder), report.Duplicates, float64(peak)/(1<<20))
	sandbox.Require(t, report.Err())
	if peak > memoryLimit {
		t.Errorf("the relay used %d bytes", peak)
	}
	if losses := checkpointOf(t, r).Losses; len(losses) > 0 {
		t.Errorf("the recovery made possible losses: %v", losses)
	}
}

func TestAnArchiveServesCheckMarkingVerifyAndReplay(t *testing.T) {
	t.Parallel()
	since := time.Now().UTC().Format(time.RFC3339) // no file is older
	m, dir := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()), t.TempDir()
	s := site(t, e2e.SiteOptions{MySQL: m, SourceConfig: fmt.Sprintf(", binlog_dir: %q", dir)})
	sandbox.Require(t, m.Exec(t.Context(), "GRANT DELETE ON "+s.Database()+".* TO "+s.Database()))
	deleting := e2e.RelayOptions{RuleConfig: ", after_publish: {action: delete}"}
	r := start(t, s, deleting)
	waitMarked(t, s, r)
	stop(t, r)
	for _, key := range []string{"a", "b", "c"} {
		insert(t, s, e2e.Row{Kind: "order", Key: key})
		sandbox.Require(t, m.Exec(t.Context(), "FLUSH BINARY LOGS"))
	}
	paths := archiveAndPurge(t, m, dir)

	missing, restore := hideArchived(t, paths[len(paths)-3])
	commandSays(t, r, 1, missing+" is missing", "check")
	commandSays(t, r, 1, "publish the rows before the gap", "check", "--set",
		"source.start="+checkpointOf(t, r).GTIDSet.String(), "--set", "checkpoint.path="+filepath.Join(t.TempDir(), "none"))
	commandSays(t, r, 1, missing+" is missing", "replay", "--since", since, "--yes")
	restore()
	_, restore = hideArchived(t, paths[len(paths)-1]) // it has no transaction
	commandSays(t, r, 0, "will record a possible loss", "check")
	commandSays(t, r, 0, "will record a possible loss", "check",
		"--set", "source.start="+since, "--set", "checkpoint.path="+filepath.Join(t.TempDir(), "none"))
	restore()
	commandSays(t, r, 0, "was read from source.binlog_dir", "check")
	commandSays(t, r, 0, "", "run", "--until-caught-up")
	var left int
	sandbox.Require(t, s.DB.QueryRow("SELECT COUNT(*) FROM orders_outbox").Scan(&left))
	if got, _ := deliveries(t, s); left != 0 || got["a"] != 1 || got["b"] != 1 || got["c"] != 1 {
		t.Fatalf("%d rows are not deleted, and Kafka has %v", left, got)
	}
	commandSays(t, r, 0, "delivered      4", "verify", "--since", since)
	commandSays(t, r, 0, "", "replay", "--since", since, "--yes")
	if got, _ := deliveries(t, s); got["a"] != 2 || got["b"] != 2 || got["c"] != 2 {
		t.Errorf("after the replay Kafka has %v", got)
	}

	// A backup that turns up after a skip still repairs the deleted rows.
	insert(t, s, e2e.Row{Kind: "order", Key: "skipped"})
	sandbox.Require(t, s.ExecMany(t.Context(), "DELETE FROM orders_outbox"))
	paths = archiveAndPurge(t, m, dir)
	_, restore = hideArchived(t, paths[len(paths)-1])
	r = start(t, s, e2e.RelayOptions{Args: []string{"--set", "source.on_gap=skip"}})
	skipped := onlyLoss(t, r, loss.Purged)
	waitRelayed(t, s, r) // until then, the row is in flight
	restore()
	verify := strings.Fields(skipped.Verify)[1:4]
	commandSays(t, r, 0, "", append(verify, "--repair", "--yes")...)
	if got, _ := deliveries(t, s); got["skipped"] != 1 || got["c"] != 2 {
		t.Errorf("after the repair Kafka has %v", got)
	}
}

//tier:slow
func TestAnOldArchiveHidesNoLaterRowFromVerify(t *testing.T) {
	t.Parallel()
	m, dir := sandbox.RunMySQL(t, sandbox.MariaDB11.Options()), t.TempDir()
	s := site(t, e2e.SiteOptions{MySQL: m, SourceConfig: fmt.Sprintf(", binlog_dir: %q", dir)})
	writeAndDelete := func(key string) {
		insert(t, s, e2e.Row{Kind: "order", Key: key})
		sandbox.Require(t, s.ExecMany(t.Context(), "DELETE FROM orders_outbox"))
	}
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next)) // files have whole seconds
	since := next.UTC().Format(time.RFC3339)
	writeAndDelete("before the hole")
	archiveAndPurge(t, m, dir)
	writeAndDelete("in the hole")
	archiveAndPurge(t, m, t.TempDir())
	writeAndDelete("after the hole")
	archiveAndPurge(t, m, dir)
	writeAndDelete("on the server")
	end, err := s.Executed(t.Context())
	sandbox.Require(t, err)
	s.First = end.String()
	r := start(t, s, e2e.RelayOptions{})
	waitRelayed(t, s, r)

	// All these rows are from before the first start.
	commandSays(t, r, 1, "binlog.000002 is missing", "verify", "--strict", "--since", since)
	commandSays(t, r, 6, "published 1 of 1", "verify", "--strict", "--since", since, "--repair", "--yes",
		"--set", "source.binlog_dir="+filepath.Join(dir, "removed"))
	commandSays(t, r, 6, "published 1 of 1", "verify", "--strict", "--since", since, "--repair", "--yes")
	if got, _ := deliveries(t, s); got["after the hole"] != 1 || got["on the server"] != 1 {
		t.Errorf("after the repairs Kafka has %v", got)
	}
}
