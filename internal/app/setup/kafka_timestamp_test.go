package setup

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/relay/kafka"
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
		want           kafka.Stamping
	}{
		"the default":                       {"", "app.plain", 0, kafka.RenewOld},
		"commit is written out":             {commit, "app.plain", 0, kafka.KeepAll},
		"publish":                           {publish, "app.plain", 0, kafka.RenewAll},
		"a column":                          {"", "app.mixed", 1, kafka.KeepAll},
		"a column despite publish":          {publish, "app.mixed", 1, kafka.KeepAll},
		"only another rule has a column":    {"", "app.mixed", 2, kafka.RenewOld},
		"a column of the Debezium preset":   {"", "app.connector", 3, kafka.KeepAll},
		"redriven, another table's column":  {"", "app.plain", router.NoRule, kafka.RenewOld},
		"redriven, perhaps with its column": {"", "app.mixed", router.NoRule, kafka.KeepAll},
		"a removed rule":                    {publish, "app.removed", 4, kafka.RenewAll},
	} {
		cfg := &config.Config{Tables: tables}
		cfg.Kafka.Timestamp = c.setting
		if got := KafkaOptions(cfg).Stamping(c.table, c.rule); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
