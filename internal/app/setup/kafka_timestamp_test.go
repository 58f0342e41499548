package setup

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/router"
)

func TestOnlyATimestampThatTheUserChoseIsAlwaysKept(t *testing.T) {
	t.Parallel()
	named := func(table string) config.TableName { return config.TableName{Schema: "app", Table: table} }
	tables := []config.Table{
		{Table: named("plain")},
		{Table: named("mixed"), Timestamp: "at"},
		{Table: named("mixed")},
		{Table: named("connector"), Debezium: config.Debezium{Timestamp: "at"}},
	}
	const commit, publish = config.TimestampCommit, config.TimestampPublish

	for name, c := range map[string]struct {
		setting, table string
		rule           int32
		want           publisher.Stamping
	}{
		"the default":                       {"", "app.plain", 0, publisher.RenewOld},
		"commit is written out":             {commit, "app.plain", 0, publisher.KeepAll},
		"publish":                           {publish, "app.plain", 0, publisher.RenewAll},
		"a column":                          {"", "app.mixed", 1, publisher.KeepAll},
		"a column despite publish":          {publish, "app.mixed", 1, publisher.KeepAll},
		"only another rule has a column":    {"", "app.mixed", 2, publisher.RenewOld},
		"a column of the Debezium preset":   {"", "app.connector", 3, publisher.KeepAll},
		"redriven, another table's column":  {"", "app.plain", router.NoRule, publisher.RenewOld},
		"redriven, perhaps with its column": {"", "app.mixed", router.NoRule, publisher.KeepAll},
		"a removed rule":                    {publish, "app.removed", 4, publisher.RenewAll},
	} {
		cfg := &config.Config{Tables: tables}
		cfg.Kafka.Timestamp = c.setting
		if got := KafkaOptions(cfg).Stamping(c.table, c.rule); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
