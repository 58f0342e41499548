package deploytest

import (
	"regexp"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"
)

type rule struct {
	Alert, Record, Expr string

	Labels      struct{ Severity string }
	Annotations struct {
		Summary, Description, Runbook string

		URL string `yaml:"runbook_url"`
	}
}

// shippedGroups returns the rules of each group.
func shippedGroups(t *testing.T) (groups [][]rule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []rule } }
	must(t, yaml.Unmarshal([]byte(read(t, deploy+"prometheus-rules.yaml")), &file))
	for _, group := range file.Groups {
		groups = append(groups, group.Rules)
	}
	return groups
}

// A record of another group can be older than a failed scrape, and would then let an alert end.
func TestEachGroupFitsMimirAndHasItsOwnRecords(t *testing.T) {
	t.Parallel()
	for i, rules := range shippedGroups(t) {
		if len(rules) > 20 {
			t.Errorf("group %d has %d rules", i, len(rules))
		}

		var recorded []string
		for _, r := range rules {
			for _, record := range regexp.MustCompile(`outbox_relay:\w+`).FindAllString(r.Expr, -1) {
				if !slices.Contains(recorded, record) {
					t.Errorf("%s%s selects %s, which its group has not recorded", r.Alert, r.Record, record)
				}
			}
			recorded = append(recorded, r.Record)
		}
	}
}
