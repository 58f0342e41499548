package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/updated"
	"outbox-relay/relay"
)

func (a *cli) dismissCommand() *cobra.Command {
	var source string
	c := &cobra.Command{
		Use: "dismiss ID", Short: "Remove the record of a possible loss", Example: "  outbox-relay dismiss 9f2c41d7",
		Long: `Remove the record of a possible loss, once you have published the missing rows or accepted their loss.
outbox-relay status lists the records, each with its ID and the verify command that looks for its rows.
It also removes a warning about updated rows, except for the rows that were updated after status printed the ID.

It changes the relay that runs on this machine (http.address). If no relay of this name is running anywhere, it changes
the checkpoint itself.

Exit codes: 0 dismissed and stored, 1 refused or not stored yet, 64 usage, 78 configuration.`,
		Args: oneArg("dismiss takes one argument: the ID that outbox-relay status shows"),
		RunE: func(c *cobra.Command, args []string) error { return a.dismiss(c.Context(), args[0], source) },
	}
	sourceFlag(c, &source, "status prints it if there are several")
	return c
}

func (a *cli) dismiss(ctx context.Context, id, source string) error {
	cfg, candidates, err := a.loadSources(source)
	if err != nil {
		return err
	}
	running, _, err := fetchStatus(cfg)
	switch {
	case errors.Is(err, errNoRelay), errors.Is(err, errRandomPort):
		return a.dismissStopped(ctx, id, source)
	case err != nil:
		return err
	case len(candidates) > 1:
		owners := slices.DeleteFunc(running.Sources, func(s relay.Status) bool {
			return !slices.ContainsFunc(s.PossibleLosses, func(p relay.PossibleLoss) bool { return p.ID == id }) &&
				!slices.ContainsFunc(s.UpdatedRows, func(u relay.UpdatedRows) bool { return updated.SameNotice(u.ID, id) })
		})
		if len(owners) != 1 {
			return fmt.Errorf("nothing was dismissed: %d sources have a possible loss with the id %q; "+
				"outbox-relay status prints the command for each", len(owners), id)
		}
		source = owners[0].Name
	}
	return a.control(cfg.HTTP, "dismiss", url.Values{"id": {id}, "source": {source}}, skipTimeout)
}

func (a *cli) dismissStopped(ctx context.Context, id, source string) error {
	cfg, err := a.loadOne(source)
	if err != nil {
		return err
	}
	if err := app.DismissStopped(ctx, cfg, id); err != nil {
		return err
	}
	_, err = fmt.Fprintln(a.out, "dismissed", quote.Terminal(id))
	return err
}
