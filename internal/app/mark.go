package app

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/cleanup/mark"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/poll"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/relay"
	"outbox-relay/relay/preflight"
)

// MarkRules returns each rule with its after_publish setting.
func MarkRules(cfg *config.Config) outbox.Rules {
	actions := map[string]outbox.Action{config.ActionMark: outbox.Mark, config.ActionDelete: outbox.Delete}
	rules, routes := make(outbox.Rules, len(cfg.Tables)), Rules(cfg)
	for i, t := range cfg.Tables {
		a := t.AfterPublish
		rules[i] = outbox.Rule{
			Table: binlog.TableName{Schema: t.Table.Schema, Name: t.Table.Table},
			When:  routes[i].When, WhenNot: routes[i].WhenNot,
			Policy: outbox.Policy{
				Action: actions[a.Action], MinimalRowImage: a.MinimalRowImage,
				Archive: binlog.TableName{Schema: a.Archive.Schema, Name: a.Archive.Table},
				Columns: outbox.Columns(a.Columns), Values: outbox.Values(a.Values),
				Zone: zoneOf(&t), CreatedAt: t.Poll.CreatedAt,
				RetentionRate: a.RetentionRate, ArchiveRetention: a.ArchiveRetention,
			},
		}
		if p := &rules[i].Policy; p.Action != outbox.Delete {
			p.Retention = a.Retention
		} else if !cfg.Source.Polls() {
			p.Delay, p.Swept = a.Retention, a.Retention > 0 || cfg.Audit.Enabled
		}
	}
	return rules
}

// earlierMarkRules returns the rules with action: mark that a checkpoint remembers. Its last ones count until it was
// saved, because a command may have been given newer ones.
func earlierMarkRules(c *checkpoint.Checkpoint) (earlier []mark.EarlierRules) {
	history := rulehistory.Decode(c.RuleHistory)
	if history == nil {
		return nil
	}
	since := history.Began()
	for _, period := range history.Periods {
		until := c.Time
		if period.End != nil {
			until = time.UnixMilli(period.End.At)
		}
		rules := MarkRules(&config.Config{Tables: restoredRules(period.Rules)})
		rules = slices.DeleteFunc(rules, func(r outbox.Rule) bool { return r.Policy.Action != outbox.Mark })
		earlier = append(earlier, mark.EarlierRules{Rules: rules, Since: since, Until: until})
		since = until
	}
	return earlier
}

// zoneOf returns the time zone of a table's DATETIME values, or nil for the server's.
func zoneOf(t *config.Table) *time.Location {
	if t.Poll.TimeZone == "" {
		return nil
	}
	zone, _ := time.LoadLocation(t.Poll.TimeZone) // checked by config
	return zone
}

// writesRows reports whether any table has an action.
func writesRows(rules outbox.Rules) bool {
	return slices.ContainsFunc(rules, func(r outbox.Rule) bool { return r.Policy.Action != outbox.None })
}

func primaryOf(cfg *config.Config) primary.Finder {
	return primary.Finder{
		Login: Login(cfg), Addresses: cfg.Source.Addresses, MayReplicate: cfg.DeclaredPrimary(),
		MayBePromoted: cfg.Source.Polls(),
	}
}

// commandMarking returns the options for work outside the relay's own marking. It is neither counted nor logged.
func commandMarking(cfg *config.Config) *mark.Options {
	return &mark.Options{
		Rules: MarkRules(cfg), Primary: primaryOf(cfg), RowLimit: int64(cfg.Limits.Row),
		Metrics: mark.NewMetrics(nil), Logger: slog.New(slog.DiscardHandler), Grants: deniedGrants(cfg),
	}
}

// wireMarking sets Options.AfterPublish if a table needs it. Only a run that publishes to Kafka may call it.
func wireMarking(o *relay.Options, cfg *config.Config) {
	rules := MarkRules(cfg)
	if !writesRows(rules) {
		return
	}
	o.AfterPublish = &mark.Options{
		Rules: rules, Primary: primaryOf(cfg), RowLimit: int64(cfg.Limits.Row),
		Metrics: mark.NewMetrics(o.Registerer), Logger: o.Logger, ReadHistory: earlierMarkRules, Routes: new(routes(cfg)),
		Grants: deniedGrants(cfg), Topics: &clusterOf(cfg).Topics,
	}
	if cfg.Source.Mode == config.ModePoll {
		return
	}
	o.AfterPublish.OpenReader = func(r binlog.Options) (*binlog.Reader, error) {
		r.Name = cfg.Name + "+mark" // a replica identity of its own
		r.Heartbeat = cfg.Source.Heartbeat
		r.AssumeColumns = cfg.Source.AssumeColumns
		r.Primary = cfg.Source.ReadFrom == config.ReadFromPrimary
		r.Memory = share(cfg, openShare)
		r.RowLimit = int64(cfg.Limits.Row)
		r.SpoolDir = spoolDir(cfg)
		r.SpoolLimit = int64(cfg.Limits.Spool)
		return binlog.New(r)
	}
}

// checkMarking returns the findings of check for the tables with an action.
func checkMarking(ctx context.Context, cfg *config.Config) (items []preflight.Item) {
	rules := MarkRules(cfg)
	if !writesRows(rules) {
		return nil
	}
	results, err := mark.Check(ctx, rules, primaryOf(cfg))
	if err != nil {
		items = append(items, areaMarking.unreachable("primary", err))
	}
	return append(items, areaMarking.items(results)...)
}

// markingDelay is how far marking may be behind the checkpoint before check warns, apart from the audit's delay.
const markingDelay = 10 * time.Minute

// checkLeftovers returns the warnings about pending rows that the checkpoint has passed.
func checkLeftovers(ctx context.Context, cfg *config.Config) []preflight.Item {
	if cfg.Source.Polls() {
		return nil
	}
	c, err := ReadCheckpoint(ctx, cfg)
	if err != nil || c.Polling || c.Snapshot != nil || mark.Delayed(c.Marking) { // the relay lists what a delay leaves
		return nil
	}
	var age time.Duration // every row counts while after_publish is about to be turned on
	if c.Marking != nil {
		if c.Last == nil {
			return nil
		}
		age = time.Since(c.Last.CommitTime()) + markingDelay + 2*cfg.Audit.Delay
	}
	return areaMarking.items(poll.CheckLeftovers(ctx, pollOptions(cfg, nil), age))
}

// checkUnmatched returns the warnings about expired rows that no rule matches. stored may be nil.
func checkUnmatched(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []preflight.Item {
	o := commandMarking(cfg)
	if stored != nil {
		o.Earlier = earlierMarkRules(stored)
	}
	found, _ := mark.FindUnmatched(ctx, o) // other checks report a table that cannot be read
	return areaMarking.items(found)
}
