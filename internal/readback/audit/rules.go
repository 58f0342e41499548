package audit

import (
	"maps"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Fingerprint identifies the rules of a table or pattern. A part is empty if it has changed. The audit needs to know
// only whether any has; release 0.3.0 tells the parts apart after a rollback.
type Fingerprint struct {
	Route   string `json:"route"`   // of what decides whether a row has a record, and its topic, key and id
	Content string `json:"content"` // of everything
	// Matches has the conditions of each rule. It is empty if one of them is gone.
	Matches []string `json:"matches,omitempty"`
}

// commonRules returns what the stored rules have in common with today's. Those that are new to it stay out.
func commonRules(stored, today map[string]Fingerprint) map[string]Fingerprint {
	common := map[string]Fingerprint{}
	for name, f := range stored {
		if f.Route != today[name].Route {
			f.Route = ""
		}
		if f.Content != today[name].Content {
			f.Content = ""
		}
		now := today[name].Matches
		if len(f.Matches) == 0 || slices.ContainsFunc(f.Matches, func(m string) bool { return !slices.Contains(now, m) }) {
			now = nil
		}
		f.Matches = now
		common[name] = f
	}
	return common
}

// relevantRuleHistory returns the history of the unaudited rows, or nil if today's rules and cluster apply to them all.
// A permit or the skip of a topic needs it too, because a restart forgets all but a few skips.
func (p *pass) relevantRuleHistory() *rulehistory.History {
	same := func(a, b Fingerprint) bool { return a.Route == b.Route && a.Content == b.Content }
	recent := p.ruleHistory.Since(p.previous.Through)
	if recent == nil {
		return nil
	}

	sameRules := len(p.removedRules) == 0 && maps.EqualFunc(p.previous.Rules, p.opts.Rules, same)
	if sameRules && recent.Move == nil && len(recent.Permits)+len(recent.Skips) == 0 {
		return nil
	}
	return recent
}

// hadRules reports whether a table had rules at the last pass.
func (p *pass) hadRules(table binlog.TableName) bool { return anyRuleCovers(p.previous.Rules, table) }

func anyRuleCovers(rules map[string]Fingerprint, table binlog.TableName) bool {
	for rule := range rules {
		name, err := router.ParseTableName(rule)
		if err == nil && name.Covers(router.TableName(table), true) {
			return true
		}
	}
	return false
}
