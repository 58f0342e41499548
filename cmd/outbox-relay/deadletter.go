package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/internal/repair/redrive"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// deadLetters holds the flags of the dead-letter commands.
type deadLetters struct {
	*cli

	topic, source       string
	all, asJSON, dryRun bool
	selection           deadletter.Selection
}

// deadLetterQueue is an open queue with what messages need to name it.
type deadLetterQueue struct {
	*redrive.Queue

	cfg     *config.Config
	sources []*config.Config // all of the configuration
	running relayClient
	topic   string
	discard string // the command that discards from it, without arguments
}

func (a *cli) deadLetterCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "dead-letter", Short: "List, publish or discard dead letters",
		Long: `A dead letter is the record of a row that could not be published. The relay writes it to poison.topic if
poison.policy is dead_letter, or if you run "skip --dead-letter".

A dead letter is pending until it is redriven (published to its original topic), repaired from its table, or
discarded. These states are stored in the consumer group "outbox-relay.<name>.redrive".`,
		Args: noArgs, RunE: func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	d := &deadLetters{cli: a}
	for _, sub := range []*cobra.Command{d.listCommand(), d.redriveCommand(), d.discardCommand()} {
		sub.Flags().StringVar(&d.topic, "topic", "", "the dead-letter topic, if the configuration has several")
		sourceFlag(sub, &d.source, "by default, all sources in turn")
		c.AddCommand(sub)
	}
	return c
}

func (d *deadLetters) listCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "list", Short: "List pending dead letters", Args: noArgs,
		RunE: func(*cobra.Command, []string) error { return d.each(d.list) },
	}
	c.Flags().BoolVar(&d.all, "all", false, "include published, repaired and discarded dead letters")
	c.Flags().BoolVar(&d.asJSON, "json", false, "print one JSON object per line")
	return c
}

func (d *deadLetters) redriveCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "redrive", Short: "Publish pending dead letters to their original topics",
		Long: `Publish pending dead letters to their original topics, with their original keys, headers and order. Fix the
cause first: if Kafka rejects a dead letter again, the later dead letters for that topic stay pending too.

A dead letter that does not contain the complete record is reported. It stays pending, and its key stays
parked if you use park_keys, until "outbox-relay fix" publishes the row or you discard the dead letter. With
park_keys, redrive continues until it has caught up with the relay, which then releases the keys.

With after_publish, redrive then marks or deletes the rows. If MySQL is unreachable, redrive prints a
warning and leaves that to its next run. An interrupted redrive resumes when you run it again, and may
duplicate up to 500 records.`,
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error { return d.each(d.redrive) },
	}
	c.Flags().BoolVar(&d.dryRun, "dry-run", false, "count what would be published and change nothing")
	return c
}

func (d *deadLetters) discardCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "discard [PARTITION:OFFSET...]", Short: "Discard pending dead letters",
		Long: `Discard pending dead letters, so that redrive will not publish them. Identify each by the PARTITION:OFFSET
in the first column of "dead-letter list". Discarded dead letters stay in the dead-letter topic, and
"dead-letter list --all" still shows them.

It reads the dead-letter topic and writes to a consumer group. It is safe to use while the relay is running,
but not during a redrive.

Exit codes: 0 discarded, 1 failed, 64 usage, 78 configuration.`,
		Example: `  outbox-relay dead-letter discard 0:17 2:4
  outbox-relay dead-letter discard --unpublishable --dry-run`,
		RunE: func(_ *cobra.Command, args []string) error {
			if d.selection.Unpublishable == (len(args) > 0) {
				return usageError{errors.New("select dead letters either by PARTITION:OFFSET or with --unpublishable")}
			}
			for _, arg := range args {
				location, err := deadletter.ParseLocation(arg)
				if err != nil {
					return usageError{err}
				}
				d.selection.Locations = append(d.selection.Locations, location)
			}
			return d.each(d.discard)
		},
	}
	c.Flags().BoolVar(&d.selection.Unpublishable, "unpublishable", false,
		"discard all dead letters that redrive can never publish")
	c.Flags().BoolVar(&d.dryRun, "dry-run", false, "print what would be discarded and change nothing")
	return c
}

