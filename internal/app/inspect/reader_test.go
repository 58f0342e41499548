package inspect

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
)

func TestTheTimestampOfALaterRuleDatesItsTable(t *testing.T) {
	t.Parallel()
	name := config.TableName{Schema: "a", Table: "b"}
	cfg := config.Config{Tables: []config.Table{{Table: name}, {Table: name, Timestamp: "{at}"}}}
	if got := outboxTable(&cfg, catalog.TableName{Schema: "a", Name: "b"}, false).Timestamp; got != "at" {
		t.Errorf("the table's timestamp is %q", got)
	}
}
