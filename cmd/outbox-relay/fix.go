package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/internal/repair/redrive"
)

// errProblemsRemain ends a fix after which the operator has more to do.
var errProblemsRemain = errors.New("not all problems are closed")

// fixing holds the flags of fix, and implements fix.Operator.
type fixing struct {
	historyCommand

	request fix.Request
	text    io.Writer // for messages; not standard output under --json
}

func (a *cli) fixCommand() *cobra.Command {
	f := &fixing{historyCommand: historyCommand{cli: a}}
	c := &cobra.Command{
		Use: "fix [ID]", Short: "End the problems that status lists",
		Long: `End the problem with this ID, or all that "outbox-relay status" lists. For each it shows a plan and asks.
It then publishes the rows that Kafka lacks, reads them back, marks or deletes them and closes the problem. They arrive
after newer rows of their keys. It is safe to interrupt and to repeat. Only one fix runs at a time.

If the relay has halted at bad rows, correct them in their table first. They are then published in their original order.
If rows name a wrong topic, correct them likewise, and give the ID of the stall.

Rows that were left out on purpose, and rows that Kafka has with other values, are published only if you give the ID.
A copied or restored server and a lost checkpoint need the ID too.

After a purge of the binlog, a gap in the ids may be a rollback or a deleted event. So fix asks whether anything deletes
unpublished rows. A script answers with --nothing-deleted.

Only --give-up discards rows. For a halt, a stall or skipped rows, it still publishes the rows that you have corrected.
With rows_pending and a cleanup that deletes, it DELETEs the listed rows, even if Kafka never received them.

It changes no configuration, schema, ACL or topic, and prints such a step instead. Run it beside the active relay
(http.address).

Exit codes: 0 closed, 1 failed or refused, 7 a problem is still open, 64 usage, 78 configuration.`,
		Example: `  outbox-relay fix
  outbox-relay fix 9f2c41d7 --dry-run
  outbox-relay fix 9f2c41d7 --yes --nothing-deleted`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return oneArg("fix takes at most one argument: the ID that outbox-relay status shows")(c, args)
		},
		RunE: func(_ *cobra.Command, args []string) error {
			f.request.ID = strings.Join(args, "")
			if f.request.GiveUp && f.request.ID == "" {
				return usageError{errors.New("--give-up needs the ID of one problem")}
			}
			if f.request.All && !f.request.GiveUp {
				return usageError{errors.New("--all needs --give-up; fix without flags publishes all corrected rows")}
			}
			if f.request.NothingDeleted && f.request.ID == "" {
				return usageError{errors.New("--nothing-deleted needs the ID of one problem")}
			}
			return a.pointToActive(f.run(), f.source)
		},
	}
	yesFlag(c, &f.yes, "accept the plans; this neither gives up rows nor answers a question")
	c.Flags().BoolVar(&f.request.DryRun, "dry-run", false, "show the plans and change nothing")
	c.Flags().BoolVar(&f.asJSON, "json", false, "print one JSON object per problem")
	c.Flags().BoolVar(&f.request.GiveUp, "give-up", false,
		"abandon the rows that cannot be published, and close the problem")
	c.Flags().BoolVar(&f.request.All, "all", false,
		"with --give-up at a halt, also drop the later bad rows that you have not corrected")
	c.Flags().BoolVar(&f.request.NothingDeleted, "nothing-deleted", false,
		"answer that no row in doubt was deleted, so that gaps in the ids are rollbacks")
	sourceFlag(c, &f.source, "by default all, one after the other")
	return c
}

func (f *fixing) run() error {
	whole, relays, err := f.loadSources(f.source)
	if err != nil {
		return err
	}
	f.text = f.out
	if f.asJSON {
		f.text = f.err
	}
	defer limitHistoryMemory()()
	ctx, stop := interruptible()
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	var errs []error
	var found, remains bool
	for _, cfg := range relays {
		outcome, err := f.jobOf(whole, cfg).Run(ctx)
		errs = append(errs, err)
		found, remains = found || outcome.Found, remains || outcome.Remains
		if errors.Is(err, errNoRelay) || ctx.Err() != nil { // the next source would fail in the same way
			break
		}
	}
	switch err := errors.Join(errs...); {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted; repeat the command to finish, or if its id is gone, see outbox-relay status")
	case err != nil:
		return err
	case remains:
		return errProblemsRemain
	case !found && f.request.ID != "":
		return fmt.Errorf("no problem has the id %q: it is closed, has grown, or is another instance's; "+
			"see outbox-relay status, and if this is a standby, run fix on the active one", f.request.ID)
	case !found:
		f.Say("No problems.")
	}
	return nil
}

func (f *fixing) jobOf(whole, cfg *config.Config) *fix.Job {
	source := &operate.FixSource{Config: cfg, Sources: whole.Each(), Progress: &f.progress}
	source.MarkRedriven = func(ctx context.Context, q *redrive.Queue) int64 { return f.markRedriven(ctx, cfg, q) }
	by := "fix"
	if f.request.GiveUp {
		by = "fix-give-up"
	}
	running := relayClient{whole: whole, source: cfg, by: by}
	return &fix.Job{
		Request: f.request, Config: cfg, Source: source, Operator: f,
		Relay: running, BeginRepair: running.beginRepair,
		Complete: f.adviceFor(whole, cfg).CompleteAdvice,
	}
}

func (f *fixing) Say(text string) { printEscaped(f.text, shortLines(text)...) }

func (f *fixing) ShowProblem(p problem.Problem) {
	var b strings.Builder
	printMessage(labelled(&b, 0, 12), p.ID, p.What)
	fmt.Fprint(f.text, b.String())
}

func (f *fixing) ShowSteps(steps problem.Steps) {
	var b strings.Builder
	for _, step := range steps {
		printStep(labelled(&b, 0, 12), step)
	}
	fmt.Fprint(f.text, b.String())
}

func (f *fixing) Agrees(ctx context.Context) (bool, error) {
	if !f.yes && !stdinIsTerminal() {
		return false, usageError{errors.New("nothing was changed, because there is no terminal to ask on; add --yes")}
	}
	return f.yes || confirm(ctx, f.err), nil
}

func (f *fixing) Denies(ctx context.Context, note, question string) bool {
	if f.yes || !stdinIsTerminal() {
		return false
	}
	printEscaped(f.err, shortLines(note)...)
	answer := ask(ctx, f.err, question+" [Y/n] ")
	return answer == "n" || answer == "no"
}

func (f *fixing) ShowProgress(doing string) (done func()) {
	if doing != "" {
		f.progress.Begin(doing)
	}
	return f.showProgress()
}

func (f *fixing) Report(r fix.Result, failure error) error {
	if !f.asJSON {
		return nil
	}
	if failure != nil {
		r.Why = message(failure)
	}
	return writeLine(f.out, r)
}
