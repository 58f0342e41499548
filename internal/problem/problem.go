// Package problem is the one form of everything that needs an operator: what happened, and the steps that end it.
// The parts stay separate values until they are printed, and no code decides anything from their text.
package problem

import (
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/support/quote"
)

// Problem is one cause, with what follows from it and the steps that end it. Its methods return copies.
type Problem struct {
	// ID is short, and stays the same across a restart and a takeover. See [List].
	ID   string `json:"id"`
	Code Code   `json:"code"`
	// Reason narrows Code. It is the reason of a halt, a stall or a possible loss, or the name of a check.
	Reason string `json:"reason,omitempty"`
	// What says what happened and where, without advice.
	What string `json:"what"`
	// Blocks reports whether some or all publishing has stopped.
	Blocks bool      `json:"blocks_publishing"`
	Since  time.Time `json:"since,omitzero"`
	Topic  string    `json:"topic,omitempty"`
	Rows   Rows      `json:"rows,omitzero"`
	// Effects are what follows from the problem, in addition to its [Problem.Impact].
	Effects []string `json:"effects,omitempty"`
	Steps   Steps    `json:"steps,omitempty"`

	// Subject tells problems of one code, reason and topic apart, such as by their table. It is part of the ID, so it
	// must not contain counts or times.
	Subject string `json:"-"`
	// Follows are the codes of the problems that would explain this one. [List] then puts it under such a problem.
	Follows []Code `json:"-"`
	// AsEffect replaces What when the problem is listed under another. It does not repeat the cause.
	AsEffect string `json:"-"`
	// Includes has the codes of the problems that are listed under this one.
	Includes []Code `json:"-"`
	// Latent is set for a cause that may still be brief. [List] keeps it only if it explains another problem.
	Latent bool `json:"-"`
	// Locked is set if the cause is [ErrLocked].
	Locked bool `json:"-"`
	// Login is the cause, if that is a failed login.
	Login *FailedLogin `json:"-"`
	// Restored is set for a halt at a server whose history was restored or reset.
	Restored bool `json:"-"`
	// Waited is how long the oldest of the rows has waited for a stalled topic.
	Waited time.Duration `json:"-"`
	// Countable is set for a halt or a stall whose rows fix can count, and so end together.
	Countable bool `json:"-"`
}

// Rows are the rows that Kafka lacks, or may lack, because of a problem: a count and the first ids, or a period.
type Rows struct {
	Count    int64     `json:"count,omitempty"` // 0 if it is unknown
	Table    string    `json:"table,omitempty"`
	FirstIDs []string  `json:"first_ids,omitempty"`
	From     time.Time `json:"from,omitzero"`
	To       time.Time `json:"to,omitzero"`
}

// Implied is the AsEffect of a problem that adds nothing to its cause.
const Implied = "-"

// New returns a problem with only its main parts.
func New(code Code, what string, steps ...Step) Problem {
	return Problem{Code: code, What: what, Steps: steps}
}

// Line returns What and the steps as one message, for logs, errors and the released text fields.
func (p Problem) Line() string {
	if len(p.Steps) == 0 {
		return p.What
	}
	return p.What + "; " + p.Steps.Line()
}

// Lines returns the Line of each problem, safe to print.
func Lines(problems []Problem) []string {
	var lines []string
	for _, p := range problems {
		lines = append(lines, quote.Terminal(p.Line()))
	}
	return lines
}

// FromLines returns for each line the problem that it was written from, or else one without steps. Such lines come from
// sources and sinks that know only the released text fields.
func FromLines(lines []string, known []Problem, code Code) []Problem {
	byLine := make(map[string]Problem, len(known))
	for _, p := range known {
		byLine[quote.Terminal(p.Line())] = p
	}
	var problems []Problem
	for _, line := range lines {
		p, ok := byLine[quote.Terminal(line)]
		if !ok {
			p = Problem{Code: code, What: line}
		}
		problems = append(problems, p)
	}
	return problems
}

