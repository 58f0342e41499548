package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/spf13/cobra"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
)

func (a *cli) dismissCommand() *cobra.Command {
	var source string
	c := &cobra.Command{
		Use: "dismiss ID", Short: "Clear a problem without publishing its rows", Example: "  outbox-relay dismiss 9f2c41d7",
		Long: `Clear a problem without publishing its rows. Use this only if consumers already have the rows or do not need
them. To publish the rows instead, run "outbox-relay fix".

Take the ID from "outbox-relay status". Rows that were updated after status printed the ID stay listed.

It changes the relay that is running on this machine (http.address). If no relay with this name is running
anywhere, dismiss changes the checkpoint directly.

Exit codes: 0 dismissed and stored, 1 refused or not stored yet, 64 usage, 78 configuration.`,
		Args: oneArg("dismiss takes one argument: the ID that outbox-relay status shows"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.pointToActive(a.dismiss(c.Context(), args[0], source), source)
		},
	}
	sourceFlag(c, &source, "if there are several, status prints the one to use")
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
		return a.dismissStopped(ctx, id, candidates)
	case err != nil:
		return err
	case len(candidates) > 1:
		owners := slices.DeleteFunc(running.Sources, func(s status.Status) bool { return !lists(&s, id) })
		if len(owners) != 1 {
			return noSingleOwner(len(owners), id, "status")
		}
		source = owners[0].Name
	}
	return a.control(cfg.HTTP, "dismiss", url.Values{"id": {id}, "source": {source}}, skipTimeout)
}

// lists reports whether a relay has a problem that id would dismiss. A possible loss may be listed under another.
func lists(s *status.Status, id string) bool {
	named := func(p problem.Problem) bool { return p.ID == id || rowlist.SameTableRows(p.ID, id) }
	return slices.ContainsFunc(s.Problems, named) ||
		slices.ContainsFunc(s.PossibleLosses, func(l status.PossibleLoss) bool { return l.ID == id })
}

func noSingleOwner(owners int, id, lister string) error {
	return fmt.Errorf("nothing was dismissed: %d sources have a problem with the id %q; "+
		"outbox-relay %s prints the command for each", owners, id, lister)
}

func (a *cli) dismissStopped(ctx context.Context, id string, candidates []*config.Config) error {
	if len(candidates) > 1 {
		var owners []*config.Config
		for _, cfg := range candidates {
			c, err := setup.ReadCheckpoint(ctx, cfg)
			if err != nil && !errors.Is(err, checkpoint.ErrNotFound) {
				return fmt.Errorf("nothing was dismissed: source %s: %w; choose a source with --source", cfg.Name, err)
			}
			if stored.Has(c, id) {
				owners = append(owners, cfg)
			}
		}
		if len(owners) != 1 {
			return noSingleOwner(len(owners), id, "checkpoint show")
		}
		candidates = owners
	}
	if err := edit.DismissStopped(ctx, candidates[0], id); err != nil {
		return err
	}
	_, err := fmt.Fprintln(a.out, "dismissed", quote.Terminal(id))
	return err
}
