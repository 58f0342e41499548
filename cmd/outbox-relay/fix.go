package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/display"
	"outbox-relay/internal/repair/fix"
	"outbox-relay/internal/repair/redrive"
)

// errProblemsRemain ends a fix after which the operator has more to do.
var errProblemsRemain = errors.New("some problems are still open")

// fixing holds the flags of fix, and implements fix.Operator.
type fixing struct {
	historyCommand

	request fix.Request
	text    io.Writer // for messages; not standard output under --json
}

func (a *cli) fixCommand() *cobra.Command {
	f := &fixing{cli: a}
	c := &cobra.Command{
		Use: "fix [ID]", Short: "Resolve the problems that status reports",
		Long: `Resolve the problems that "outbox-relay status" reports. Pass an ID to resolve only that problem.

For each problem, fix shows what it is going to do and asks for confirmation. It then publishes the rows
that are missing from Kafka, verifies that they arrived, and clears the problem. These rows can arrive after
newer rows with the same key. It is safe to interrupt fix and run it again. Only --give-up discards rows.

If bad rows have halted the relay, correct them in their table first, and fix will publish them in their
original order. If rows have a wrong topic, correct them and pass the ID of the stall. When fix needs a
decision from you, it leaves the problem open and prints the command to run.

It writes to Kafka, and marks or deletes delivered rows as after_publish specifies. It never changes your
configuration, schemas, ACLs or topic settings. Run it on the machine of the active instance, which it
contacts at http.address. Only one fix can run at a time.

Exit codes: 0 resolved, 1 failed or refused, 7 a problem is still open, 64 usage, 78 configuration.`,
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
				return usageError{errors.New("--all needs --give-up; to publish all corrected rows, " +
					"run fix without either flag")}
			}
			if f.request.NothingDeleted && f.request.ID == "" {
				return usageError{errors.New("--nothing-deleted needs the ID of one problem")}
			}
			return a.pointToActive(f.run(), f.source)
		},
	}
	yesFlag(c, &f.yes, "accept every plan without asking; does not imply --give-up or --nothing-deleted")
	c.Flags().BoolVar(&f.request.DryRun, "dry-run", false, "show the plans and change nothing")
	c.Flags().BoolVar(&f.asJSON, "json", false, "print one JSON object per problem")
	c.Flags().BoolVar(&f.request.GiveUp, "give-up", false,
		"discard the rows that cannot be published, and resolve the problem; needs an ID.\n"+
			"For a halt, a stall or skipped rows, the rows that you have corrected are still\n"+
			"published. For rows_pending with a cleanup that deletes, this DELETEs the listed\n"+
			"rows, even if Kafka never received them")
	c.Flags().BoolVar(&f.request.All, "all", false,
		"with --give-up at a halt, also discard all later bad rows that you have not\n"+
			"corrected")
	c.Flags().BoolVar(&f.request.NothingDeleted, "nothing-deleted", false,
		"confirm that none of the rows in question were deleted; needs an ID. After a\n"+
			"binlog purge, a gap in the ids can be a rollback or a deleted event, so fix\n"+
			"asks. This flag answers that question in a script")
	sourceFlag(c, &f.source, "by default, all sources in turn")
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
	var found, remains, checking bool
	for _, cfg := range relays {
		outcome, err := f.jobOf(whole, cfg).Run(ctx)
		errs = append(errs, err)
		found, remains, checking = found || outcome.Found, remains || outcome.Remains, checking || outcome.Checking
		if errors.Is(err, errNoRelay) || ctx.Err() != nil { // the next source would fail in the same way
			break
		}
	}
	switch err := errors.Join(errs...); {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted; run the same command again to finish; if the problem's id no longer exists, " +
			"see outbox-relay status")
	case err != nil:
		return err
	case remains:
		return errProblemsRemain
	case !found && f.request.ID != "":
		return fmt.Errorf("no problem has the id %q: the problem may be resolved, may have a new id because it covers "+
			"more rows, or may belong to another instance; see outbox-relay status, and if this is a standby, "+
			"run fix on the active instance", f.request.ID)
	case !found && checking:
		f.Say("Nothing to fix so far, but the relay is still checking for problems.")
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
		CompleteCommand: f.adviceFor(whole, cfg).CompleteAdvice,
	}
}

func (f *fixing) Say(text string) { printEscaped(f.text, display.ShortLines(text)...) }

func (f *fixing) ShowProblem(p problem.Problem) {
	var b strings.Builder
	display.Message(display.Labelled(&b, 0, 12), p.ID, display.Sentence(p.What))
	fmt.Fprint(f.text, b.String())
}

func (f *fixing) ShowSteps(steps problem.Steps) {
	var b strings.Builder
	for _, step := range steps {
		display.Step(display.Labelled(&b, 0, 12), step)
	}
	fmt.Fprint(f.text, b.String())
}

func (f *fixing) Confirm(ctx context.Context) (bool, error) {
	if !f.yes && !isTerminal(os.Stdin) {
		return false, usageError{errors.New("nothing was changed, because there is no terminal on which to ask for " +
			"confirmation; add --yes")}
	}
	return f.yes || confirm(ctx, f.err), nil
}

func (f *fixing) AnswersNo(ctx context.Context, note, question string) bool {
	if f.yes || !isTerminal(os.Stdin) {
		return false
	}
	printEscaped(f.err, display.ShortLines(note)...)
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
