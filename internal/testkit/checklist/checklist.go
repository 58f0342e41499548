// Package checklist holds the cleanup that docs/run/checklist.md recommends, so that tests run what users run. That is
// the delayed delete. A test chooses only its retention, and turns the audit on as the page does.
package checklist

import (
	"fmt"
	"time"

	"outbox-relay/internal/adopt/production"
)

// Retention is the one on the page. Under it, all that a test does happens while its rows wait.
const Retention = production.Retention

const action = "delete"

// AfterPublish returns a rule's after_publish, for a configuration that is built from maps.
func AfterPublish(retention time.Duration) map[string]any {
	return map[string]any{"action": action, "retention": retention.String()}
}

// Cleanup returns the YAML between the braces of after_publish.
func Cleanup(retention time.Duration) string {
	return fmt.Sprintf("action: %s, retention: %v", action, retention)
}

// RuleConfig returns the YAML to add before the closing brace of a rule. It begins with a comma.
func RuleConfig(retention time.Duration) string {
	return ", after_publish: {" + Cleanup(retention) + "}"
}
