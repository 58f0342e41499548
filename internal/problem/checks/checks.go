// Package checks has the result of a check, and the id by which code tells checks apart.
package checks

import (
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// Part is the part of a relay that a check is about.
type Part uint8

// The parts. Other is any part that nothing is decided by.
const (
	Other Part = iota
	Relay
	Source
	Kafka
	Registry
	Checkpoint
	Spool
	Marking
)

// Names of the checks that something is decided by.
const (
	Login   = "login"
	Table   = "table"   // one table fits its rules, or its after_publish
	Tables  = "tables"  // a pattern matches tables
	Brokers = "brokers" // the cluster responds
	Topics  = "topics"  // the topics could be looked at
	ACLs    = "ACLs"    // the brokers say what they deny
	Schema  = "schema"  // a rule's subject is in the registry

	RowTopics  = "row topics"  // the topics of recent rows could be read from MySQL
	Position   = "position"    // the checkpoint can be read
	Coverage   = "coverage"    // the audit can read the rows
	CoverageOf = "coverage of" // which rows of one table it reads
	SnapshotOf = "snapshot of" // a snapshot can read one table
)

// ID identifies a check. It does not depend on what was found, or on how that is displayed.
type ID struct {
	Part    Part
	Name    string
	Subject string // such as a table; may be empty
}

// Is reports whether id is that of the named check of a part, with any subject.
func (id ID) Is(part Part, name string) bool { return id.Part == part && id.Name == name }

// Label returns the usual displayed name.
func (id ID) Label() string { return strings.TrimSuffix(id.Name+" "+id.Subject, " ") }

// State grades a result, in the words of the check command.
type State string

// The states.
const (
	OK      State = "ok"
	Warning State = "warning"
	Failed  State = "failed"
	Unknown State = "unknown"
)

// Result is a problem and a state. Its Reason is the name of the check. If the state is OK, What says what was found.
type Result struct {
	problem.Problem

	State State
	// Tolerated is set for a failure in spite of which a relay would publish.
	Tolerated bool
}

// New returns the result of the named check. subject may be empty.
func New(state State, name, subject, what string, steps ...problem.Step) Result {
	return Result{State: state, Problem: problem.Problem{Reason: name, Subject: subject, What: what, Steps: steps}}
}

// Failure returns the result of a check that ended with err, with the steps that err has.
func Failure(name, subject string, err error) Result {
	p := problem.From("", err)
	return New(Failed, name, subject, p.What, p.Steps...)
}

// RemedyAndCommands returns steps as the released fields of an item. A command stays in the remedy too, unless it is the only one
// and comes last. One that gives up rows is only there, beside the text that says so.
func RemedyAndCommands(steps problem.Steps) (remedy string, commands []string) {
	for _, step := range steps {
		if step.Command != "" && step.Kind != problem.GiveUp {
			commands = append(commands, step.Command)
		}
	}
	if last := len(steps) - 1; len(commands) == 1 && steps[last].Command == commands[0] {
		steps = append(steps[:last:last], problem.Do(steps[last].Text))
	}
	return steps.Line(), commands
}

// InitStep returns the step for a table that does not fit its rule.
func InitStep(table string) problem.Step {
	return problem.Run(problem.Fix, "let init write a rule for these columns", "outbox-relay init "+quote.Shell(table))
}

// PatternRenameAdvice returns the end of the advice for a new rule without from. Only a pattern needs it, since the rule of a
// single table follows a rename by itself.
func PatternRenameAdvice(pattern bool) string {
	if !pattern {
		return ""
	}
	return "; if tables are renamed into this pattern, set latest, and keep their old rule until the last is renamed"
}
