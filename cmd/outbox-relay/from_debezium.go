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
		Long: `Translate the configuration of a Debezium MySQL connector that uses the Outbox Event Router, and print the
result. Comments in the output explain which settings were left out and why. Passwords are not copied.

FILE can be the JSON from Kafka Connect's REST API, a properties file of Kafka Connect or Debezium Server, or a Strimzi
manifest. It may be up to 4 MiB in size.

If the connector sets no converters, it uses those of its worker, and the key converter determines each key's partition.
In that case, pass the worker's configuration with --worker, or name the converters with the flags below.

It only reads the files that you pass, and connects to no server.

Exit codes: 0 success, 1 there is nothing to translate, or the result was printed but a setting that affects the records
has no equivalent, 64 usage error.`,
		Example: `  outbox-relay config from-debezium connector.json > outbox-relay.yaml
  outbox-relay config from-debezium connector.properties --offset offsets.json`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageError{fmt.Errorf("%s takes one file, got %d", c.CommandPath(), len(args))}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error { return a.fromDebezium(in, args[0], worker, offset) },
	}
	c.Flags().StringVar(&offset, "offset", "",
		`a file with the connector's stored offset, which becomes source.start. Stop the
connector, and then save the JSON from GET /connectors/NAME/offsets or from the
offsets topic. Rows that Debezium published after that offset are published again,
and no row is lost`)
	c.Flags().StringVar(&worker, "worker", "", "a file with the Connect worker's properties or its Strimzi manifest")
	c.Flags().StringVar(&in.KeyConverter, "key-converter", "",
		"the worker's key converter: string, json (no schemas), json-with-schema or a class")
	c.Flags().StringVar(&in.ValueConverter, "value-converter", "", "the worker's value converter: as above, or binary")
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