// each calls do for every selected relay and dead-letter topic.
func (d *deadLetters) each(do func(context.Context, deadLetterQueue) error) error {
	cfg, relays, err := d.loadSources(d.source)
	if err != nil {
		return err
	}
	if len(relays) > 1 && len(d.selection.Locations) > 0 {
		return usageError{fmt.Errorf("the configuration has %d sources: choose one with --source", len(relays))}
	}
	ctx, stop := interruptible()
	defer stop()
	topics, err := d.topics(ctx, cfg)
	if err != nil {
		return err
	}
	var errs []error
	for _, one := range relays {
		if len(relays) > 1 {
			fmt.Fprintln(d.err, one.Name)
		}
		for _, topic := range topics {
			if ctx.Err() != nil {
				return cmp.Or(errors.Join(errs...), context.Cause(ctx))
			}
			if len(topics) > 1 {
				fmt.Fprintln(d.err, "topic", quote.Terminal(topic))
			}
			q, err := setup.OpenDeadLetters(ctx, one, topic)
			if err == nil {
				for _, warning := range q.Warnings() {
					fmt.Fprintln(d.err, "warning:", quote.Terminal(warning))
				}
				running := relayClient{whole: cfg, source: one}
				err = do(ctx, deadLetterQueue{q, one, cfg.Each(), running, topic, d.discardLine(one.Name, topic)})
				q.Close()
			}
			errs = append(errs, setup.WithDeadLetterACLs(ctx, one, topic, setup.ExplainUnusedTopic(one, topic, err)))
		}
	}
	return errors.Join(errs...)
}

// topics returns the dead-letter topics to work on.
func (d *deadLetters) topics(ctx context.Context, cfg *config.Config) ([]string, error) {
	if d.topic != "" {
		return []string{d.topic}, nil
	}
	topics := setup.DeadLetterTopics(cfg)
	if len(topics) <= 1 {
		var err error
		topics, err = setup.FindDeadLetterTopics(ctx, cfg)
		if err != nil || len(topics) == 1 || len(d.selection.Locations) == 0 {
			return topics, err
		}
	}
	return nil, usageError{fmt.Errorf("the configuration names several dead-letter topics (%s): choose one with --topic",
		strings.Join(topics, ", "))}
}

// commandLine names the relay even if there is only one, so that the command fails under another configuration.
func (d *deadLetters) commandLine(command, relayName string) string {
	line := "outbox-relay " + command
	if d.file != "" {
		line += " --config " + quote.Shell(d.file)
	}
	return line + " --source " + quote.Shell(relayName)
}

func (d *deadLetters) discardLine(relayName, topic string) string {
	return d.commandLine("dead-letter discard", relayName) + " --topic " + quote.Shell(topic)
}

// shownLetter is the JSON of dead-letter list.
type shownLetter struct {
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Time      time.Time `json:"time"`
	Redriven  bool      `json:"redriven"`
	Reason    string    `json:"reason"`
	Error     string    `json:"error"`
	Topic     string    `json:"topic"`
	Table     string    `json:"table"`
	ID        string    `json:"id"`
	Key       string    `json:"key"`
	Position  string    `json:"position"`
	Size      int64     `json:"size"`
	ValueKept bool      `json:"value_kept"`
	Relay     string    `json:"relay,omitempty"`

	Discarded       bool   `json:"discarded"`
	Repaired        bool   `json:"repaired"` // it is discarded because Kafka has its row
	Publishable     bool   `json:"publishable"`
	DeadLetterTopic string `json:"dead_letter_topic"`
}

