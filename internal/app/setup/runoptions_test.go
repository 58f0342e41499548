package setup

import (
	"errors"
	"strings"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/problem"
)

// A standby shows this error as a problem, whose description is printed with a full stop.
func TestTheCommandThatSwitchesTheModeIsAStep(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{config.ModeBinlog, config.ModePoll} {
		cfg := &config.Config{Source: config.Source{Mode: mode}}
		err := RunOptions{Flags: " --config a.yaml"}.CheckMode(cfg, &checkpoint.Checkpoint{Polling: !cfg.Source.Polls()})

		p := problem.From("", err)
		want := "outbox-relay switch-mode " + mode + " --config a.yaml"
		if strings.Contains(p.What, "switch-mode") || len(p.Steps) != 1 || p.Steps[0].Command != want {
			t.Errorf("got %q with the steps %+v, want the command %q", p.What, p.Steps, want)
		}
		if !errors.As(err, new(ConfigError)) {
			t.Errorf("%v is not a ConfigError", err)
		}
	}
}
