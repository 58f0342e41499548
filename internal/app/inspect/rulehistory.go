package inspect

import (
	"context"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A start looks at so many new tables, for so long. The rows of the others are placed by their times alone.
const (
	maxContents     = 100
	contentsTimeout = 12 * time.Second
)

// RuleHistory returns relay.Target.RuleHistory.
func RuleHistory(cfg *config.Config) *rulehistory.Options {
	return &rulehistory.Options{
		Rules: setup.StoredRules(cfg), Polls: cfg.Source.Polls(), Audited: audit.Through, Retentions: Retentions(cfg),
		Snapshots: func(table string, firstStart bool) bool {
			return !cfg.Source.Polls() && slices.ContainsFunc(cfg.Tables, func(t config.Table) bool {
				if firstStart {
					t.From = cfg.Source.Start
				}
				return t.From == config.StartSnapshot && t.Snapshot.Where == "" && setup.NameOf(t.Table) == table
			})
		},
		Contents: func(ctx context.Context, tables []string) map[string]rulehistory.Content {
			return contentsOf(ctx, cfg, tables)
		},
		Unread: func(ctx context.Context, start *gtid.Set, watched []string) rulehistory.Renames {
			if cfg.Source.Polls() {
				return rulehistory.Renames{}
			}
			return unreadRenames(ctx, cfg, start, watched, nil)
		},
	}
}

// Retentions returns the retention of each table or pattern whose rows the relay deletes.
func Retentions(cfg *config.Config) (all []rulehistory.Retention) {
	for _, t := range cfg.Tables {
		r := rulehistory.Retention{Table: setup.NameOf(t.Table), Millis: t.AfterPublish.Retention.Milliseconds()}
		if (r.Millis > 0 || t.AfterPublish.Action == config.ActionDelete) && !slices.Contains(all, r) {
			all = append(all, r)
		}
	}
	return all
}

// contentsOf implements rulehistory.Options.Contents.
func contentsOf(ctx context.Context, cfg *config.Config, tables []string) map[string]rulehistory.Content {
	ctx, cancel := context.WithTimeout(ctx, contentsTimeout)
	defer cancel()
	rows, err := connectedReader(ctx, cfg)
	if err != nil {
		return nil
	}
	defer rows.Conn.Close()
	contents := map[string]rulehistory.Content{}
	for _, t := range rows.Tables {
		name := router.TableName(t.Name).String()
		if len(contents) == maxContents || !router.Watches(tables, name) {
			continue
		}
		if content, err := t.Content(ctx, rows.Conn); err == nil || mysqlconn.TableMissing(err) {
			contents[name] = content
		}
	}
	return contents
}

// compileEarlier implements verify.Verifier.Compile. visible are the topics that the account can see.
func (in *Inspector) compileEarlier(rules rulehistory.Rules, visible []string) *verify.RuleSet {
	cfg := *in.cfg
	cfg.Tables = setup.RestoredRules(rules)
	values, bare := cfg, cfg
	values.Tables, bare.Tables = nil, nil
	for _, t := range cfg.Tables {
		values.Tables = append(values.Tables, valueOf(t))
		bare.Tables = append(bare.Tables, routingOf(t))
	}
	return &verify.RuleSet{
		Whole: in.readerFor(&cfg), Values: in.readerFor(&values), Routing: in.readerFor(&bare), IDHeaders: IDHeaders(&cfg),
		DeadLetterTopics: setup.PoisonTopics(&cfg, func(p config.Poison) bool { return slices.Contains(visible, p.Topic) }),
		SkipsPoison:      func(rule int) bool { return setup.PoisonOfRule(&cfg, rule).Policy == config.PolicySkip },
	}
}

// readerFor returns a reader that builds the records of other rules, or nil if they do not compile.
func (in *Inspector) readerFor(cfg *config.Config) *outboxread.Reader {
	rules, err := router.New(router.Options{
		Rules: setup.Rules(cfg), FoldCase: in.rows.FoldCase || cfg.Source.IgnoreTableCase,
	})
	if err != nil {
		return nil
	}
	return WithBinlog(in.rows, *in.readerConfig).WithRules(rules, setup.Encoder(cfg))
}

// valueOf reduces a rule to routingOf and the value.
func valueOf(t config.Table) config.Table {
	t.Headers = slices.DeleteFunc(slices.Clone(t.Headers), func(header config.Header) bool {
		return !CarriesID(header.Name, header.Value)
	})
	t = setup.WithoutOptionalHeaders(t)
	t.Debezium.Additional = nil
	t.CloudEvents.Extensions = nil
	if t.Preset != config.PresetDebezium {
		t.Timestamp = ""
		t.TimeZone = ""
	}
	return t
}

// routingOf reduces a rule to what finds its records: the conditions, the topic, the key and the id.
func routingOf(t config.Table) config.Table {
	t = valueOf(t)
	t.Schema = config.ValueSchema{}
	if t.Preset != config.PresetDebezium {
		t.Value = "0"
		t.Tombstone = false
	}
	return t
}

// CarriesID reports whether a header identifies its row.
func CarriesID(name, template string) bool {
	return idTemplate.MatchString(template) || name == "id" || name == "idempotency_key"
}

// WithRemovedTables returns cfg with the last rules of the tables that it lacks and that a possible loss names, so that
// verify can check their rows.
func WithRemovedTables(ctx context.Context, cfg *config.Config) *config.Config {
	c, err := setup.ReadCheckpoint(ctx, cfg)
	if err != nil { // verify reports that
		return cfg
	}
	history := rulehistory.Decode(c.RuleHistory)
	wider := *cfg
	for _, l := range c.Losses {
		for _, table := range l.Tables {
			name, err := router.ParseTableName(table)
			if err != nil || len(setup.RulesCovering(&wider, name, true)) > 0 || IsUnreadable(ctx, cfg, name) {
				continue
			}
			for _, t := range setup.RestoredRules(history.LastRules(name)) {
				t.Table = config.TableName{Schema: name.Schema, Table: name.Name}
				wider.Tables = append(slices.Clip(wider.Tables), t)
			}
		}
	}
	return &wider
}

// WithRetiredTables returns cfg with some earlier rules, for those of their tables that still exist and have no other.
func WithRetiredTables(ctx context.Context, cfg *config.Config, retired rulehistory.Rules) *config.Config {
	wider := *cfg
	for _, t := range setup.RestoredRules(retired) {
		pattern := router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}
		found, _ := setup.Matching(ctx, cfg, setup.Login(cfg), pattern) // after an error there are none
		for i, name := range found {
			repeated := slices.Index(found, name) < i // by another server
			if !repeated && len(setup.RulesCovering(cfg, router.TableName(name), true)) == 0 {
				t.Table = config.TableName{Schema: name.Schema, Table: name.Name}
				wider.Tables = append(slices.Clip(wider.Tables), t)
			}
		}
	}
	if len(wider.Tables) == len(cfg.Tables) || len(setup.RuleFaults(&wider)) > 0 {
		return cfg
	}
	return &wider
}

// withoutRetiredRules returns a reader of the same tables that builds records only with today's rules.
func (in *Inspector) withoutRetiredRules(rows *outboxread.Reader) *outboxread.Reader {
	retired := func(table router.TableName) bool { return len(setup.RulesCovering(in.cfg, table, true)) == 0 }
	if !slices.ContainsFunc(rows.Router.Tables(), retired) {
		return rows
	}
	today := in.readerFor(in.cfg)
	return rows.WithRules(today.Router, today.Encoder)
}

// IsUnreadable reports whether a table is gone, or hidden from the account.
func IsUnreadable(ctx context.Context, cfg *config.Config, table router.TableName) bool {
	found, _ := setup.Matching(ctx, cfg, setup.Login(cfg), table) // after an error there are none
	return len(found) == 0
}
