package e2e_test

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// onlyLoss waits for the relay's one possible loss, and checks its reason and its metric.
func onlyLoss(t *testing.T, r *e2e.Relay, reason loss.Reason) status.PossibleLoss {
	t.Helper()
	var name string
	var found []status.PossibleLoss
	waitStatus(t, r, "it is ready and has caught up", func(st status.Status) bool {
		name, found = st.Name, st.PossibleLosses
		return st.Ready && st.CaughtUp
	})
	if len(found) != 1 || found[0].Reason != reason {
		t.Fatalf("the possible losses are %+v, want one of the reason %s", found, reason)
	}
	n, err := r.Metric(t.Context(), `outbox_relay_possible_losses{reason="`+string(reason)+`",source="`+name+`"}`)
	if err != nil || n != 1 {
		t.Errorf("the metric is %v, %v", n, err)
	}
	return found[0]
}

func commandSays(t *testing.T, r *e2e.Relay, code int, want string, args ...string) {
	t.Helper()
	out, err := r.Command(testContext(t), args...)
	if err != nil || out.Code != code || !strings.Contains(out.Stdout+out.Stderr, want) {
		t.Errorf("%s: %+v, %v; want code %d and %q", args, out, err, code, want)
	}
}

func TestLatestOnATableWithRowsIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	stores := map[string]e2e.SiteOptions{"file": {}, "mysql": {MySQLStore: true}, "kafka": {ExactlyOnce: true}}
	for name, o := range stores {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site(t, o)
			latest := e2e.RelayOptions{Args: []string{"--set", "source.start=latest"}}
			r := start(t, s, latest)
			waitStatus(t, r, "it has caught up", func(st status.Status) bool { return st.CaughtUp })
			if c := checkpointOf(t, r); len(c.Losses) > 0 {
				t.Errorf("a start on empty tables made %v", c.Losses)
			}
			stop(t, r)
			commandSays(t, r, 0, "latest skips the existing rows", "check", "--set", "source.start=latest")

			insert(t, s, e2e.Row{Kind: "order", Key: "late"})
			commandSays(t, r, 0, "", "checkpoint", "reset", "--yes")
			r = start(t, s, latest)
			p := onlyLoss(t, r, loss.StartLatest)
			if !slices.Equal(p.Tables, []string{s.Database() + ".orders_outbox"}) {
				t.Errorf("the loss names %v", p.Tables)
			}
			commandSays(t, r, 1, "missing", "verify")
			stop(t, r)
			commandSays(t, r, 0, "", "checkpoint", "set", checkpointOf(t, r).GTIDSet.String(), "--yes")
			commandSays(t, r, 0, "dismiss "+p.ID, "checkpoint", "show")

			if name != "mysql" { // that one is dismissed while the relay is stopped
				r = start(t, s, latest)
				onlyLoss(t, r, loss.StartLatest)
			}
			commandSays(t, r, 1, "no possible loss has the id", "dismiss", "0000")
			commandSays(t, r, 0, "dismissed", "dismiss", p.ID)
			if r.Kill(); len(checkpointOf(t, r).Losses) > 0 {
				t.Error("the dismissed loss is still stored")
			}
		})
	}
}

func TestSettingTheCheckpointPastUnreadRowsIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	r := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, r)
	stop(t, r)
	commandSays(t, r, 0, "", "checkpoint", "set", s.First)
	if c := checkpointOf(t, r); len(c.Losses) > 0 {
		t.Errorf("a rewind made %v", c.Losses)
	}
	insert(t, s, e2e.Row{Kind: "order", Key: "passed"})
	executed, err := s.Executed(t.Context())
	sandbox.Require(t, err)
	commandSays(t, r, 0, "", "checkpoint", "set", executed.String())
	onlyLoss(t, start(t, s, e2e.RelayOptions{}), loss.Skipped)
}

func TestASnapshotAfterAPurgeKeepsTheRowsOfRetainedBinlogs(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", "8.4-nogtid", "mariadb-11.8"} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, flavor.Options())
			s := site(t, e2e.SiteOptions{MySQL: m, SourceConfig: ", on_gap: snapshot"})
			r := start(t, s, e2e.RelayOptions{})
			waitMarked(t, s, r)
			stop(t, r)
			insert(t, s, e2e.Row{Kind: "order", Key: "purged"})
			purge(t, m)
			insert(t, s, e2e.Row{Kind: "order", Key: "deleted"})
			sandbox.Require(t, s.ExecMany(t.Context(), "DELETE FROM orders_outbox WHERE aggregate_id = 'deleted'"))

			r = start(t, s, e2e.RelayOptions{})
			waitMarked(t, s, r)
			if got, _ := deliveries(t, s); got["purged"] != 1 || got["deleted"] != 1 {
				t.Errorf("Kafka has %v", got)
			}
			onlyLoss(t, r, loss.Purged)
			n, err := r.Metric(t.Context(), `outbox_relay_given_up_transactions_total{policy="on_gap",source="`+s.Name+`"}`)
			if err != nil || n == 0 {
				t.Errorf("%v transactions count as given up, %v", n, err)
			}
		})
	}
}

func TestAStandbyThatMissedAReloadSaysSo(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{})
	sandbox.Require(t, s.ExecMany(t.Context(), "CREATE TABLE added LIKE orders_outbox"))
	table := s.Database() + ".added"
	sandbox.Require(t, s.ExecMany(t.Context(), "GRANT SELECT ON "+table+" TO "+s.Database()))
	active := start(t, s, e2e.RelayOptions{})
	waitActive(t, active)
	standby := start(t, s, e2e.RelayOptions{})
	config, err := active.Config()
	sandbox.Require(t, err)
	rule := "tables:\n  - {table: " + table + ", preset: outbox, from: latest}\n"
	applied, err := active.Reload(testContext(t), strings.Replace(config, "tables:\n", rule, 1))
	if !applied {
		t.Fatalf("the reload failed: %v", err)
	}
	waitStatus(t, standby, "it warns and is ready", func(st status.Status) bool {
		return st.Ready && strings.Contains(strings.Join(st.Warnings, " "), table)
	})
	stop(t, active)
	insertInto(t, s, "added")
	waitMarked(t, s, standby)
	if p := onlyLoss(t, standby, loss.UnwatchedTable); !slices.Equal(p.Tables, []string{table}) {
		t.Errorf("the loss names %v", p.Tables)
	}
}
