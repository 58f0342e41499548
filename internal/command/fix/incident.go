package fix

import (
	"context"
	"errors"
	"fmt"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// incident is the work on one problem.
type incident struct {
	*Job

	status  *relay.Status
	problem problem.Problem
	result  Result
	// hasPoison is set once a repair has left rows that it cannot publish.
	hasPoison bool
}

// Result is the JSON of fix, for one problem.
type Result struct {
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
		Recount(ctx, in.Relay, problem.RowsPending)
	}
	r := &in.result
	r.Source, r.ID, r.Code, r.Closed, r.DryRun = in.Config.Name, in.problem.ID, in.problem.Code, err == nil, in.DryRun
	if open, ok := errors.AsType[*openError](err); ok {
		r.Why, r.Steps, err = open.why, open.steps, nil
		in.say("%s stays open: %s.", r.ID, r.Why)
		in.Operator.ShowSteps(r.Steps)
	} else if err == nil {
		in.say("%s is closed.", r.ID)
	}
	return errors.Join(err, in.Operator.Report(*r, err))
}

func (in *incident) say(format string, args ...any) {
	in.Operator.Say(fmt.Sprintf(format, args...))
}

// named reports whether the operator has chosen this problem by its id.
func (in *incident) named() bool { return in.ID != "" }

// agree shows what is about to be changed. It returns nil if that may go ahead.
func (in *incident) agree(ctx context.Context, format string, args ...any) error {
	plan := fmt.Sprintf(format, args...)
	in.result.Plan = append(in.result.Plan, plan)
	in.say("Plan: %s.", plan)
	if in.DryRun {
		return errDryRun
	}
	agrees, err := in.Operator.Agrees(ctx)
	if err == nil && !agrees {
		return staysOpen("you have declined")
	}
	return err
}

// step returns a step that runs fix for this problem, with more flags.
func (in *incident) step(kind problem.Kind, text, flags string) problem.Step {
	command := "outbox-relay fix " + quote.Shell(in.problem.ID) + flags
	return problem.Run(kind, text, in.Complete(command))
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

// dismiss closes the problem, or a part of it.
func (in *incident) dismiss(ctx context.Context, id string) error {
	return in.Relay.Dismiss(ctx, id)
}

// conclude closes the problem unless there is a doubt, which only --give-up overrides.
func (in *incident) conclude(ctx context.Context, doubt string) error {
	var err error
	switch {
	case doubt != "" && !in.GiveUp && in.hasPoison:
		return staysOpen(doubt, in.correctStep(), in.giveUpStep("to do without the rows, run"))
	case doubt != "" && !in.GiveUp:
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
