// Package problem defines how the relay describes anything that needs an operator. A Problem says what happened, and
// has the Steps that resolve it. Any package can create problems. [List] then merges them into the list that `status`,
// the status page and `fix` use.
//
// The parts of a problem remain separate values until they are printed, and no code makes a decision based on their
// text. Texts are written like Go errors, in lower case and without a full stop, so that they can be joined into one
// line.
package problem

import (
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/support/quote"
)

// Problem is one cause, together with its effects and the steps that resolve it. Its exported methods return modified
// copies.
//
// The fields without a JSON name exist only in the process that has created the problem. They tell [List] how to merge
// problems, and tell [Problem.WithFix] which `fix` commands to offer.
type Problem struct {
	// ID is a short identifier that stays the same across a restart and a failover. [List] assigns it, unless the problem
	// already has an id, as a problem that is stored in the checkpoint does.
	ID   string `json:"id"`
	Code Code   `json:"code"`
	// Reason refines Code. It is the reason for a halt, a stall or a possible loss, or the name of a check.
	Reason string `json:"reason,omitempty"`
	// What says what happened and where. It contains no advice.
	What string `json:"what"`
	// Blocks is set if some or all publishing has stopped.
	Blocks bool      `json:"blocks_publishing"`
	Since  time.Time `json:"since,omitzero"`
	Topic  string    `json:"topic,omitempty"`
	Rows   Rows      `json:"rows,omitzero"`
	// Effects describe the consequences of this problem, in addition to the general sentences of [Problem.Impact].
	Effects []string `json:"effects,omitempty"`
	Steps   Steps    `json:"steps,omitempty"`

	// Subject distinguishes problems that have the same code, reason and topic. It is often a table's name. The ID is
	// computed from it, so it must not contain counts or times.
	Subject string `json:"-"`
	// Follows has the codes of the problems that can cause this problem. If a problem with one of these codes exists,
	// [List] shows this problem as one of its effects instead of listing it separately.
	Follows []Code `json:"-"`
	// AsEffect, if set, is shown instead of What when this problem is listed as an effect. It does not repeat the cause.
	AsEffect string `json:"-"`
	// Includes has the codes of the problems that were merged into this problem.
	Includes []Code `json:"-"`
	// Latent is set for a condition that may still turn out to be brief, such as a connection that has just failed. [List]
	// shows a latent problem only if it is the cause of a problem that is not latent.
	Latent bool `json:"-"`
	// Locked is set if the cause is a wait for a lock in MySQL ([ErrLocked]).
	Locked bool `json:"-"`
	// Login is set if the cause is a failed login to MySQL.
	Login *FailedLogin `json:"-"`
	// Restored is set if the relay has halted because the server was restored or its binlog was reset.
	Restored bool `json:"-"`
	// Waited is how long the oldest row has been waiting for a stalled topic.
	Waited time.Duration `json:"-"`
	// Countable is set for a halt or a stall if `fix` can count all the affected rows in advance, and can therefore
	// publish or discard them in one run.
	Countable bool `json:"-"`
}

// Rows describes the rows that are missing from Kafka, or may be missing, because of a problem. It has either a count
// and the first ids, or the period in which the rows were committed.
type Rows struct {
	Count    int64     `json:"count,omitempty"` // 0 if it is unknown
	Table    string    `json:"table,omitempty"`
	FirstIDs []string  `json:"first_ids,omitempty"`
	From     time.Time `json:"from,omitzero"`
	To       time.Time `json:"to,omitzero"`
}

// Implied is a special value of Problem.AsEffect. It adds no text to the effects of the cause, because the cause
// already implies the problem.
const Implied = "-"

// New returns a problem with a code, a description and steps.
func New(code Code, what string, steps ...Step) Problem {
	return Problem{Code: code, What: what, Steps: steps}
}

// Line returns What and the steps as a single line. It is used in logs, in errors, and in the text fields of the
// status, such as warnings.
func (p Problem) Line() string {
	if len(p.Steps) == 0 {
		return p.What
	}
	return p.What + "; " + p.Steps.Line()
}

// Lines returns the Line of each problem, escaped so that it is safe to print on a terminal.
func Lines(problems []Problem) []string {
	var lines []string
	for _, p := range problems {
		lines = append(lines, quote.Terminal(p.Line()))
	}
	return lines
}

// warningCodes are the codes that the status field warnings repeats. Scripts raise an alarm for any line in that field,
// so the field has no problem that is only a guess, such as RowsFilled.
var warningCodes = []Code{
	PublishingStuck, StandbyUnfit, TableFailing, PossibleLoss, RowsUpdated, AuditUnknown, AuditFailing, MarkingFailing,
	RetentionFailing, SourceWarning, KafkaWarning, RuleWarning,
}

// Warnings returns the lines for the status field warnings. It takes the problems before [List] has merged them,
// because a line has no effects.
func Warnings(found []Problem) []string {
	var warnings []Problem
	for _, p := range found {
		if slices.Contains(warningCodes, p.Code) {
			warnings = append(warnings, p)
		}
	}
	return Lines(warnings)
}

// After returns p with words prepended to What.
func (p Problem) After(words string) Problem {
	p.What = words + p.What
	return p
}

// Following returns p with Follows and AsEffect set, so that [List] shows p as an effect of a problem that has one of
// the codes. asEffect may be empty.
func (p Problem) Following(codes []Code, asEffect string) Problem {
	p.Follows, p.AsEffect = codes, asEffect
	return p
}

