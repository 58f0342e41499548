package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/readback/verify"
)

// errUnproved ends a verify that found nothing wrong but could not check everything.
var errUnproved = errors.New("nothing was found missing or different, but some rows could not be checked")

// deletedUnchecked is errUnproved after a repair that has published all that it could find.
type deletedUnchecked struct{}

func (deletedUnchecked) Error() string {
	return "the selected rows that are still in the tables are now in Kafka; rows that were deleted earlier cannot be " +
		"checked"
}

func (deletedUnchecked) Unwrap() error { return errUnproved }

// verification holds the flags and the outcome of verify.
type verification struct {
	historyCommand

	from, partition string
	loss            string
	noted           []string // before the repair
	tally           verify.CrossSourceTally
	repair, all     bool
	strict          bool
	wrong, unproved bool
	onlyDeleted     bool // a repair has left no doubt but that about deleted rows
}

func (a *cli) verifyCommand() *cobra.Command {
	v := &verification{cli: a, removedTables: true}
	c := &cobra.Command{
		Use: "verify [DATABASE.TABLE...]", Short: "Check that outbox rows have reached Kafka", Args: a.tableArgs,
		Long: `Check that outbox rows have reached Kafka. Use --since to choose how far back to check.

verify lists each row that is missing from Kafka, that has different content there, or that could not be
checked (unknown). It then prints the number of rows with each status, the number of duplicates, and the
range that was covered. Each row is compared using the rules that applied when it was published. To publish
the missing and different rows, add --repair.

It reads the tables, the checkpoint, the topics and, for deleted rows, the binlog. It changes nothing unless
you pass --repair, and it is safe to use while the relay is running.

Exit codes: 0 nothing is missing or different, 1 rows are missing or different, 6 some or all rows could
not be checked, for example because a server is unreachable, 64 usage, 78 configuration.`,
		Example: `  outbox-relay verify --since 2h
  outbox-relay verify --ids 4700..4800 --repair
  outbox-relay verify --table app.outbox_events --partition p1`,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := v.checkFlags(); err != nil {
				return usageError{err}
			}
			defer v.tally.Close()
			err := v.each(c, v.verify)
			if err == nil {
				err = v.conclude()
			}
			if err != nil && v.wrong {
				return badNews{err}
			}
			return err
		},
	}
	v.commonFlags(c)
	v.rangeFlags(c)
	c.Flags().StringVar(&v.from, "from", string(verify.FromAuto), "where to read rows: auto, table, binlog or both")
	c.Flags().StringVar(&v.partition, "partition", "",
		"check only this partition of the MySQL table. Exit code 0 means that it is safe\n"+
			"to drop: its rows are in Kafka, and no more rows can be added to it")
	c.Flags().StringVar(&v.loss, "loss", "", "check only the rows of the possible losses with this id or reason")
	c.Flags().BoolVar(&v.all, "all", false, "list every row that is not delivered, and every row that has duplicates")
	c.Flags().BoolVar(&v.repair, "repair", false,
		"publish the missing and different rows (out of order), then check again. Needs a\n"+
			"selection such as --since or --ids, with at most 2,000,000 rows to publish. If\n"+
			"after_publish marks rows, this marks every selected row that is in Kafka. If it\n"+
			"deletes rows, this can delete failed rows that are due and are in Kafka")
	c.Flags().BoolVar(&v.strict, "strict", false,
		"also count a row as missing if you skipped it, if an earlier rule ignored it, or\n"+
			"if it is older than the first start (before_start) or the stored rules\n"+
			"(before_history). Add --repair to publish such rows")
	c.Flags().BoolVar(&v.debezium, "debezium", false,
		"before a migration, compare what the relay would publish with what Debezium has\n"+
			"published, including the partitions. Needs --until, but no checkpoint")
	return c
}

