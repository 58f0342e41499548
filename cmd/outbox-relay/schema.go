package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app/setup"
)

func (a *cli) tableSchemaCommand() *cobra.Command {
	var table string
	var minimal bool
	c := &cobra.Command{
		Use:   "schema",
		Short: "Print the CREATE TABLE statement for a new outbox table",
		Long: `Print the CREATE TABLE statement for an outbox table that works with the default rule, on MySQL 5.7 or later
and on MariaDB.

Use --minimal unless the relay will mark published rows or poll the table. The minimal table has no status columns and
no index on them, which makes each INSERT cheaper. It suits the configuration of "init --production", which deletes rows
without marking them.

The statement leaves an existing table of that name unchanged, so you can apply it more than once.

It reads no configuration and connects to no server.

Exit codes: 0 success, 64 usage error.`,
		Example: `  outbox-relay schema --minimal | mysql shop
  outbox-relay schema --table shop.events`,
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			ddl, err := setup.OutboxDDL(table, minimal)
			if err != nil {
				return usageError{fmt.Errorf("--table: %w", err)}
			}
			_, err = io.WriteString(a.out, ddl)
			return err
		},
	}
	c.Flags().StringVar(&table, "table", "outbox_events", "the name of the table, as TABLE or DATABASE.TABLE")
	c.Flags().BoolVar(&minimal, "minimal", false, "leave out what only marking and polling need (recommended)")
	return c
}