// Completed returns p with the command of each step passed through complete, which is usually [Flags.Complete].
func (p Problem) Completed(complete func(command string) string) Problem {
	p.Steps = p.Steps.Completed(complete)
	return p
}

// Kind says what a step does. It is also printed as the step's label. The kind Fix is unrelated to the command `fix`,
// whose steps have several kinds.
type Kind string

// The kinds of steps.
const (
	Fix     Kind = "fix"     // removes the cause, and loses nothing
	Find    Kind = "find"    // only reads
	Publish Kind = "publish" // publishes rows
	Finish  Kind = "finish"  // clears the problem after the other steps are done
	GiveUp  Kind = "give up" // discards rows
)

// Step is one thing that an operator can do.
type Step struct {
	Kind Kind `json:"kind"`
	// Text is the instruction, and never contains a command. If the step has a Command, Text introduces it, as in "create
	// the topic with".
	Text string `json:"text"`
	// Command is a complete, correctly quoted command for a shell or for the mysql client. It may be empty.
	Command string `json:"command,omitempty"`
	// Restarts is set if the step ends the relay's session, as a restart, a reload and a skip do. The relay omits these
	// steps while ending the session would lose rows.
	Restarts bool `json:"restarts,omitempty"`
	// ByHand is set for a manual alternative: another step does the same with less work, or this step is unlikely to
	// apply. The step appears in JSON, but [Steps.Shown] leaves it out.
	ByHand bool `json:"by_hand,omitempty"`
	// Broad is set if this one step resolves all the problems that have it, as a step that grants every missing ACL
	// resolves the problems of all topics.
	Broad bool `json:"-"`
}

// Do returns a step of the kind Fix that has no command.
func Do(text string) Step { return Step{Kind: Fix, Text: text} }

// Run returns a step with a command.
func Run(kind Kind, text, command string) Step { return Step{Kind: kind, Text: text, Command: command} }

// Restarting returns s with Restarts set.
func (s Step) Restarting() Step {
	s.Restarts = true
	return s
}

// Manual returns s with ByHand set.
func (s Step) Manual() Step {
	s.ByHand = true
	return s
}

// Line returns the step's text and command as a single line.
func (s Step) Line() string {
	if s.Command == "" || s.Text == "" {
		return s.Text + s.Command
	}
	return s.Text + ": " + s.Command
}

// Steps are the steps of a problem, in the order in which to try them. Steps that discard rows come last.
type Steps []Step

// Hint converts a plain text to a list with one step. It returns nil if text is empty.
func Hint(text string) Steps {
	if text == "" {
		return nil
	}
	return Steps{Do(text)}
}

// Line returns all steps as a single line, separated by semicolons.
func (s Steps) Line() string {
	lines := make([]string, len(s))
	for i, step := range s {
		lines[i] = step.Line()
	}
	return Join(lines...)
}

// Join joins the parts of a message with semicolons. If a part already ends with a semicolon, as an SQL statement does,
// the semicolon is not doubled.
func Join(parts ...string) string {
	parts = slices.Clone(parts)
	for i := range len(parts) - 1 {
		parts[i] = strings.TrimSuffix(parts[i], ";")
	}
	return strings.Join(parts, "; ")
}

// OneLine joins the lines of a text with semicolons.
func OneLine(text string) string { return Join(strings.Split(text, "\n")...) }

// After returns the steps with words prepended to the text of the first step.
func (s Steps) After(words string) Steps {
	s = slices.Clone(s)
	if len(s) > 0 {
		s[0].Text = words + s[0].Text
	}
	return s
}

// Completed returns the steps with each command passed through complete, which is usually [Flags.Complete].
func (s Steps) Completed(complete func(command string) string) Steps {
	s = slices.Clone(s)
	for i := range s {
		if s[i].Command != "" {
			s[i].Command = complete(s[i].Command)
		}
	}
	return s
}

// Has reports whether any step is of the given kind.
func (s Steps) Has(kind Kind) bool {
	return slices.ContainsFunc(s, func(step Step) bool { return step.Kind == kind })
}

// Shown returns the steps to display to a person. It leaves out the ByHand steps. Of the remaining steps that discard
// rows, it keeps the first step and any step that runs `outbox-relay fix`.
func (s Steps) Shown() (shown Steps) {
	for _, step := range s {
		name, _ := commandName(step.Command)
		isExtraDiscard := step.Kind == GiveUp && shown.Has(GiveUp) && name != "fix"
		if !step.ByHand && !isExtraDiscard {
			shown = append(shown, step)
		}
	}
	return shown
}

// OnlyFixesShown returns the steps with ByHand set on every step whose kind is not Fix.
func (s Steps) OnlyFixesShown() Steps {
	s = slices.Clone(s)
	for i := range s {
		s[i].ByHand = s[i].ByHand || s[i].Kind != Fix
	}
	return s
}

// OneFixCommandShown returns the steps with ByHand set on every command of the kind Fix after the first step.
func (s Steps) OneFixCommandShown() Steps {
	s = slices.Clone(s)
	for i := 1; i < len(s); i++ {
		s[i].ByHand = s[i].ByHand || s[i].Kind == Fix && s[i].Command != ""
	}
	return s
}

// WithoutRestarts returns only the steps that leave the relay's session running.
func (s Steps) WithoutRestarts() Steps {
	return slices.DeleteFunc(slices.Clone(s), func(step Step) bool { return step.Restarts })
}

// Covers reports whether p has the given code, or lists a problem with that code as its effect.
func (p Problem) Covers(code Code) bool { return p.Code == code || slices.Contains(p.Includes, code) }
