package audit

import (
	"maps"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// If the rules change between publishing a row and auditing it, the row's record follows the earlier rules, and a
// comparison under the current rules would raise a false alarm. The audit therefore stores a fingerprint of each
// table's rules with its progress. If the fingerprints differ from the current ones, the pass gives package verify the
// rule history, from which verify builds the records that were expected at the time.

// Fingerprint identifies the rules of one table or table pattern by hashes. In the stored progress, a field is emptied
// when the settings behind it change.
//
// The audit only needs to detect that something has changed. It compares both fields, because stored checkpoints have
// both, and a different hash would make an upgrade look like a change of rules.
type Fingerprint struct {
	// Route is a hash of the settings that decide whether a row has a record, and the record's topic, key and id.
	Route string `json:"route"`
	// Content is a hash of all settings.
	Content string `json:"content"`
}

// commonRules returns the stored fingerprints, with each part emptied that no longer matches today's rules. A table or
// pattern that appears only in today is not added, so the result still shows which tables had rules at the last pass.
// The result replaces the stored fingerprints, so a change remains visible even if the rules are then changed back.
func commonRules(stored, today map[string]Fingerprint) map[string]Fingerprint {
	common := map[string]Fingerprint{}
	for name, f := range stored {
		if f.Route != today[name].Route {
			f.Route = ""
		}
		if f.Content != today[name].Content {
			f.Content = ""
		}
		common[name] = f
	}
	return common
}

// relevantRuleHistory returns the part of the rule history since the last pass. It returns nil if the current rules and
// the current Kafka cluster apply to all unaudited rows.
//
// The history is also returned if it records a permit or the skip of a topic. Either can discard more rows than the
// checkpoint can list as skipped, so after a restart only the history explains why those rows are absent.
func (p *pass) relevantRuleHistory() *rulehistory.History {
	recent := p.ruleHistory.Since(p.previous.Through)
	if recent == nil {
		return nil
	}

	// Move is set if the relay has made a planned move to another Kafka cluster since the last pass. Skips has only the
	// skips of whole topics.
	sameRules := len(p.removedRules) == 0 && maps.Equal(p.previous.Rules, p.opts.Rules)
	if sameRules && recent.Move == nil && len(recent.Permits)+len(recent.Skips) == 0 {
		return nil
	}
	return recent
}

// hadRules reports whether a table had rules at the last pass.
func (p *pass) hadRules(table catalog.TableName) bool { return anyRuleCovers(p.previous.Rules, table) }

// anyRuleCovers reports whether one of the table names or patterns in rules matches a table, ignoring case.
func anyRuleCovers(rules map[string]Fingerprint, table catalog.TableName) bool {
	const foldCase = true
	for rule := range rules {
		name, err := router.ParseTableName(rule)
		if err == nil && name.Covers(router.TableName(table), foldCase) {
			return true
		}
	}
	return false
}
