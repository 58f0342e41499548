package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/repair/replay"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// replaying holds the flags of replay.
type replaying struct {
	historyCommand

	request replay.Request
	from    string
	dryRun  bool
	updated bool
}

func (a *cli) replayCommand() *cobra.Command {
	r := &replaying{cli: a}
	c := &cobra.Command{
		Use: "replay", Short: "Publish past outbox rows again", Args: noArgs,
		Long: `Publish past outbox rows again, for example to rebuild a consumer's state. Select the rows with --since,
--ids or --where. Consumers will receive duplicates, mixed with new records.

The rows are published under the current rules, and keep their ids, keys and order. If a row cannot be sent,
replay continues, and at the end lists all such rows with the command that publishes them.
Each replayed record has the header ` +
			republish.Header + `.

It counts the rows, asks for confirmation, and then writes to Kafka. It is safe to use while the relay is
running. If it publishes a dead-lettered or skipped row to the row's own topic, status stops reporting that
row, and your cleanup marks or deletes it.

Exit codes: 0 published, 1 failed or rows were left out, 64 usage, 78 configuration.`,
		Example: `  outbox-relay replay --since 2h --dry-run
  outbox-relay replay --where "aggregate_id = '17'" --from binlog --topic orders.rebuild --rate 500 --yes`,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := r.checkFlags(); err != nil {
				return usageError{err}
			}
			return r.each(c, r.replay)
		},
	}
	r.commonFlags(c)
	r.rangeFlags(c)
	c.Flags().StringVar(&r.request.Topic, "topic", "", "publish to this topic instead of the rules' topics")
	c.Flags().StringVar(&r.request.OnlyTopic, "only-topic", "", "only rows that the rules route to this topic")
	c.Flags().StringVar(&r.from, "from", "auto", "where to read rows: auto, table or binlog. With auto, "+
		"a time range is read from\n"+
		"the binlog, which includes deleted rows; --where, --ids and poll mode read the\n"+
		"table. If after_publish deletes rows, choose binlog, which accepts a --where of\n"+
		"the form \"column = 'value'\", or table, which leaves out the deleted rows")
	c.Flags().IntVar(&r.request.Rate, "rate", 0, "at most this many records per second; 0 for no limit")
	c.Flags().BoolVar(&r.dryRun, "dry-run", false, "count what would be published and change nothing")
	c.Flags().BoolVar(&r.updated, "updated", false,
		"publish the current values of the rows that status reports as updated, then\n"+
			"apply after_publish to them and clear the warning")
	return c
}

// replayOrigins are the values of --from.
var replayOrigins = map[string]replay.From{
	"auto": replay.FromAuto, "table": replay.FromTable, "binlog": replay.FromBinlog,
}

func (r *replaying) checkFlags() error {
	from, known := replayOrigins[r.from]
	r.request.From = from
	switch {
	case r.updated && r.since+r.until+r.selection.Where+r.ids+r.request.Topic+r.request.OnlyTopic != "":
		return errors.New("--updated cannot be combined with --since, --until, --ids, --where, --topic or --only-topic")
	case r.since+r.selection.Where+r.ids == "" && !r.updated:
		return errors.New("replay needs --since, --ids or --where")
	case !known:
		return fmt.Errorf("--from must be auto, table or binlog, not %q", r.from)
	case r.updated && from == replay.FromBinlog:
		return errors.New("--updated publishes the current values from the table; leave out --from")
	case r.request.Rate < 0:
		return errors.New("--rate must not be negative")
	case r.request.Topic != "":
		return router.CheckTopic([]byte(r.request.Topic))
	}
	return nil
}

// shownReplay is the JSON of replay.
type shownReplay struct {
	shownRange
	replay.Result

	DryRun bool `json:"dry_run"`
}

