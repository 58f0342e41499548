package config_test

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/config"
)

func withAfterPublish(text string) string {
	return strings.Replace(least, "app.outbox_events", "a.b, after_publish: "+text, 1)
}

func TestAfterPublishAppliesToAllRulesOfTheTable(t *testing.T) {
	c := load(t, withAfterPublish("{action: delete}}, {table: a.b}, {table: a.c"), config.Options{})
	if c.Tables[1].AfterPublish.Action != config.ActionDelete || c.Tables[2].AfterPublish.Action != "" {
		t.Errorf("got %+v", c.Tables)
	}
}

func TestADelayedDeleteAllowsTablesWithoutAnAction(t *testing.T) {
	load(t, withAfterPublish("{action: delete, retention: 24h, archive: a.old, archive_retention: 1h}}, {table: a.c}, "+
		"{table: a.d, after_publish: {action: delete, retention: 1d}"), config.Options{})
}

func TestAfterPublishErrors(t *testing.T) {
	for _, c := range [][2]string{
		{"{retention: 30d}", "set action to delete or mark"},
		{"{action: delete, retention: 1d}}, {table: a.c, after_publish: {action: mark}", "does not fit that of tables[0]"},
		{"{action: delete}}, {table: a.c, after_publish: {action: delete, retention: 1d}", "the same retention"},
		{"{action: delete, retention: 1d, retention_rate: 100}", "no effect on a delayed delete"},
		{"{action: mark, retention: -1h}", "after_publish.retention"},
		{"{action: mark, archive: a.old}", "no rows are deleted"},
		{"{action: delete, archive_retention: 1d}", "without an archive"},
		{"{action: delete, archive: a.old, archive_retention: -1h}", "less than 1s"},
		{"{action: mark, retention: 7d, archive: a.old, archive_retention: 7d}", "longer than retention"},
		{"{action: mark, retention: 7d, retention_rate: -1}", "retention_rate"},
		{"{action: mark, retention_rate: 100}", "without a retention"},
		{"{action: delete, archive: a.b}", "the outbox table itself"},
		{"{action: delete, archive: a.%}", "cannot be a pattern"},
		{"{action: delete}}, {table: a.b, after_publish: {action: none}", "differs"},
	} {
		_, err := config.Load(config.Options{File: write(t, withAfterPublish(c[0]))})
		if !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("%s: got %v, want %s", c[0], err, c[1])
		}
	}
}

func TestEarlierPatternCannotOverrideATablesSettings(t *testing.T) {
	const pattern = "a.%, when: {kind: [x]}, after_publish: {action: delete}"
	for rules, refused := range map[string]bool{
		pattern + "}, {table: a.b, after_publish: {action: none}":   true,
		pattern + "}, {table: a.b%, after_publish: {action: mark}":  true,
		pattern + "}, {table: a.b, poll: {order_by: seq}":           true,
		pattern + "}, {table: a.b, after_publish: {action: delete}": false,
		pattern + "}, {table: c.b, after_publish: {action: mark}":   false,
		pattern + "}, {table: a.b":                                  false,
		"a.b, after_publish: {action: none}}, {table: " + pattern:   false,
	} {
		_, err := config.Load(config.Options{File: write(t, strings.Replace(least, "app.outbox_events", rules, 1))})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "move this rule before tables[0]") {
			t.Errorf("%s: got %v", rules, err)
		}
	}
}
