package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/scaffold"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

func (a *cli) initCommand() *cobra.Command {
	var source string
	var topics, pending []string
	var production bool
	c := &cobra.Command{
		Use:   "init DATABASE.TABLE...",
		Short: "Print a configuration for existing outbox tables",
		Long: `Inspect your outbox tables and print a configuration for them. Save the output as outbox-relay.yaml, and then
run "outbox-relay check". If you have no outbox table yet, create one with "outbox-relay schema".

init recognizes the outbox tables of common frameworks. For other tables, it guesses a rule from the column names. If
the server has no usable binlog or no GTIDs, init chooses polling or file positions. The relay is named after the table.

Rows that the table shows as unpublished are published first. If init cannot select those rows, or cannot tell which
rows your existing publisher has sent, it explains your choices. You can also decide with --set source.start=VALUE.

A pattern such as 'tenant_%.outbox' also covers tables that are created later, provided that all matching tables get
the same rule. Otherwise init lists the tables that look like an outbox, and warns that later ones are not published.

Settings from --set, the environment and an explicit --config are copied to the output, except for rules. The brokers
default to localhost:9092. Passwords are replaced by references to environment variables such as MYSQL_PASSWORD.

It reads the server's settings and a sample of each table, and changes nothing. On a terminal, it also shows the record
that the newest row would become.

Exit codes: 0 success, 1 init failed, or it printed a configuration but needs a change or a decision from you,
64 usage error, 78 configuration error.`,
		Example: `  outbox-relay init shop.outbox --mysql mysql://relay@db1 --brokers k1:9092 > outbox-relay.yaml
  outbox-relay init shop.outbox --production --mysql mysql://relay@db1 --brokers k1:9092 > outbox-relay.yaml
  outbox-relay init 'tenant_%.outbox' --mysql mysql://relay@db1 --set source.mode=poll
  outbox-relay init shop.outbox --mysql mysql://relay@db1 --brokers k1:9092 --topics 'orders.*' > outbox-relay.yaml`,
		RunE: func(c *cobra.Command, args []string) error {
			tables, err := parseTableNames(args)
			if err != nil {
				return usageError{err}
			}
			if err := parseTopics(c, topics); err != nil {
				return usageError{err}
			}
			for _, where := range pending {
				if err := outboxread.CheckWhere(where); err != nil {
					return usageError{errors.New(strings.ReplaceAll(err.Error(), "--where", "--pending"))}
				}
			}
			if slices.ContainsFunc(a.sets, ruleSetting.MatchString) {
				return usageError{errors.New("init writes the rules itself, so remove every --set tables... and keep the " +
					"other arguments, including any --set name; to change a rule, edit the output")}
			}
			base, err := a.loadWithoutRules(scaffold.Name(tables), source)
			if err != nil {
				return err
			}
			h := &historyCommand{cli: a}
			old := operate.OldSender{Topics: topics, Pending: pending, Payloads: isTerminal(a.err), Progress: &h.progress}
			propose := func() (operate.Proposed, error) {
				return operate.Propose(c.Context(), base, tables, firstTerminal(a.out, a.err), old, production)
			}
			var proposed operate.Proposed
			if isTerminal(a.err) { // otherwise it may be mixed with the file
				proposed, err = withProgress(h, propose)
			} else {
				proposed, err = propose()
			}
			if err != nil {
				return err
			}
			if _, err := a.out.Write(proposed.File); err != nil {
				return err
			}
			return a.explainProposal(proposed)
		},
	}
	c.Flags().StringSliceVar(&topics, "topics", nil,
		`the topics of your existing publisher, separated by commas; * matches anything.
init writes a rule that reproduces their records, and exits with 1 if something
still differs. Without this flag, init does not contact Kafka`)
	c.Flags().StringArrayVar(&pending, "pending", nil,
		"an SQL condition for the rows that your existing publisher has not sent yet")
	c.Flags().BoolVar(&production, "production", false,
		`print the production configuration, which needs write privileges: the checkpoint is stored
in MySQL, and published rows are DELETED one day after their commit.
Rows are not deleted in poll mode, or if the table seems to have another publisher.
If the server has no usable binlog or no GTIDs, init says what to change and exits with 1.
If the relay already runs, keep its file and add the lines that "outbox-relay check" prints`)
	sourceFlag(c, &source, "needed if --config has several")
	return c
}

// explainProposal prints to standard error what the user must know or do.
func (a *cli) explainProposal(p operate.Proposed) error {
	comparison := &preflight.Report{Items: p.Comparison}
	if len(p.Comparison) > 0 {
		if err := printReport(a.err, comparison, reportView{coloured: isColoured(a.err), narrow: true}); err != nil {
			return err
		}
	}
	for _, line := range p.Notices {
		printWrapped(a.err, "warning: "+line)
	}
	for _, line := range p.Steps {
		printWrapped(a.err, "not ready: "+line)
	}
	a.printQuestions(p)
	if len(p.Steps)+len(p.Questions)+comparison.Count(preflight.Failed) > 0 {
		return errReported
	}
	return nil
}

func printWrapped(w io.Writer, text string) {
	fmt.Fprintln(w, strings.Join(quote.Wrap(quote.Terminal(text), screenWidth-2), "\n  "))
}

// firstTerminal returns nil if all outputs go to files or pipes, where users' data must not end up.
func firstTerminal(outputs ...io.Writer) io.Writer {
	for _, w := range outputs {
		if isTerminal(w) {
			return w
		}
	}
	return nil
}

func parseTableNames(args []string) (tables []catalog.TableName, _ error) {
	if len(args) == 0 {
		return nil, errors.New("init takes a table such as shop.outbox, or a pattern such as 'shop.%'")
	}
	for _, arg := range args {
		name, err := router.ParseTableName(arg)
		if err = cmp.Or(misplacedFile(arg), err); err != nil {
			return nil, err
		}
		tables = append(tables, catalog.TableName(name))
	}
	return tables, nil
}

// ruleSetting matches a --set of a rule.
var ruleSetting = regexp.MustCompile(`^(sources[][.\d]+)?tables`)

// loadWithoutRules loads the settings that init and watch start from. It ignores the default files, one of which the
// shell may just have emptied for the output of init.
func (a *cli) loadWithoutRules(name, source string) (*config.Config, error) {
	o := config.Options{File: a.file, Search: []string{}, Env: os.Environ(), Sets: []string{"tables.0.table=any.table"}}
	if !a.namesFile() {
		o.Env = slices.Insert(o.Env, 0, config.EnvPrefix+"KAFKA__BROKERS=localhost:9092")
		if a.mysql == "" && !a.command.Flags().Changed("set") && os.Getenv(config.EnvPrefix+"SOURCE__ADDRESS") == "" {
			return nil, usageError{fmt.Errorf("%s needs the server: pass --mysql mysql://USER@HOST", a.command.Name())}
		}
	}
	o.Sets = append(o.Sets, a.sets...)
	o = a.withKafkaPassword(o)
	cfg, err := config.Load(o)
	if err == nil && len(cfg.Sources) == 0 && cfg.Fault("name", "", "").Origin == "" {
		o.Sets = append(o.Sets, "name="+name)
		cfg, err = config.Load(o) // other defaults contain the name
	}
	if err == nil {
		cfg, err = chooseOne(cfg, source)
	}
	if err == nil {
		usePasswordVariable(cfg)
	}
	return cfg, err
}
