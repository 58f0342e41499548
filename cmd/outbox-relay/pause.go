package main

import (
	"fmt"
	"net/url"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/relay"
)

func (a *cli) pauseCommand() *cobra.Command {
	return a.controlCommand("pause", "Stop publishing until resume",
		`Pause the relay that runs on this machine (http.address). It finishes the current transaction, saves the
checkpoint and closes its binlog connection. Rows wait in the binlog, whose retention must outlast the pause, or in
poll mode in their tables. The relay stays active but is not ready, and its lag grows.

The pause is stored in the checkpoint, so it survives a restart and a failover. A paused standby pauses if it takes
over. checkpoint set keeps a pause; checkpoint reset ends it.`)
}

func (a *cli) resumeCommand() *cobra.Command {
	return a.controlCommand("resume", "Continue publishing after pause",
		`End a pause of the relay that runs on this machine (http.address). It reconnects and publishes the rows
committed meanwhile, in order. A halt is not a pause: for a halted relay, resume prints the halt and exits 1.`)
}

func (a *cli) controlCommand(verb, short, long string) *cobra.Command {
	var source string
	c := &cobra.Command{
		Use: verb, Short: short, Example: "  outbox-relay " + verb + " --config outbox-relay.yaml",
		Long: long + `

Exit codes: 0 done and stored, 1 not done yet, a standby, or no relay is running, 64 usage, 78 configuration.
Safe to repeat.`,
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			err := a.withRelay(source, func(cfg *config.Config) error { return a.pauseOrResume(cfg, verb, source) })
			return a.pointToActive(err, source)
		},
	}
	sourceFlag(c, &source, "all if not given")
	return c
}

// pauseOrResume fails if this instance stands by for a selected source, since publishing then goes on as before.
func (a *cli) pauseOrResume(cfg *config.Config, verb, source string) error {
	running, _, err := fetchStatus(cfg) // never send a command to another relay
	if err != nil {
		return err
	}
	if err := only(running, source); err != nil {
		return err
	}
	if err := a.control(cfg.HTTP, verb, url.Values{"source": {source}}, statusTimeout); err != nil {
		return err
	}
	for _, s := range running.Sources {
		if s.Role != relay.RoleActive && !s.LeaseHeld {
			return fmt.Errorf("this instance is not the active one of %s; run %s there too", s.Name, verb)
		}
	}
	return nil
}
