package operate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/scaffold"
	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// watchRow and watchBuffer keep watch within its memory. A larger row is still matched by its id column.
const watchRow, watchBuffer = 4 << 20, 16 << 20

// WatchedTable is a table that another relay publishes. The user may overrule what is guessed of it.
type WatchedTable struct {
	Name       catalog.TableName
	TimeColumn string
	Zone       *time.Location // of its DATETIME values; nil for the server's
	Pending    string         // see watch.Table
	Where      string         // likewise
	// OtherOutboxes are the tables and patterns that a relay's configuration names, if watch has found one.
	OtherOutboxes []catalog.TableName
}

// RuleTopics returns the topics of the rules that cover a table. There are none if the rules are invalid.
func RuleTopics(cfg *config.Config, table catalog.TableName) watch.RuleTopics {
	routes := setup.Routes(cfg)
	rules, err := router.New(routes)
	if err != nil {
		return watch.RuleTopics{}
	}
	ofOtherTable := func(u router.TopicUse) bool { return !u.Table.Covers(router.TableName(table), true) }
	return watch.RuleTopics{Uses: slices.DeleteFunc(rules.Topics(), ofOtherTable), Reserved: routes.Reserved}
}

// OpenWatch prepares the check of another relay. Of base it uses only the connections. It opens no store.
func OpenWatch(ctx context.Context, base *config.Config, t WatchedTable, q watch.Request) (*watch.Watcher, error) {
	survey, err := surveyTable(ctx, base, t.Name)
	if err != nil {
		return nil, err
	}
	if name := q.ID.Column.Part; name != "" {
		column := survey.Table.Column(name)
		if column == nil {
			return nil, fmt.Errorf("table %s has no column %.64q; correct --id-column", t.Name, name)
		}
		q.ID.Column.Part = column.Name
	}
	cfg := *base
	cfg.Source = survey.Source
	cfg.Source.OnStatementWrite, cfg.Source.OnUnknownXA = config.PolicyIgnore, config.PolicySkip
	cfg.Limits.Row, cfg.Limits.Buffer = watchRow, watchBuffer
	cfg.Tables = []config.Table{{
		Table: config.TableName{Schema: t.Name.Schema, Table: t.Name.Name}, Preset: config.PresetOutbox,
	}}
	rows, err := inspect.OutboxReader(ctx, &cfg)
	if err != nil {
		return nil, err
	}
	rows.Tables = []outboxread.Table{{Name: t.Name}}
	rows.Tables[0].Policy.Zone = t.Zone
	rows.Meter, rows.OtherOutboxes = &q.Progress.Table, t.OtherOutboxes
	table := watchedTable(survey)
	table.TimeColumn, table.Where = cmp.Or(t.TimeColumn, table.TimeColumn), cmp.Or(t.Where, table.Where)
	table.NamedTime = t.TimeColumn != ""
	if t.Pending != "" {
		table.Pending, table.UnclearStatus = t.Pending, false
	}
	own := inspect.ReaderConfig(&cfg)
	return watch.Open(ctx, watch.Options{
		Request: q, Rows: inspect.WithBinlog(rows, *own), TempDir: setup.SpoolDir(own), Table: table,
		Connect: func(ctx context.Context) (*kafkaread.Cluster, error) {
			return kafkaread.Connect(ctx, cfg.Kafka.Brokers, setup.KafkaConn(&cfg))
		},
	})
}

func watchedTable(s *scaffold.Survey) watch.Table {
	t := watch.Table{
		Key: s.Key, IDColumns: s.IDs, TimeColumn: s.Time, Serial: s.Serial, Newest: s.Newest, RouteColumn: s.Route,
		Where: s.Where, Pending: s.Pending, UnclearStatus: s.Unclear, TypeColumn: s.Type,
	}
	for _, c := range s.Table.Columns {
		t.Columns = append(t.Columns, c.Name)
	}
	return t
}

func surveyTable(ctx context.Context, base *config.Config, name catalog.TableName) (*scaffold.Survey, error) {
	conn, err := dialFirst(ctx, base)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return scaffold.SurveyTable(ctx, conn, *base, name)
}
