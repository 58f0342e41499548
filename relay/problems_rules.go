package relay

import (
	"log/slog"
	"slices"
	"sync"

	"outbox-relay/internal/problem"
	"outbox-relay/router"
)

// A rule can be valid and still not do what its author meant. For example, its condition may compare a column with a
// value that the column cannot have, so that rows are silently ignored. The router finds such cases (router.Doubt) when
// the pump first meets a table. This file logs each warning once per session. If the router is certain of the mistake,
// the warning also appears as a problem in the status.

// maxRuleWarnings limits each list of warnings, because a rule with a table pattern repeats its warning for every
// table.
const maxRuleWarnings = 20

// ruleWarnings has the warnings about rules for the tables that a session has read. It is safe for concurrent use.
type ruleWarnings struct {
	mu         sync.Mutex // guards both lists
	loggedOnly []string   // the uncertain warnings, which are kept only so that they are not logged again
	listed     []string   // the certain warnings, which become problems because the rule may ignore every row
}

// logNew records the router's warnings about a table, and logs the warnings that are new.
func (w *ruleWarnings) logNew(log *slog.Logger, table string, found []router.Doubt) {
	for _, warning := range found {
		if w.add(table+": "+warning.String(), warning.Certain) {
			log.Warn("a rule may not do what it says", "table", table, "detail", warning.String())
		}
	}
}

// add records a warning. It returns false if the warning is already known or its list is full.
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

// problems returns a problem for each certain warning.
func (w *ruleWarnings) problems() []problem.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()

	var found []problem.Problem
	for _, text := range w.listed {
		found = append(found, problem.Problem{Code: problem.RuleWarning, What: text, Subject: text})
	}
	return found
}
