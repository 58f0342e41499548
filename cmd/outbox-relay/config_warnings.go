package main

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
)

// warnOfConfig reports a setting that is accepted but probably not meant.
func (a *cli) warnOfConfig(w config.Fault) { a.warn(w.String()) }

// warn prints a warning about the configuration. text may have several lines, and must be escaped for a terminal.
func (a *cli) warn(text string) {
	if a.jsonLog {
		slog.New(slog.NewJSONHandler(a.err, nil)).Warn("questionable configuration", "detail", text)
		return
	}
	fmt.Fprintln(a.err, "warning:", text)
}

// matchTableCase applies source.ignore_table_case, unless the command does not connect to MySQL.
func (a *cli) matchTableCase(c *cobra.Command, cfg *config.Config) {
	offline := []string{"status", "pause", "resume", "print", "grants", "schema", cobra.ShellCompRequestCmd}
	if c == nil || slices.Contains(offline, c.Name()) {
		return
	}
	for _, w := range setup.MatchTableCase(c.Context(), cfg) {
		a.warnOfConfig(w)
	}
}