func (r *replaying) replay(ctx context.Context, source *inspect.Inspector) error {
	r.request.Selection = r.selection
	replayer, err := source.Replayer(r.request.Topic)
	if err != nil {
		return err
	}
	var updated *inspect.UpdatedRows
	if r.updated {
		if updated, err = source.UpdatedRows(ctx, r.selection); err != nil {
			return err
		}
		r.request.IDs = updated.Named()
		replayer.OnPublish = updated.Add
	}
	plan, err := withProgress(&r.historyCommand, func() (replay.Result, error) { return replayer.Plan(ctx, r.request) })
	if err != nil {
		return err
	}
	shown, text := shownReplay{r.shownRange(source), plan, r.dryRun}, r.out
	if r.asJSON {
		text = r.err
	}
	printReplayPlan(text, shown)
	began := time.Now()
	if !r.dryRun && plan.Records > 0 {
		if err := r.approve(ctx); err != nil {
			return err
		}
		shown.Result, err = withProgress(&r.historyCommand, func() (replay.Result, error) {
			return replayer.Run(ctx, r.request)
		})
		shown.Warnings = plan.Warnings
	}
	fmt.Fprintln(text, "records published:", shown.Published)
	acknowledged := err == nil && !r.dryRun
	r.printUnsent(text, source, shown.Unsent)
	if err == nil || errors.Is(err, replay.ErrRejected) {
		err = r.unsentError(shown.Result)
	}
	if err == nil && shown.Incomplete && !r.dryRun {
		err = errors.New("some rows that may be in the range were left out (see the warnings); " +
			"all other rows were published")
	}
	if r.updated && acknowledged {
		err = r.settleUpdated(ctx, r.relayOf(source), updated, err)
	}
	if shown.Published > 0 && r.request.Topic == "" && ctx.Err() == nil {
		r.settlePublished(ctx, source, began)
	}
	if r.asJSON {
		return cmp.Or(err, writeLine(r.out, shown))
	}
	return err
}

// unsentError returns the error of a replay that has reached its end, or nil. Poison rows do not fail a dry run.
func (r *replaying) unsentError(result replay.Result) error {
	switch {
	case r.dryRun && result.Unroutable > 0:
		return errors.New("the rows listed above would be left out")
	case !r.dryRun && len(result.Unsent) > 0:
		return errors.New("the rows listed above were left out; the rest of the replay is done")
	}
	return nil
}

// shownUnsent is how many ids precede a command that has them all.
const shownUnsent = 5

func (r *replaying) printUnsent(w io.Writer, source *inspect.Inspector, unsent []*replay.UnsentGroup) {
	advice := r.adviceFor(r.whole, source.Config())
	for _, u := range unsent {
		step := "correct the cause, and insert the rows again"
		if u.Deleted {
			step = "the table no longer has these rows"
		}
		command := u.Command(r.request)
		if r.updated { // only that marks the rows and ends their warning
			command = "outbox-relay replay --updated --table " + quote.Shell(u.Table)
		}
		if command != "" {
			step = "after you have corrected the rows, their rule or their topic, run: " + advice.CompleteAdvice(command)
		}

		ids := loss.NewIDs(u.IDs...).String()
		if commandHasIDs := command != "" && !r.updated; commandHasIDs && len(u.IDs) > shownUnsent {
			ids = loss.NewIDs(u.IDs[:shownUnsent]...).String() + ", ..."
		}
		printEscaped(w,
			fmt.Sprintf("cannot send %s of %s (%s): %s", quote.Count(len(u.IDs), "row"), u.Table, u.Reason, ids),
			"  first error: "+u.Error,
			"  "+step)
	}
	if len(unsent) > 0 {
		printEscaped(w, "If such a row is deleted, replay can send it only after a change to its rule or topic.",
			`If fix has already published a corrected row, "outbox-relay trace ID" shows its record.`)
	}
}

func printReplayPlan(w io.Writer, plan shownReplay) {
	fmt.Fprintf(w, "records to publish, from the %s%s: %d\n", plan.From, plan.text(), plan.Records)
	for _, topic := range slices.Sorted(maps.Keys(plan.Topics)) {
		fmt.Fprintf(w, "  %d to topic %s\n", plan.Topics[topic], topic)
	}
	if plan.Ignored+plan.Poison > 0 {
		fmt.Fprintf(w, "rows left out: %d ignored by the rules, %d poison\n", plan.Ignored, plan.Poison)
	}
	if plan.From == "binlog" {
		fmt.Fprintln(w, "the binlog contains rows as they were inserted, so values that were erased later will be "+
			"published again; to send the current values, use --from table")
	}
	for _, warning := range plan.Warnings {
		printEscaped(w, "warning: "+warning)
	}
}
