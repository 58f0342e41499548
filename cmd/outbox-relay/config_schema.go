package main

import (
	"github.com/spf13/cobra"

	"outbox-relay/config"
)

func (a *cli) configSchemaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print a JSON Schema of the configuration for editors",
		Long: `Print a JSON Schema of the configuration. An editor can use the schema to complete, explain and
validate your settings. To enable that, start the configuration file with this line:

  # yaml-language-server: $schema=outbox-relay.schema.json

It reads no configuration and connects to no server.

Exit codes: 0 success, 64 usage error.`,
		Example: "  outbox-relay config schema > outbox-relay.schema.json",
		Args:    noArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := a.out.Write(config.JSONSchema())
			return err
		},
	}
}