func (v *verification) checkFlags() error {
	from := verify.From(v.from)
	switch {
	case from != verify.FromAuto && from != verify.FromTable && !from.NeedsBinlog():
		return fmt.Errorf("--from must be auto, table, binlog or both, not %q", from)
	case v.debezium && (v.repair || from == verify.FromTable || from == verify.FromBoth ||
		v.partition+v.selection.Where != ""):
		return errors.New("--debezium only reads the binlog; leave out --repair, --from, --where and --partition")
	case v.debezium && v.until == "":
		return errors.New("--debezium needs an end time that Debezium has already reached; add, for example, --until 1m")
	case from.NeedsBinlog() && v.selection.Where != "":
		return errors.New("--where cannot select rows from the binlog; leave out --from")
	case v.partition != "" && (from.NeedsBinlog() || v.since+v.until+v.selection.Where != ""):
		return errors.New("--partition checks the whole partition; leave out --since, --until, --where and --from")
	case v.partition != "" && v.ids != "":
		return errors.New("--partition checks the whole partition; leave out --ids")
	case v.loss != "" && v.since+v.until+v.selection.Where+v.ids+v.partition+v.table != "":
		return errors.New("--loss already selects the rows; leave out --since, --until, --where, --ids, " +
			"--table and --partition")
	case v.repair && !v.selectsRows():
		return errors.New("--repair needs a range: add --since, --ids or --where")
	}
	return nil
}

// selectsRows reports whether the flags narrow the rows enough for a repair.
func (v *verification) selectsRows() bool {
	return v.since+v.selection.Where+v.partition+v.ids+v.loss != ""
}

// conclude returns the result of all sources.
func (v *verification) conclude() error {
	shortfall, err := v.tally.Shortfall(context.Background())
	if err != nil {
		return err
	}
	if shortfall != "" {
		v.unproved = true
		printEscaped(v.err, "note: "+shortfall)
	}
	if v.partition != "" && !v.asJSON {
		verdict := " is safe to drop"
		if v.wrong || v.unproved {
			verdict = " is NOT safe to drop"
		}
		printEscaped(v.out, "partition "+v.partition+verdict)
	}
	switch {
	case v.wrong:
		return errReported
	case v.unproved && v.onlyDeleted && len(v.sources) == 1:
		return deletedUnchecked{}
	case v.unproved:
		return errUnproved
	}
	return nil
}

// shownReport is the JSON of verify, without its findings.
type shownReport struct {
	shownRange
	*verify.Report

	Repaired    *int64         `json:"repaired,omitempty"`
	AfterRepair *verify.Report `json:"after_repair,omitempty"`
}

func (v *verification) verify(ctx context.Context, source *inspect.Inspector) error {
	q := verify.Request{
		Selection: v.selection, From: verify.From(v.from), Partition: v.partition, Debezium: v.debezium,
		ListedStatuses: []verify.Status{verify.Missing, verify.Different, verify.Unknown, verify.BeforeHistory},
		Strict:         v.strict, PreparesMarking: v.repair,
	}
	if v.partition != "" {
		q.ListedStatuses = append(q.ListedStatuses, verify.Skipped, verify.DeadLettered)
	}
	if v.all {
		q.ListedStatuses = slices.DeleteFunc(verify.Statuses(), func(s verify.Status) bool { return s == verify.Delivered })
		q.ListedStatuses = append(q.ListedStatuses, verify.Duplicate)
	}
	v.noted = nil
	began := time.Now()
	shown := shownReport{shownRange: v.shownRange(source)}
	compare := func() (*verify.Report, error) { return source.Verifier(v.sources).Verify(ctx, q) }
	var err error
	if v.loss != "" {
		q.Selection, err = source.Verifier(v.sources).SelectLoss(ctx, q.Selection, v.loss)
		if err != nil {
			return err
		}
	}
	if shown.Report, err = withProgress(&v.historyCommand, compare); err != nil {
		return err
	}
	defer shown.Close()
	err = v.printReport(ctx, shown.Report, shown.text())
	if err == nil && v.repair && shown.Repairable > 0 {
		if shown.Repaired, err = v.repairRows(ctx, shown.Report); err == nil {
			shown.AfterRepair, err = withProgress(&v.historyCommand, compare)
		}
		if err == nil {
			defer shown.AfterRepair.Close()
			err = v.printReport(ctx, shown.AfterRepair, " after the repair")
		}
	}
	last := cmp.Or(shown.AfterRepair, shown.Report)
	if err == nil && v.repair {
		v.settle(ctx, source, last, shown.Repaired, began)
	}
	outdated := shown.AfterRepair == nil && shown.Repaired != nil && *shown.Repaired == shown.Repairable
	v.wrong = v.wrong || !outdated && last.Counts[verify.Missing]+last.Counts[verify.Different] > 0
	v.unproved = v.unproved || last.Counts[verify.Unknown] > 0 || last.Incomplete
	err = cmp.Or(err, v.tally.Add(ctx, last))
	if v.asJSON {
		return cmp.Or(err, v.printJSON(ctx, shown))
	}
	return err
}

