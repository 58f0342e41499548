package e2e

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestRunnerFailsABrokenRunAndKeepsItsLogs(t *testing.T) {
	t.Parallel()
	for want, sabotage := range map[string]func(context.Context, *runner) error{
		"lost 1": func(ctx context.Context, r *runner) error {
			return r.site.ExecMany(ctx, "SET sql_log_bin = 0; "+InsertStatement(Row{Kind: "order", Key: "hidden"}))
		},
		"1 duplicates without a restart": func(ctx context.Context, r *runner) error {
			r.relay.Kill()
			var err error
			r.relay, err = r.site.Start(ctx, RelayOptions{Checkpoint: r.site.CheckpointPath() + "-new"})
			if err != nil {
				return err
			}
			return r.caughtUp(ctx)
		},
		"a relay stopped with code": func(_ context.Context, r *runner) error {
			r.relay.Kill()
			return nil
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			site := SiteOptions{MySQL: sandbox.SharedMySQL(t), Kafka: sandbox.SharedKafka(t), Label: "runner"}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			r := new(runner)
			out := new(Outcome)
			err := r.run(ctx, out, scenario{
				site:    site,
				start:   r.startConnected,
				disturb: func(ctx context.Context) error { return r.recovered(ctx, "first") },
				drain:   func(ctx context.Context) error { return sabotage(ctx, r) },
				verify:  func(ctx context.Context) error { return r.compare(ctx, comparison{}) },
			})
			err = errors.Join(err, out.Err())
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("got %v, want %q", err, want)
			}
			defer os.RemoveAll(r.site.Dir)
			if r.relay.Log() == "" || !strings.Contains(err.Error(), r.site.Dir) {
				t.Errorf("the logs are gone or not named: %v", err)
			}
		})
	}
}
