//tier:slow

package binlog_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/testkit/sandbox"
)

// galeraPair starts two nodes with app.o and an Aria table, whose writes Galera does not replicate.
func galeraPair(t *testing.T, o sandbox.GaleraOptions) (first, second *sandbox.MySQL) {
	t.Helper()
	o.Nodes = 2
	nodes := sandbox.RunGalera(t, o).Nodes
	createApp(t, nodes[0])
	onServer(t, nodes[0], "GRANT SLAVE MONITOR ON *.* TO minimal", "CREATE TABLE app.scratch (n INT) ENGINE=Aria")
	sandbox.Require(t, nodes[1].WaitSynced(t.Context()))
	return nodes[0], nodes[1]
}

func writeLocally(t *testing.T, node *sandbox.MySQL) {
	t.Helper()
	const insert = "INSERT INTO app.scratch VALUES (1)"
	onServer(t, node, insert, insert, insert)
}

func (f *follower) awaitStale(text string) {
	f.t.Helper()
	f.await("a stale server: "+text, func(s binlog.Status) bool { return strings.Contains(staleText(s), text) })
}

func TestGaleraFailoverSkipsNoRows(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"own server ids": nil, "one server id": {"--server-id=1"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := galeraPair(t, sandbox.GaleraOptions{Server: sandbox.MySQLOptions{Args: args}})
			f := newFollower(t, b).start(b, a)
			writeLocally(t, b)
			insertKeys(t, a, "a")
			f.awaitKeys("a")
			f.park()
			unstarted := newFollower(t, b) // as during a snapshot
			var err error
			if unstarted.options.Start, err = binlog.FirstPosition(t.Context(), binlog.StartOptions{
				Addresses: []string{b.Addr()}, Login: f.options.Login, Start: "latest", Servers: &unstarted.options.Servers,
			}); err != nil {
				t.Fatal(err)
			}
			failed := startNextSecond()
			sandbox.Require(t, b.Stop(t.Context()))
			later := []string{"n1", "n2", "n3", "n4", "n5"}
			insertKeys(t, a, later...)
			f.options.ContinueDiverged, f.options.SkipGap = true, true
			f.start(b, a).await("a halt or a row", func(binlog.Status) bool { return f.halts > 0 || len(f.keys) > 1 })
			if f.stop(); len(f.keys) > 1 {
				t.Fatalf("read %q by the numbers of another node", f.keys)
			}
			unstarted.start(a).awaitHalt(binlog.ReasonOtherServer, "Galera node")
			unstarted.stop()
			f.start(a).awaitHalt(binlog.ReasonOtherServer, "wsrep_gtid_mode=ON")
			f.park()

			// Each way out: a start at a time, a position that the operator sets, and the return of the node.
			timed := followFrom(t, a, failed.Format(time.RFC3339))
			timed.options.Servers = binlog.ServersAfterMove(f.options.Servers, nil, timed.options.Start)
			timed.start(a).awaitKeys(later...)
			timed.stop()
			sandbox.Require(t, b.Start(t.Context()))
			f.start(a, b).awaitKeys(append([]string{"a"}, later...)...)

			f.park()
			onServer(t, b, "SET GLOBAL gtid_domain_id = 2") // as the halt advises; it is still the same node
			f.start(b).awaitReading(b)
		})
	}
}

func TestGaleraNodeThatHidesWritesIsNotHealthy(t *testing.T) {
	t.Parallel()
	a, b := galeraPair(t, sandbox.GaleraOptions{SharedGTIDs: true})
	f := newFollower(t, b)
	losses := f.collectLosses()
	f.start(b).awaitReading(b)
	writeLocally(t, b)
	insertKeys(t, a, "a")
	f.awaitKeys("a")

	onServer(t, b, "SET GLOBAL wsrep_desync = ON")
	f.awaitStale("Desynced")
	onServer(t, b, "SET GLOBAL wsrep_desync = OFF")
	f.await("a healthy node", func(s binlog.Status) bool { return s.Stale == nil })

	onServer(t, b, "SET GLOBAL replicate_ignore_db = 'app'")
	filtered := newFollower(t, b)
	filtered.options.Name += " filtered"
	filtered.start(b).awaitHalt(binlog.ReasonFiltered, "replicate-ignore-db")
	filtered.stop()
	onServer(t, b, "SET GLOBAL replicate_ignore_db = ''")

	f.start(b, a).awaitReading(b)
	onServer(t, b, "SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'")
	cutOff := newFollower(t, b)
	cutOff.options.Name += " cut off"
	cutOff.options.Primary = true
	cutOff.start(b).awaitStale("cut off from its cluster")
	insertKeys(t, a, "b")
	f.awaitKeysOrFail("a", "b")
	if f.awaitReading(a); losses() != nil {
		t.Fatal("the move to another node is a possible loss")
	}
}
