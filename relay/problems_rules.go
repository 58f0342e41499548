package relay

import (
	"log/slog"
	"slices"
	"sync"

	"outbox-relay/internal/problem"
	"outbox-relay/router"
)

// maxRuleWarnings bounds the warnings about rules, which a pattern repeats for each of its tables.
const maxRuleWarnings = 20

// ruleWarnings are the warnings about rules that do not fit the tables read so far. Safe for concurrent use.
type ruleWarnings struct {
	mu         sync.Mutex
	loggedOnly []string
	listed     []string // those that may drop every row
}

// logNew logs each new doubt about the rules of a table.
func (w *ruleWarnings) logNew(log *slog.Logger, table string, found []router.Doubt) {
	for _, warning := range found {
		if w.add(table+": "+warning.String(), warning.Certain) {
			log.Warn("a rule may not do what it says", "table", table, "detail", warning.String())
		}
	}
}

func (w *ruleWarnings) add(text string, certain bool) (added bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := &w.loggedOnly
	if certain {
		list = &w.listed
	}
	if len(*list) == maxRuleWarnings || slices.Contains(*list, text) {
		return false
	}
	*list = append(*list, text)
	return true
}

func (w *ruleWarnings) problems() []problem.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	var found []problem.Problem
	for _, text := range w.listed {
		found = append(found, problem.Problem{Code: problem.RuleWarning, What: text, Subject: text})
	}
	return found
}
