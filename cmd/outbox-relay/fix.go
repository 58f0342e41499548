package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/report"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

const (
	statusPause  = 100 * time.Millisecond // between two requests for the status
	countTimeout = 20 * time.Second       // for a relay's first count of its dead letters
)

// errProblemsRemain ends a fix after which the operator has more to do.
var errProblemsRemain = errors.New("not all problems are closed")

// fixer works on one problem. It calls incident.agree before it changes anything, and returns nil once the problem is
// closed or the result of staysOpen if the operator must act.
type fixer func(*incident, context.Context) error

// fixers has the codes that fix can work on. For any other it prints the steps. See also problem.WithFix.
var fixers = map[problem.Code]fixer{
	problem.PoisonRow:      (*incident).fixHalt,
	problem.ServerCopied:   (*incident).fixCopy,
	problem.ServerRestored: (*incident).fixNotice,
	problem.CheckpointLost: (*incident).fixNotice,
	problem.Halted:         (*incident).fixHalt,
	problem.BinlogPurged:   (*incident).fixPurge,
	problem.PossibleLoss:   (*incident).fixLoss,
	problem.DeadLetters:    (*incident).fixDeadLetters,
	problem.RowsSkipped:    (*incident).fixSkipped,
	problem.RowsUpdated:    (*incident).fixUpdated,
	problem.RowsFilled:     (*incident).fixFilled,
	problem.RowsPending:    (*incident).fixPending,
	problem.AuditUnknown:   (*incident).fixUnknown,
}

// fixing holds the flags and the outcome of fix.
type fixing struct {
	history

	id             string
	dryRun, giveUp bool

	whole   *config.Config
	text    io.Writer // for messages; not standard output under --json
	remains bool
}

func (a *cli) fixCommand() *cobra.Command {
	f := &fixing{history: history{cli: a}}
	c := &cobra.Command{
		Use: "fix [ID]", Short: "End the problems that status lists",
		Long: `End the problem with this ID, or all that "outbox-relay status" lists. For each it shows a plan and asks.
It then publishes the rows that Kafka lacks, reads them back, marks them and closes the problem. They arrive after newer
rows of their keys. It is safe to interrupt and to repeat. Only one fix runs at a time.

Rows that were left out on purpose, and rows that Kafka has with other values, are published only if you give the ID.
A copied or restored server and a lost checkpoint need the ID too.
Only --give-up abandons rows, or closes a problem whose rows cannot all be checked.

It changes no configuration, schema, ACL or topic, and prints such a step instead. Run it beside the active relay
(http.address).

Exit codes: 0 closed, 1 failed or refused, 7 a problem is still open, 64 usage, 78 configuration.`,
		Example: `  outbox-relay fix
  outbox-relay fix 9f2c41d7 --dry-run
  outbox-relay fix 9f2c41d7 --give-up`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return oneArg("fix takes at most one argument: the ID that outbox-relay status shows")(c, args)
		},
		RunE: func(_ *cobra.Command, args []string) error {
			f.id = strings.Join(args, "")
			if f.giveUp && f.id == "" {
				return usageError{errors.New("--give-up needs the ID of one problem")}
			}
			return f.run()
		},
	}
	c.Flags().BoolVar(&f.yes, "yes", false, "do not ask; this never gives up rows")
	c.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the plans and change nothing")
	c.Flags().BoolVar(&f.asJSON, "json", false, "print one JSON object per problem")
	c.Flags().BoolVar(&f.giveUp, "give-up", false, "close the problem even if rows are gone or cannot be checked")
	sourceFlag(c, &f.source, "by default all, one after the other")
	return c
}

func (f *fixing) run() error {
	whole, relays, err := f.loadSources(f.source)
	if err != nil {
		return err
	}
	f.whole, f.sources, f.text = whole, whole.Each(), f.out
	if f.asJSON {
		f.text = f.err
	}
	defer limitHistoryMemory()()
	ctx, stop := interruptible()
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	var errs []error
	found := false
	for _, cfg := range relays {
		st, err := f.countedStatusOf(ctx, cfg)
		if err != nil {
			return err
		}
		if f.id == "" && st.Role != relay.RoleActive && st.Halt == nil && st.Ready {
			errs = append(errs, fmt.Errorf("this instance of %s is a standby; run fix on the active one", cfg.Name))
		} else if len(f.selected(st)) > 0 {
			found = true
			errs = append(errs, f.fixSource(ctx, cfg, st))
		}
	}
	switch err := errors.Join(errs...); {
	case err != nil:
		return err
	case f.remains:
		return errProblemsRemain
	case !found && f.id != "":
		return fmt.Errorf("no problem has the id %q: it is closed, has grown, or is another instance's; "+
			"see outbox-relay status", f.id)
	case !found:
		fmt.Fprintln(f.text, "No problems.")
	}
	return nil
}

