package preflight

import (
	"fmt"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
)

// State is the result of checking a precondition.
type State string

const (
	OK      State = "ok"
	Warning State = "warning" // it works, but something is at risk
	Failed  State = "failed"  // a relay would not run, or would stop at the first row
	Unknown State = "unknown" // it could not be checked
)

// Item is one precondition.
type Item struct {
	// Area groups items: "checkpoint", "source db1:3306", "kafka".
	Area string `json:"area"`
	// Name is the precondition within the area.
	Name  string `json:"name"`
	State State  `json:"state"`
	// Detail says what was found and, unless the state is OK, why it matters.
	Detail string `json:"detail"`
	// Remedy says in words what to do; may be empty.
	Remedy string `json:"remedy,omitempty"`
	// Commands are SQL statements or shell commands, ready to run except for placeholders in <>.
	Commands []string `json:"commands,omitempty"`
	// MissingACLs are the commands that allow what the brokers have denied. They take no access from other users.
	MissingACLs []string `json:"missing_acls,omitempty"`
	// Effect qualifies the state Failed.
	Effect Effect `json:"-"`
	// ID identifies the check. Area and Name are only for display.
	ID checks.ID `json:"-"`
	// Steps, if there are any, are what Remedy and Commands were written from.
	Steps problem.Steps `json:"-"`
}

// Report lists the findings: the sources first, then Kafka, the checkpoint and the spool.
type Report struct {
	Items []Item `json:"items"`
}

// Count returns the number of items in a state.
func (r *Report) Count(s State) int {
	n := 0
	for i := range r.Items {
		if r.Items[i].State == s {
			n++
		}
	}
	return n
}

// sourceSection returns the section of one server.
func sourceSection(address string) section {
	return section{area: "source " + address, part: checks.Source}
}

// section collects the items of one area.
type section struct {
	area  string
	part  checks.Part
	items []Item
}

func (s *section) add(state State, name, format string, args ...any) *Item {
	return s.addFor(checks.ID{Name: name}, state, format, args...)
}

// addFor is add for a check with a subject.
func (s *section) addFor(id checks.ID, state State, format string, args ...any) *Item {
	id.Part = s.part
	s.items = append(s.items,
		Item{ID: id, Area: s.area, Name: id.Label(), State: state, Detail: fmt.Sprintf(format, args...)})
	return &s.items[len(s.items)-1]
}

// advise sets the remedy of an item from steps.
func (i *Item) advise(steps ...problem.Step) {
	i.Steps = steps
	i.Remedy, i.Commands = checks.RemedyAndCommands(steps)
}

// do sets a remedy that is one instruction, and its SQL statements or Kafka commands.
func (i *Item) do(remedy string, commands ...string) {
	i.Remedy, i.Commands, i.Steps, i.MissingACLs = remedy, commands, nil, nil
}
