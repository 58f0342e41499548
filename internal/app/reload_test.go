package app

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay"
)

func TestAFailingRuleDoesNotExcuseAnotherAtItsIndex(t *testing.T) {
	t.Parallel()
	old := preflight.Item{Name: "tables[1].schema", State: preflight.Failed, Detail: "no subject a"}
	old.ID = checks.ID{Part: checks.Registry, Name: checks.Schema}
	moved, other := old, old
	moved.Name, other.Detail = "tables[2].schema", "no subject b"
	if !sameFinding(old, moved) {
		t.Error("moving a rule made its failure new")
	}
	if sameFinding(old, other) {
		t.Error("another rule's failure counts as known")
	}
}

func TestARefusedReloadKeepsCommandsOutOfItsDescription(t *testing.T) {
	t.Parallel()
	denied := func(topic string) preflight.Item {
		return preflight.Item{
			Area: "kafka", Name: "topic " + topic, Detail: "denied", Remedy: "grant the ACL",
			Commands: []string{"kafka-acls.sh --topic " + topic, "kafka-acls.sh --cluster"},
		}
	}

	err := reloadRefusal([]preflight.Item{denied("a"), denied("b")})
	p := problem.From(problem.ReloadFailed, fmt.Errorf("relay r: %w", err))
	if want := "relay r: kafka: topic a: denied; kafka: topic b: denied"; p.What != want {
		t.Errorf("the description is %q, want %q", p.What, want)
	}

	var commands []string
	for _, step := range p.Steps {
		commands = append(commands, step.Command)
	}
	const reloadStep = ""
	want := []string{"kafka-acls.sh --topic a", "kafka-acls.sh --cluster", "kafka-acls.sh --topic b", reloadStep}
	if !slices.Equal(commands, want) {
		t.Errorf("the commands are %q, want %q", commands, want)
	}
}

func TestTheStatusIsIncompleteUntilAReloadHasItsResult(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "outbox-relay.yaml")
	text := "name: orders\ntables: [{table: app.o}]\nsource: {address: '127.0.0.1:1', user: relay}\n" +
		"kafka: {brokers: ['127.0.0.1:1']}"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(config.Options{File: path})
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name         string
		loadErr      error
		wantProblems int
	}{
		{name: "accepted"},
		{name: "refused", loadErr: errors.New("unknown key"), wantProblems: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			log, reg := slog.New(slog.DiscardHandler), prometheus.NewRegistry()
			reloader := NewReloader(cfg, log, new(slog.LevelVar), reg)
			runner := reloader.Add(cfg, setup.RunOptions{Sink: setup.SinkKafka}, log)
			o, err := RelayOptions(cfg, runner.flags, log, reg)
			if err != nil {
				t.Fatal(err)
			}
			o.Target.DeadLetters = nil // their count needs Kafka, and the status would be incomplete without the count
			if runner.relay, err = relay.New(o); err != nil {
				t.Fatal(err)
			}

			err = reloader.Reload(t.Context(), func() (*config.Config, error) {
				if s := runner.Status(); s.Problems != nil || !slices.Contains(s.Checking, problem.ReloadFailed) {
					t.Errorf("during the reload, the problems are %v, and the relay is checking for %v", s.Problems, s.Checking)
				}
				return cfg, c.loadErr
			})
			if !errors.Is(err, c.loadErr) {
				t.Fatalf("the reload returned %v, want %v", err, c.loadErr)
			}

			if s := runner.Status(); s.Problems == nil || len(s.Problems) != c.wantProblems || len(s.Checking) > 0 {
				t.Errorf("after the reload, the problems are %v, and the relay is checking for %v", s.Problems, s.Checking)
			}
		})
	}
}
