package start_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/app/start"
	"outbox-relay/internal/testkit/sandbox"
)

// withoutServers returns a configuration with the MySQL store, whose servers are down.
func withoutServers(t *testing.T, sets ...string) *config.Config {
	t.Helper()
	file, down := filepath.Join(t.TempDir(), "relay.yaml"), sandbox.ReserveAddr(t)
	sandbox.Require(t, os.WriteFile(file, []byte("source: {user: root}\ntables: [{table: app.o}]"), 0o600))
	cfg, err := config.Load(config.Options{File: file, Sets: append([]string{
		"source.address=" + down, "kafka.brokers=" + down, "checkpoint.store=mysql", "checkpoint.path=" + file + ".cp",
	}, sets...)})
	sandbox.Require(t, err)
	return cfg
}

func TestWhichStartsACheckpointInAnotherStoreRefuses(t *testing.T) {
	t.Parallel()
	const recent, old = 23 * time.Hour, 25 * time.Hour
	printing := setup.RunOptions{Sink: setup.SinkStdout}
	for name, c := range map[string]struct {
		start string
		age   time.Duration // 0 without a file
		run   setup.RunOptions
		want  string
	}{
		"position":           {start: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5", age: recent, want: "refusal"},
		"snapshot":           {start: "snapshot", age: recent, want: "refusal"},
		"clock is behind":    {start: "earliest", age: -old, want: "refusal"},
		"old, with snapshot": {start: "snapshot", age: old, want: "warning"},
		"old, with latest":   {start: "latest", age: old, want: "refusal"},
		"old, with an age":   {start: "2h", age: old, want: "refusal"},
		"old, without start": {age: old, want: "refusal"},
		"unreachable store":  {start: "snapshot"},
		"printing again":     {start: "snapshot", age: recent, run: printing},
		"printing skips":     {start: "latest", age: recent, run: printing, want: "refusal"},
		"dry run":            {start: "latest", age: recent, run: setup.RunOptions{Sink: setup.SinkStdout, DryRun: true}},
	} {
		cfg := withoutServers(t, "source.start="+c.start)
		if c.age != 0 {
			saved := &checkpoint.Checkpoint{Name: cfg.Name, GTIDSet: new(gtid.Set), Time: time.Now().Add(-c.age)}
			encoded, err := checkpoint.Marshal(saved)
			sandbox.Require(t, err)
			sandbox.Require(t, os.WriteFile(cfg.Checkpoint.Path, encoded, 0o600))
		}

		got := ""
		left := start.FindLeftover(t.Context(), cfg, c.run, time.Millisecond)
		if left != nil {
			got = "warning"
			if !strings.Contains(left.Steps[0].Command, "checkpoint move") {
				t.Errorf("%s: the move must come first: %s", name, left.Steps.Line())
			}
		}
		if start.CheckOtherStores(t.Context(), cfg, c.run, time.Millisecond) != nil {
			got = "refusal"
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestNoCommandIsPrintedThatWouldRemoveAnotherCheckpoint(t *testing.T) {
	t.Parallel()
	from, to := withoutServers(t, "checkpoint.table=app.earlier"), withoutServers(t, "checkpoint.store=kafka")
	if command := start.RemoveCommand(from, to); command != "" {
		t.Errorf("got %q", command)
	}
}

func TestOnlyALaterSaveInAnotherStoreIsNewer(t *testing.T) {
	t.Parallel()
	cfg, saved := withoutServers(t), time.Now().Truncate(time.Second)
	encoded, err := checkpoint.Marshal(&checkpoint.Checkpoint{Name: cfg.Name, GTIDSet: new(gtid.Set), Time: saved})
	sandbox.Require(t, err)
	sandbox.Require(t, os.WriteFile(cfg.Checkpoint.Path, encoded, 0o600))

	for lead, want := range map[time.Duration]bool{-time.Second: true, 0: false, time.Second: false} {
		own := &checkpoint.Checkpoint{Time: saved.Add(lead)}
		if got := start.FindNewer(t.Context(), cfg, setup.RunOptions{}, own, time.Millisecond); (got != nil) != want {
			t.Errorf("with a lead of %v: got %v", lead, got)
		}
	}
}