func (f *fixing) statusOf(cfg *config.Config) (*relay.Status, error) {
	running, _, err := fetchStatus(f.whole)
	if err == nil {
		err = only(running, cfg.Name)
	}
	if err != nil {
		return nil, err
	}
	return &running.Sources[0], nil
}

// countedStatusOf waits for a relay that has just started, until it knows whether it has problems.
func (f *fixing) countedStatusOf(ctx context.Context, cfg *config.Config) (*relay.Status, error) {
	for deadline := time.Now().Add(countTimeout); time.Now().Before(deadline); {
		st, err := f.statusOf(cfg)
		if err != nil || st.Problems != nil || len(report.List(st)) > 0 {
			return st, err
		}
		if err := backoff.Sleep(ctx, statusPause); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the relay %s has not counted its dead letters; run outbox-relay dead-letter list", cfg.Name)
}

func (f *fixing) selected(st *relay.Status) []problem.Problem {
	return slices.DeleteFunc(slices.Clone(report.List(st)), func(p problem.Problem) bool {
		return f.id != "" && p.ID != f.id
	})
}

// fixSource takes the problems of one relay in turn. It asks for the list after each, since one fix may end others.
func (f *fixing) fixSource(ctx context.Context, cfg *config.Config, st *relay.Status) error {
	work := func() error {
		var errs []error
		for _, listed := range f.selected(st) {
			now, err := f.statusOf(cfg)
			if err != nil || ctx.Err() != nil {
				return errors.Join(append(errs, err, context.Cause(ctx))...)
			}
			if p, open := findProblem(now, func(p problem.Problem) bool { return p.ID == listed.ID }); open {
				in := &incident{fixing: f, cfg: cfg, status: now, problem: p}
				errs = append(errs, in.fix(ctx))
			}
		}
		return errors.Join(errs...)
	}
	if f.dryRun || !slices.ContainsFunc(f.selected(st), func(p problem.Problem) bool { return fixers[p.Code] != nil }) {
		return work()
	}
	return app.WithFixLock(ctx, cfg, work)
}

func findProblem(st *relay.Status, match func(problem.Problem) bool) (problem.Problem, bool) {
	list := report.List(st)
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i], true
	}
	return problem.Problem{}, false
}

// incident is the work on one problem.
type incident struct {
	*fixing

	cfg     *config.Config
	status  *relay.Status
	problem problem.Problem
	result  fixResult
	// hasPoison is set once a repair has left rows that it cannot publish.
	hasPoison bool
}

// fixResult is the JSON of fix.
type fixResult struct {
	Source    string        `json:"source"`
	ID        string        `json:"id"`
	Code      problem.Code  `json:"code"`
	Closed    bool          `json:"closed"`
	GaveUp    bool          `json:"gave_up"`
	DryRun    bool          `json:"dry_run"`
	Plan      []string      `json:"plan,omitempty"`
	Published int64         `json:"published"`
	Marked    int64         `json:"marked"`
	Why       string        `json:"why,omitempty"` // it is still open
	Steps     problem.Steps `json:"steps,omitempty"`
}

// openError says why a problem stays open, and what the operator can do.
type openError struct {
	why   string
	steps problem.Steps
}

func (e *openError) Error() string { return e.why }

func staysOpen(why string, steps ...problem.Step) error { return &openError{why, steps} }

var errDryRun = staysOpen("this is a dry run")

