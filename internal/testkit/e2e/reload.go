package e2e

import (
	"context"
	"os"
	"syscall"

	"outbox-relay/internal/testkit/sandbox"
)

// Config returns the text of the relay's configuration file.
func (r *Relay) Config() (string, error) {
	text, err := os.ReadFile(r.config)
	return string(text), err
}

// Reload replaces the configuration file, sends SIGHUP, and waits until the relay reports whether it was applied.
func (r *Relay) Reload(ctx context.Context, config string) (applied bool, err error) {
	count := func(result string) (float64, error) {
		return r.Metric(ctx, `outbox_relay_config_reloads_total{result="`+result+`"}`)
	}
	before := map[string]float64{}
	for _, result := range []string{"success", "failure"} {
		if before[result], err = count(result); err != nil {
			return false, err
		}
	}
	if err := os.WriteFile(r.config, []byte(config), 0o600); err != nil {
		return false, err
	}
	r.Signal(syscall.SIGHUP)
	err = sandbox.Poll(ctx, func() (bool, error) {
		for result, old := range before {
			if n, err := count(result); err == nil && n > old {
				applied = result == "success"
				return true, nil
			}
		}
		return false, nil
	})
	return applied, err
}