// After returns p with words before What.
func (p Problem) After(words string) Problem {
	p.What = words + p.What
	return p
}

// Following returns p as a problem that those of the codes explain. asEffect may be empty.
func (p Problem) Following(codes []Code, asEffect string) Problem {
	p.Follows, p.AsEffect = codes, asEffect
	return p
}

// Completed returns p with each command passed through complete.
func (p Problem) Completed(complete func(command string) string) Problem {
	p.Steps = p.Steps.Completed(complete)
	return p
}

// Kind says what a step does. It is also the step's label.
type Kind string

const (
	Fix     Kind = "fix"     // removes the cause, and loses nothing
	Find    Kind = "find"    // only reads
	Publish Kind = "publish" // sends rows
	Finish  Kind = "finish"  // closes the problem after the other steps
	GiveUp  Kind = "give up" // abandons rows
)

// Step is one thing that an operator can do.
type Step struct {
	Kind Kind `json:"kind"`
	// Text is an instruction without a command. If there is a Command, Text leads up to it, as "create it with" does.
	Text string `json:"text"`
	// Command is whole and quoted, for a shell or for the mysql client.
	Command string `json:"command,omitempty"`
	// Restarts is set if the step ends the relay's session, as a restart, a reload and a skip do.
	Restarts bool `json:"restarts,omitempty"`
	// ByHand is set if another step does the same with less work, or if the step is unlikely to apply. [Steps.Shown]
	// leaves such a step out.
	ByHand bool `json:"by_hand,omitempty"`
	// Broad is set if the step resolves every problem that has it, such as the problems of all topics without an ACL.
	Broad bool `json:"-"`
}

// Do returns a Fix step without a command.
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

// Line returns the text and the command.
func (s Step) Line() string {
	if s.Command == "" || s.Text == "" {
		return s.Text + s.Command
	}
	return s.Text + ": " + s.Command
}

// Steps are in the order in which to try them. Those that give up rows come last.
type Steps []Step

// Hint returns text as the only step, or no step if it is empty.
func Hint(text string) Steps {
	if text == "" {
		return nil
	}
	return Steps{Do(text)}
}

// Line returns all steps as one message.
func (s Steps) Line() string {
	lines := make([]string, len(s))
	for i, step := range s {
		lines[i] = step.Line()
	}
	return Join(lines...)
}

// Join puts one semicolon between the parts of a message. An SQL statement brings its own.
func Join(parts ...string) string {
	parts = slices.Clone(parts)
	for i := range len(parts) - 1 {
		parts[i] = strings.TrimSuffix(parts[i], ";")
	}
	return strings.Join(parts, "; ")
}

// OneLine joins the lines of a message.
func OneLine(text string) string { return Join(strings.Split(text, "\n")...) }

// After returns the steps with words before the first one's text.
func (s Steps) After(words string) Steps {
	s = slices.Clone(s)
	if len(s) > 0 {
		s[0].Text = words + s[0].Text
	}
	return s
}

// Completed returns the steps with each command passed through complete.
func (s Steps) Completed(complete func(command string) string) Steps {
	s = slices.Clone(s)
	for i := range s {
		if s[i].Command != "" {
			s[i].Command = complete(s[i].Command)
		}
	}
	return s
}

// Has reports whether a step is of that kind.
func (s Steps) Has(kind Kind) bool {
	return slices.ContainsFunc(s, func(step Step) bool { return step.Kind == kind })
}

// Shown returns the steps for a screen: none by hand, and of those that give up only the first and those of fix.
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

// OnlyFixesShown returns the steps with ByHand set for all that are not of the kind Fix.
func (s Steps) OnlyFixesShown() Steps {
	s = slices.Clone(s)
	for i := range s {
		s[i].ByHand = s[i].ByHand || s[i].Kind != Fix
	}
	return s
}

// WithoutRestarts returns the steps that leave the relay's session running.
func (s Steps) WithoutRestarts() Steps {
	return slices.DeleteFunc(slices.Clone(s), func(step Step) bool { return step.Restarts })
}
