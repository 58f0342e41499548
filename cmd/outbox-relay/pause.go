package main

import (
	"fmt"
	"net/url"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/status"
)

func (a *cli) pauseCommand() *cobra.Command {
	return a.controlCommand("pause", "Stop publishing until you run resume",
		`Pause the relay that is running on this machine (http.address), until you run "outbox-relay resume".

The relay finishes the current transaction, saves its checkpoint and closes its binlog connection. New rows
wait in the binlog, so make sure that MySQL keeps the binlog for longer than the pause. In poll mode, they
wait in their tables. A paused relay remains the active instance, but it reports that it is not ready, and
its lag grows.

The pause is stored in the checkpoint, so it survives a restart and a failover. If you pause a standby, the
pause takes effect when the standby takes over. "checkpoint set" keeps a pause, and "checkpoint reset"
clears it.`)
}

func (a *cli) resumeCommand() *cobra.Command {
	return a.controlCommand("resume", "Continue publishing after a pause",
		`Resume the paused relay that is running on this machine (http.address). The relay reconnects and publishes,
in order, the rows that were committed during the pause.

resume does not resolve a halt. If the relay is halted, resume prints the halt and exits with code 1.`)
}

func (a *cli) controlCommand(verb, short, long string) *cobra.Command {
	var source string
	c := &cobra.Command{
		Use: verb, Short: short, Example: "  outbox-relay " + verb + " --config outbox-relay.yaml",
		Long: long + "\n\nExit codes: 0 done and stored, 1 not done yet, a standby, or no relay is running, 64 usage, " +
			"78 configuration.\nIt is safe to run the command again.",
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			err := a.withRelay(source, func(cfg *config.Config) error { return a.pauseOrResume(cfg, verb, source) })
			return a.pointToActive(err, source)
		},
	}
	sourceFlag(c, &source, "by default, all sources")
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
		if s.Role != status.RoleActive && !s.LeaseHeld {
			return fmt.Errorf("this is not the active instance of %s; run %s on the active instance too", s.Name, verb)
		}
	}
	return nil
}