func (in *incident) fix(ctx context.Context) error {
	in.say("%s  %s", in.problem.ID, in.problem.What)
	err := in.needsOperator()
	if fix := fixers[in.problem.Code]; fix != nil {
		err = fix(in, ctx)
	}
	if err == nil { // rows that it has marked may have been listed under it
		in.recount(ctx, in.cfg.Name, problem.RowsPending)
	}
	r := &in.result
	r.Source, r.ID, r.Code, r.Closed, r.DryRun = in.cfg.Name, in.problem.ID, in.problem.Code, err == nil, in.dryRun
	if open, ok := errors.AsType[*openError](err); ok {
		r.Why, r.Steps, in.remains, err = open.why, open.steps, true, nil
		in.say("%s stays open: %s.", r.ID, r.Why)
		var b strings.Builder
		for _, step := range r.Steps {
			printStep(labelled(&b, 0, 12), step)
		}
		fmt.Fprint(in.text, b.String())
	} else if err != nil {
		r.Why = message(err)
	} else {
		in.say("%s is closed.", r.ID)
	}
	if in.asJSON {
		return errors.Join(err, writeLine(in.out, r))
	}
	return err
}

func (in *incident) say(format string, args ...any) {
	printEscaped(in.text, fmt.Sprintf(format, args...))
}

// named reports whether the operator has chosen this problem by its id.
func (in *incident) named() bool { return in.id != "" }

// agree shows what is about to be changed. It returns nil if that may go ahead.
func (in *incident) agree(ctx context.Context, format string, args ...any) error {
	plan := fmt.Sprintf(format, args...)
	in.result.Plan = append(in.result.Plan, plan)
	in.say("Plan: %s.", plan)
	switch {
	case in.dryRun:
		return errDryRun
	case in.yes:
	case !stdinIsTerminal():
		return usageError{errors.New("nothing was changed, because there is no terminal to ask on; add --yes")}
	case !confirm(ctx, in.err):
		return staysOpen("you have declined")
	}
	return nil
}

// step returns a step that runs fix for this problem, with more flags.
func (in *incident) step(kind problem.Kind, text, flags string) problem.Step {
	command := "outbox-relay fix " + quote.Shell(in.problem.ID) + flags
	return problem.Run(kind, text, in.adviceFor(in.whole, in.cfg).CompleteAdvice(command))
}

func (in *incident) giveUpStep(text string) problem.Step {
	return in.step(problem.GiveUp, text, " --give-up")
}

func (in *incident) correctStep() problem.Step {
	return in.step(problem.Publish, "correct the row, its rule or its topic, and run", "")
}

// needsOperator leaves the problem to its listed steps.
func (in *incident) needsOperator() error {
	return staysOpen("it needs a step that fix does not take", in.problem.Steps...)
}

// needsID leaves rows alone that a fix of all problems must not publish.
func (in *incident) needsID(why string) error {
	return staysOpen(why, in.step(problem.Publish, "to publish them, run", ""),
		in.giveUpStep("to do without them, run"))
}

// fixNotice closes a problem that has no rows to publish, and whose steps fix cannot check.
func (in *incident) fixNotice(ctx context.Context) error {
	if !in.named() {
		return in.needsOperator()
	}
	for _, step := range in.problem.Steps {
		if step.Kind != problem.Finish {
			in.say("First: %s", step.Line())
		}
	}
	if err := in.agree(ctx, "close the problem, since you have seen to that"); err != nil {
		return err
	}
	return in.dismiss(ctx, in.problem.ID)
}

// quiet returns the command line for the older commands that fix is made of.
func (in *incident) quiet() *cli {
	return &cli{out: io.Discard, err: in.err, file: in.file, sets: in.sets, command: in.command}
}

// dismiss closes the problem, or a part of it.
func (in *incident) dismiss(ctx context.Context, id string) error {
	return in.quiet().dismiss(ctx, id, in.cfg.Name)
}

// conclude closes the problem unless there is a doubt, which only --give-up overrides.
func (in *incident) conclude(ctx context.Context, doubt string) error {
	var err error
	switch {
	case doubt != "" && !in.giveUp && in.hasPoison:
		return staysOpen(doubt, in.correctStep(), in.giveUpStep("to do without the rows, run"))
	case doubt != "" && !in.giveUp:
		return staysOpen(doubt, in.giveUpStep("to accept that, run"))
	case doubt != "":
		err = in.agree(ctx, "give up and close the problem (%s)", doubt)
	case len(in.result.Plan) == 0:
		err = in.agree(ctx, "close the problem, since Kafka has its rows")
	}
	if err == nil {
		err = in.dismiss(ctx, in.problem.ID)
	}
	in.result.GaveUp = err == nil && doubt != ""
	return err
}