// settle follows a repair: it marks the delivered rows and ends the problems about them. published is nil if there was
// nothing to publish, so that the operator was not asked.
func (v *verification) settle(
	ctx context.Context, source *inspect.Inspector, r *verify.Report, published *int64, began time.Time,
) {
	if published == nil && !v.yes {
		if r.MarkableCount() == 0 || !isTerminal(os.Stdin) {
			return
		}
		fmt.Fprintf(v.err, "Delivered rows to mark as published: %d.\n", r.MarkableCount())
		if !confirm(ctx, v.err) {
			return
		}
	}
	n, err := withProgress(&v.historyCommand, func() (int64, error) { return r.MarkDelivered(ctx) })
	if err != nil {
		printEscaped(v.err, "warning: cannot mark the delivered rows as published: "+err.Error())
	}
	if n > 0 && !v.asJSON {
		fmt.Fprintf(v.out, "delivered rows marked as published: %d\n", n)
	}
	v.settlePublished(ctx, source, began)
	if published != nil && r.Incomplete && r.Counts[verify.Unknown] == 0 && len(r.IncompleteReasons) == 0 {
		v.onlyDeleted = true
	}
}

// repairRows returns nil if the repair did not begin.
func (v *verification) repairRows(ctx context.Context, r *verify.Report) (*int64, error) {
	if err := r.CheckRepair(); err != nil {
		return nil, err
	}
	fmt.Fprintf(v.err, "Rows to publish: %d. They will arrive out of order, after any newer rows with the same keys.\n",
		r.Repairable)
	if r.Counts[verify.Different] > 0 {
		fmt.Fprintln(v.err, "Rows that are different will be published with their current values, "+
			"under ids that consumers have already seen.")
	}
	if err := v.approve(ctx); err != nil {
		return nil, err
	}
	n, err := withProgress(&v.historyCommand, func() (int64, error) { return r.Repair(ctx) })
	if !v.asJSON {
		fmt.Fprintf(v.out, "published %d of %d\n", n, r.Repairable)
	}
	if r.MarkErr != nil {
		printEscaped(v.err, "warning: cannot mark the repaired rows as published; run this command again to mark them: "+
			r.MarkErr.Error())
	}
	return &n, err
}

func (v *verification) printReport(ctx context.Context, r *verify.Report, scope string) error {
	if v.asJSON {
		return nil
	}
	out := bufio.NewWriter(v.out)
	err := r.Each(ctx, func(f verify.Finding) error {
		where := "topic " + cmp.Or(f.Topic, "none")
		if f.Record != nil {
			where = f.Record.String()
		}
		printEscaped(out, fmt.Sprintf("%-9s %s id %s (%s): %s", f.Status.Words(), f.Table, f.ID, where, f.Detail))
		return nil
	})
	fmt.Fprintf(out, "rows checked%s: %d\n", scope, r.Rows)
	for _, s := range verify.Statuses() {
		if n := r.Counts[s]; n > 0 || s == verify.Missing || s == verify.Different {
			fmt.Fprintf(out, "  %-14s %d\n", s.Words(), n)
		}
	}
	fmt.Fprintln(out, "duplicate records:", r.Duplicates)
	for _, line := range r.Covered {
		printEscaped(out, "covered: "+line)
	}
	for _, note := range r.Notes {
		if !slices.Contains(v.noted, note) {
			printEscaped(out, "note: "+note)
		}
	}
	v.noted = r.Notes
	switch {
	case r.Repairable == 0 || v.repair:
	case v.selectsRows():
		fmt.Fprintln(out, "To publish the missing and different rows, add --repair.")
	default:
		fmt.Fprintln(out, "To publish the missing and different rows, add --repair, with --since, --ids or --where.")
	}
	return cmp.Or(err, out.Flush())
}

// printJSON streams the findings into the object, since they may not fit in memory.
func (v *verification) printJSON(ctx context.Context, shown shownReport) error {
	head, err := json.Marshal(shown)
	if err != nil {
		return err
	}
	out, separator := bufio.NewWriter(v.out), ""
	fmt.Fprintf(out, `%s,"findings":[`, head[:len(head)-1])
	err = shown.Each(ctx, func(f verify.Finding) error {
		text, err := json.Marshal(f)
		fmt.Fprintf(out, "%s%s", separator, text)
		separator = ","
		return err
	})
	fmt.Fprintln(out, "]}")
	return cmp.Or(err, out.Flush())
}
