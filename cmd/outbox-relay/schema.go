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
		Short: "Print the CREATE TABLE for an outbox",
		Long: `Print an outbox table that fits the outbox preset, after_publish and poll mode, on MySQL 5.7 or later and on
MariaDB.

Use --minimal unless you will mark rows or poll. It leaves out the columns and the index that only those need. That
suits the cleanup of "init --production", under which a status would stay PENDING, and makes each INSERT cheaper.

It reads no configuration and connects to nothing.

Exit codes: 0 printed, 64 usage.`,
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
	c.Flags().StringVar(&table, "table", "outbox_events", "the table's name, or schema.table")
	c.Flags().BoolVar(&minimal, "minimal", false, "recommended: leave out the columns and the index for marks and polling")
	return c
}
