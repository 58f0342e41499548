package setup

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
)

// MarkRules returns each rule with its after_publish setting.
func MarkRules(cfg *config.Config) outbox.Rules {
	actions := map[string]outbox.Action{config.ActionMark: outbox.Mark, config.ActionDelete: outbox.Delete}
	rules, routes := make(outbox.Rules, len(cfg.Tables)), Rules(cfg)
	for i, t := range cfg.Tables {
		a := t.AfterPublish
		rules[i] = outbox.Rule{
			Table: binlogName(t.Table),
			When:  routes[i].When, WhenNot: routes[i].WhenNot,
			Policy: outbox.Policy{
				Action: actions[a.Action], MinimalRowImage: a.MinimalRowImage,
				Archive: binlogName(a.Archive),
				Columns: outbox.Columns(a.Columns), Values: outbox.Values(a.Values),
				Zone: zoneOf(&t), CreatedAt: t.Poll.CreatedAt,
				RetentionRate: a.RetentionRate, ArchiveRetention: a.ArchiveRetention,
			},
		}
		if p := &rules[i].Policy; p.Action != outbox.Delete {
			p.Retention = a.Retention
		} else if !cfg.Source.Polls() {
			p.Delay, p.Swept = a.Retention, a.Retention > 0 || cfg.Audits()
		}
	}
	return rules
}

// EarlierMarkRules returns the rules with action: mark that a checkpoint remembers. Its last ones count until it was
// saved, because a command may have been given newer ones.
func EarlierMarkRules(c *checkpoint.Checkpoint) (earlier []afterpublish.EarlierRules) {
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
		rules := MarkRules(&config.Config{Tables: RestoredRules(period.Rules)})
		rules = slices.DeleteFunc(rules, func(r outbox.Rule) bool { return r.Policy.Action != outbox.Mark })
		earlier = append(earlier, afterpublish.EarlierRules{Rules: rules, Since: since, Until: until})
		since = until
	}
	return earlier
}

// Eras returns the configured rules and those that a checkpoint remembers, newest first. Its last ones count until now.
func Eras(cfg *config.Config, c *checkpoint.Checkpoint) []cleanup.RulePeriod {
	eras := []cleanup.RulePeriod{{Routes: Routes(cfg)}}
	history := rulehistory.Decode(c.RuleHistory)
	if history == nil {
		return eras
	}

	for _, period := range slices.Backward(history.Periods) {
		era := cleanup.RulePeriod{Until: time.Now()}
		if period.End != nil {
			era.Until = time.UnixMilli(period.End.At)
		}
		era.Routes.Rules = Rules(&config.Config{Name: cfg.Name, Tables: RestoredRules(period.Rules)})
		eras = append(eras, era)
	}
	return eras
}

// zoneOf returns the time zone of a table's DATETIME values, or nil for the server's.
func zoneOf(t *config.Table) *time.Location {
	if t.Poll.TimeZone == "" {
		return nil
	}
	zone, _ := time.LoadLocation(t.Poll.TimeZone) // checked by config
	return zone
}

// WritesRows reports whether any table has an action.
func WritesRows(rules outbox.Rules) bool {
	return slices.ContainsFunc(rules, func(r outbox.Rule) bool { return r.Policy.Action != outbox.None })
}

// PrimaryOf returns the search for the server that takes writes.
func PrimaryOf(cfg *config.Config) primary.Finder {
	return primary.Finder{
		Login: Login(cfg), Addresses: cfg.Source.Addresses, MayReplicate: cfg.DeclaredPrimary(),
		MayBePromoted: cfg.Source.Polls(),
	}
}

// CommandMarking returns the options for work outside the relay's own marking. It is neither counted nor logged.
func CommandMarking(cfg *config.Config) *afterpublish.Options {
	return &afterpublish.Options{
		Rules: MarkRules(cfg), Primary: PrimaryOf(cfg), RowLimit: int64(cfg.Limits.Row),
		Metrics: afterpublish.NewMetrics(nil), Logger: slog.New(slog.DiscardHandler), Grants: DeniedGrants(cfg),
		Process: func() cleanup.ProcessFacts { return cleanup.CommandFacts(cleanup.Losses{}) },
	}
}

// DefaultAuditDelay applies unless audit.delay is set.
const DefaultAuditDelay = time.Minute

// Sweeps reports whether a rule leaves rows to the sweeper.
func Sweeps(rules outbox.Rules) bool {
	return slices.ContainsFunc(rules, func(r outbox.Rule) bool { return r.Policy.Swept })
}

// AuditWait returns how long a row normally waits for the audit.
func AuditWait(cfg *config.Config) time.Duration {
	if !cfg.Audits() {
		return 0
	}
	return 2 * cmp.Or(cfg.Audit.Delay, DefaultAuditDelay)
}

// MarkingDelay is how far marking may be behind the checkpoint before check warns, apart from the audit's delay.
const MarkingDelay = 10 * time.Minute