func (d *deadLetters) list(ctx context.Context, q deadLetterQueue) error {
	table := tabwriter.NewWriter(d.out, 0, 0, 2, ' ', 0)
	rows := 0
	err := q.List(ctx, func(e *deadletter.Entry) error {
		if !e.State.IsPending() && !d.all {
			return nil
		}
		if d.asJSON {
			return writeLine(d.out, shownLetter{
				Partition: e.Location.Partition, Offset: e.Location.Offset, Time: e.Time, DeadLetterTopic: q.topic,
				Reason: e.Reason, Error: e.Error, Topic: e.Topic, Table: e.Table, ID: e.ID, Key: e.Key,
				Position: e.Position, Size: e.Size, ValueKept: e.ValueKept, Relay: e.Relay,
				Redriven: e.State == deadletter.Redriven, Discarded: e.State.IsStoredAsDiscard(),
				Repaired: e.State == deadletter.Repaired, Publishable: e.Unpublishable == nil,
			})
		}
		rows++
		if rows == 1 {
			fmt.Fprintln(table, "OFFSET\tTIME\tREASON\tTABLE\tID\tKEY\tTOPIC\tSIZE\tPOSITION\tSTATE")
		}
		_, err := fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%q\t%.40q\t%s\t%d\t%s\t%s\n", e.Location,
			e.Time.Format(time.RFC3339), quote.Terminal(e.Reason), quote.Terminal(e.Table), e.ID, e.Key,
			quote.Terminal(e.Topic), e.Size, quote.Terminal(e.Position), deadLetterState(e))
		return err
	})
	if err == nil && rows == 0 && !d.asJSON {
		fmt.Fprintf(d.out, "no dead letters in topic %s\n", quote.Terminal(q.topic))
	}
	return errors.Join(err, table.Flush())
}

func deadLetterState(e *deadletter.Entry) string {
	switch {
	case e.State == deadletter.Redriven:
		return "published again"
	case e.State == deadletter.Repaired:
		return "repaired"
	case e.State == deadletter.Discarded:
		return "discarded"
	case e.Unpublishable == nil:
		return "pending"
	case !e.ValueKept && e.Size > 0:
		return "unpublishable, value not kept"
	}
	return "unpublishable"
}

// maxAdvisedDiscards bounds the length of the discard command that redrive prints.
const maxAdvisedDiscards = 500

func (d *deadLetters) redrive(ctx context.Context, q deadLetterQueue) error {
	verb := "published"
	if d.dryRun {
		verb = "would be published"
	}
	var reported []string
	var first error
	endRepair := d.beginRepair(q)
	result, err := q.Publish(ctx, deadletter.Plan{DryRun: d.dryRun, OnFailure: func(e *deadletter.Entry, why error) {
		if len(reported) < maxAdvisedDiscards {
			reported = append(reported, e.Location.String())
		}
		first = cmp.Or(first, why)
		fmt.Fprintf(d.out, "cannot publish %s: %s\n", e, quote.Terminal(why.Error()))
	}})

	failed := result.Unpublishable + result.Refused
	fmt.Fprintf(d.out, "%s %s, %d cannot be published\n", quote.Count(result.Published, "dead letter"), verb, failed)
	if result.Blocked > 0 {
		fmt.Fprintf(d.out, "%s for an earlier one, so that the order is preserved\n",
			quote.Counted(result.Blocked, "dead letter waits", "dead letters wait"))
	}
	for _, warning := range q.SinkWarnings {
		fmt.Fprintln(d.err, "warning:", warning)
	}
	if !d.dryRun && ctx.Err() == nil && (err == nil || result.Published > 0) {
		source := &operate.FixSource{Config: q.cfg, Sources: q.sources, Progress: new(outboxread.Progress)}
		rows := d.markRedriven(ctx, q.cfg, q.Queue)
		rows += d.settleRows(ctx, q.running, source, fix.Published{Redriven: true})
		if rows > 0 {
			fmt.Fprintf(d.out, "%s marked as published or deleted\n", quote.Count(rows, "row"))
		}
	}

	endRepair(status.Repair{Published: int64(result.Published)})

	fails := result.Refused > 0 || failed > 0 && !d.dryRun
	if err != nil || !fails {
		return err
	}
	// Not --unpublishable, which would also give up those that arrive in the meantime.
	return fmt.Errorf("%s pending: %v; correct the rows, their rule or their topic, and run: %s; "+
		"or discard %s with: %s %s",
		quote.Counted(failed, "dead letter stays", "dead letters stay"), first, d.commandLine("fix", q.cfg.Name),
		quote.Count(len(reported), "row"), q.discard, strings.Join(reported, " "))
}

