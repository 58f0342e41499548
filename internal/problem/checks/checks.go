// Package checks defines the results of the checks that test a relay's configuration against MySQL and Kafka. The
// `check` command prints these results. A reload and a standby also run checks, and must recognize particular results
// to decide whether the relay could publish. Each check therefore has an ID, so that no code depends on displayed text.
// The checks themselves are in other packages, mostly in internal/app/preflight.
package checks

import (
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// Part is the part of a relay that a check is about.
type Part uint8

// These are the parts that code needs to distinguish. All remaining parts are Other.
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

// These are the names of the checks that code needs to recognize. Each comment says what its check tests.
const (
	Login   = "login"
	Table   = "table"   // a table's columns fit its rules, or its after_publish
	Tables  = "tables"  // a table pattern matches at least one table
	Brokers = "brokers" // the Kafka cluster responds
	Topics  = "topics"  // the topics can be inspected
	ACLs    = "ACLs"    // the relay has the Kafka permissions that it needs
	Schema  = "schema"  // a rule's subject exists in the Schema Registry

	RowTopics  = "row topics"  // the topics of recent rows can be read from MySQL
	Position   = "position"    // the checkpoint can be read
	Coverage   = "coverage"    // the audit can read the rows
	CoverageOf = "coverage of" // which rows of one table the audit can read
	SnapshotOf = "snapshot of" // a snapshot can read one table

	Pollers   = "pollers"     // no other relay polls one table
	OldRowsOf = "old rows of" // one table has no leftover rows

	TopicExists   = "topic exists"   // a topic that recent rows use exists, or will be created
	TopicWritable = "topic writable" // the user may write to a topic that recent rows use
)

// ID identifies a check. It does not depend on the check's result, or on how the result is displayed.
type ID struct {
	Part    Part
	Name    string
	Subject string // what was checked, such as a table; may be empty
}

// Is reports whether id has the given part and name, with any subject.
func (id ID) Is(part Part, name string) bool { return id.Part == part && id.Name == name }

// Label returns the name under which the check is usually displayed: its name, followed by its subject.
func (id ID) Label() string { return strings.TrimSuffix(id.Name+" "+id.Subject, " ") }

// State is the outcome of a check. Its values are the words that the `check` command prints.
type State string

// These are the possible states.
const (
	OK      State = "ok"
	Warning State = "warning"
	Failed  State = "failed"
	Unknown State = "unknown"
)

// Result is the result of one check. The embedded Problem has the check's name in Reason, its description in What, and
// the steps that correct a failure. If State is OK, nothing is wrong, and What only describes what the check has found.
type Result struct {
	problem.Problem

	State State
	// Tolerated is set if the check has failed but a relay would publish anyway.
	Tolerated bool
}

// New returns the result of the named check. subject may be empty.
func New(state State, name, subject, what string, steps ...problem.Step) Result {
	return Result{State: state, Reason: name, Subject: subject, What: what, Steps: steps}
}

// Failure returns the result of a check that has failed with err. The result includes any steps that err carries.
func Failure(name, subject string, err error) Result {
	p := problem.From("", err)
	return New(Failed, name, subject, p.What, p.Steps...)
}

// RemedyAndCommands converts steps to the fields remedy and commands of check --json. remedy has all the steps as one
// line, and commands has their commands.
//
// A command that discards rows is left out of commands, so that it appears only next to the text that warns about it.
// Other commands appear in both results, with one exception: if commands has only the command of the last step, remedy
// ends with that step's text alone, because the command is printed directly after it.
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

// InitStep returns the step for a table whose columns do not fit its rule. The step lets `init` write a new rule.
func InitStep(table string) problem.Step {
	return problem.Run(problem.Fix, "let init write a rule for these columns", "outbox-relay init "+quote.Shell(table))
}

// PatternRenameAdvice returns a clause to append to the advice for a new rule that does not set "from". The clause
// explains what to do if tables are being renamed so that they match the rule's pattern. If the rule is for a single
// table, pattern is false and the result is empty, because the relay follows the rename of a single table by itself.
func PatternRenameAdvice(pattern bool) string {
	if !pattern {
		return ""
	}
	return "; if tables are renamed into this pattern, set latest, and keep their old rule until the last is renamed"
}
