package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"outbox-relay/config/fromdebezium"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/textfile"
)

func (a *cli) fromDebeziumCommand() *cobra.Command {
	var offset, worker string
	var in fromdebezium.Input
	c := &cobra.Command{
		Use:   "from-debezium FILE",
		Short: "Translate the configuration of a Debezium connector",
		Long: `Translate the configuration of a Debezium MySQL connector with the Outbox Event Router. FILE is JSON from
Connect's REST API, a properties file of Connect or Debezium Server, or a Strimzi manifest, of at most 4 MiB. The
result goes to standard output, with comments on what was left out and why. Passwords are not copied.

A connector that sets no converters uses its worker's, and they decide each key's partition. Pass the worker's
configuration with --worker, or name the converters: string, json (without schemas), json-with-schema, or a class.

With --offset, the connector's stored offset becomes source.start. Stop the connector, then pass the JSON from
GET /connectors/NAME/offsets or from Connect's offsets topic. Rows that Debezium published after that offset are
published again; none is lost.

Exit codes: 0 translated, 1 nothing to translate, or a setting that affects records has no equivalent (it is named, and
the result is still printed), 64 usage.`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{fmt.Errorf("%s takes one file, got %d", c.CommandPath(), len(args))}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error { return a.fromDebezium(in, args[0], worker, offset) },
	}
	c.Flags().StringVar(&offset, "offset", "", "file with the connector's stored offset")
	c.Flags().StringVar(&worker, "worker", "", "file with the Connect worker's properties or its Strimzi manifest")
	c.Flags().StringVar(&in.KeyConverter, "key-converter", "", "the worker's key converter")
	c.Flags().StringVar(&in.ValueConverter, "value-converter", "", "the worker's value converter; may also be binary")
	c.Flags().StringVar(&in.HeaderConverter, "header-converter", "", "the worker's header converter (default simple)")
	return c
}

func (a *cli) fromDebezium(in fromdebezium.Input, file, workerFile, offsetFile string) (err error) {
	if in.Connector, err = textfile.Read(file); err != nil {
		return fmt.Errorf("reading the connector's configuration: %w", err)
	}
	if workerFile != "" {
		if in.Worker, err = textfile.Read(workerFile); err != nil {
			return fmt.Errorf("reading the worker's configuration: %w", err)
		}
	}
	if offsetFile != "" {
		if in.Offset, err = textfile.Read(offsetFile); err != nil {
			return fmt.Errorf("reading the connector's offset: %w", err)
		}
	}
	result, err := in.Translate()
	if err != nil && offsetFile != "" {
		return fmt.Errorf("translating %s with the offset in %s: %w", file, offsetFile, err)
	} else if err != nil {
		return fmt.Errorf("translating %s: %w", file, err)
	}
	if _, err := a.out.Write(result.YAML); err != nil {
		return err
	}
	for _, note := range result.Notes {
		fmt.Fprintln(a.err, "note:", quote.Terminal(note))
	}
	if len(result.Losses) == 0 {
		return nil
	}
	for _, l := range result.Losses {
		fmt.Fprintf(a.err, "not translated: %s: %s\n", quote.Terminal(l.Key), quote.Terminal(l.Text))
	}
	return errReported
}