// beginRepair lets the log of a running relay show what becomes of the queue's dead letters. Call end after the relay
// has counted them again. end sets Resolved itself.
func (d *deadLetters) beginRepair(q deadLetterQueue) (end func(status.Repair)) {
	listedID := func() (id string, known bool) {
		st, err := q.running.Status()
		if err != nil {
			return "", false
		}
		for _, p := range st.Problems {
			if p.Code == problem.DeadLetters && p.Topic == q.topic {
				return p.ID, true
			}
		}
		return "", !slices.Contains(st.Checking, problem.DeadLetters)
	}

	id, _ := listedID()
	if d.dryRun || id == "" {
		return func(status.Repair) {}
	}
	send := q.running.beginRepair(id)
	return func(r status.Repair) {
		id, known := listedID()
		r.Resolved = known && id == ""
		send(r)
	}
}

// markRedriven only warns of errors, because the records are published.
func (a *cli) markRedriven(ctx context.Context, cfg *config.Config, q *redrive.Queue) (rows int64) {
	marked, err := setup.MarkRedriven(ctx, cfg, q)
	if err != nil {
		fmt.Fprintf(a.err, "warning: cannot mark the rows of published dead letters: %s; run redrive again to mark them\n",
			quote.Terminal(err.Error()))
	} else if marked.Unmatched > 0 {
		fmt.Fprintf(a.err, "warning: %s no failed row; if the relay has not marked the rows as failed yet, "+
			"run redrive again later; otherwise the rows were changed or deleted, or their records contain the commit time "+
			"or a column that marking changes\n",
			quote.Counted(marked.Unmatched, "published dead letter matches", "published dead letters match"))
	}
	if marked.Ambiguous > 0 {
		fmt.Fprintf(a.err, "warning: %s failed: an identical record was published, but it has no id header, "+
			"so it may belong to another row\n",
			quote.Counted(marked.Ambiguous, "row stays", "rows stay"))
	}
	if marked.Unconfirmed > 0 {
		fmt.Fprintf(a.err, "warning: %s failed: the offset of group %s is past their dead letters, "+
			"but that does not prove that they were published, because another tool moved it, "+
			"or Kafka has removed dead letters; look for each row's record in its topic, insert the missing rows again, "+
			"then delete the failed rows\n",
			quote.Counted(marked.Unconfirmed, "row stays", "rows stay"), quote.Terminal(deadletter.Group(cfg.Name)))
	}
	return int64(marked.Rows)
}

func (d *deadLetters) discard(ctx context.Context, q deadLetterQueue) error {
	verb := "discarded"
	if d.dryRun {
		verb = "would be discarded"
	}
	endRepair := d.beginRepair(q)
	names, err := q.Resolve(ctx, d.selection, deadletter.Discarded, d.dryRun)
	if !d.dryRun && len(names) > 0 {
		fix.Recount(ctx, q.running, problem.DeadLetters)
	}
	endRepair(status.Repair{Discarded: int64(len(names))})
	for _, name := range names {
		fmt.Fprintln(d.out, name, verb)
	}
	fmt.Fprintf(d.out, "%s %s\n", quote.Count(len(names), "dead letter"), verb)
	return err
}
