package checklist_test

import (
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/testkit/checklist"
)

type rule struct {
	AfterPublish struct {
		Retention time.Duration
		Others    map[string]any `yaml:",inline"`
	} `yaml:"after_publish"`
}

// recommendedRule returns the rule of the page's first configuration.
func recommendedRule(t *testing.T) rule {
	t.Helper()
	page, err := os.ReadFile("../../../docs/run/checklist.md")
	if err != nil {
		t.Fatal(err)
	}
	_, block, _ := strings.Cut(string(page), "```yaml\n")
	block, _, _ = strings.Cut(block, "```")

	var config struct {
		Tables []rule
		Audit  struct{ Enabled *bool }
	}
	if err := yaml.Unmarshal([]byte(block), &config); err != nil {
		t.Fatal(err)
	}
	auditIsOff := config.Audit.Enabled != nil && !*config.Audit.Enabled
	if len(config.Tables) != 1 || auditIsOff {
		t.Fatalf("the tests assume one rule and the audit, but the page has:\n%s", block)
	}
	return config.Tables[0]
}

func TestTheFixtureIsWhatTheChecklistRecommends(t *testing.T) {
	want := recommendedRule(t)
	if want.AfterPublish.Retention != checklist.Retention {
		t.Errorf("the page's retention is %v, and the fixture's %v", want.AfterPublish.Retention, checklist.Retention)
	}

	const retention = 90 * time.Second
	want.AfterPublish.Retention = retention
	fromMap, err := yaml.Marshal(map[string]any{"after_publish": checklist.AfterPublish(retention)})
	if err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{
		"AfterPublish": string(fromMap),
		"Cleanup":      "after_publish: {" + checklist.Cleanup(retention) + "}",
		"RuleConfig":   "{table: app.outbox" + checklist.RuleConfig(retention) + "}",
	} {
		var got rule
		if err := yaml.Unmarshal([]byte(text), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s returns %+v (%v), and the page has %+v", name, got, err, want)
		}
	}
}
