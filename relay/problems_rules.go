package relay

import (
	"log/slog"
	"slices"
	"sync"

	"outbox-relay/internal/problem"
	"outbox-relay/router"
)

// maxDoubts bounds the warnings about rules, which a pattern repeats for each of its tables.
const maxDoubts = 20

// doubts are the warnings about rules that do not fit the tables read so far. Safe for concurrent use.
type doubts struct {
	mu       sync.Mutex
	logged   []string
	warnings []string // those that may drop every row
}

// note logs each new doubt about the rules of a table.
func (d *doubts) note(log *slog.Logger, table string, found []router.Doubt) {
	for _, doubt := range found {
		if d.add(table+": "+doubt.String(), doubt.Certain) {
			log.Warn("a rule may not do what it says", "table", table, "detail", doubt.String())
		}
	}
}

func (d *doubts) add(text string, certain bool) (added bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := &d.logged
	if certain {
		list = &d.warnings
	}
	if len(*list) == maxDoubts || slices.Contains(*list, text) {
		return false
	}
	*list = append(*list, text)
	return true
}

func (d *doubts) certain() []problem.Problem {
	d.mu.Lock()
	defer d.mu.Unlock()
	var found []problem.Problem
	for _, text := range d.warnings {
		found = append(found, problem.Problem{Code: problem.RuleWarning, What: text, Subject: text})
	}
	return found
}
