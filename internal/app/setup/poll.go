package setup

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/poll"
	"outbox-relay/router"
)

const (
	defaultPollInterval = 250 * time.Millisecond
	defaultPollLease    = 30 * time.Second
)

// PollOptions returns the options of the poller, the backlog monitor and their checks, without Marked.
func PollOptions(cfg *config.Config, log *slog.Logger) poll.Options {
	return poll.Options{
		Name: cfg.Name, Routes: Routes(cfg), Marking: MarkRules(cfg), Logger: log, Grants: DeniedGrants(cfg),
		Primary: PrimaryOf(cfg), Cluster: fmt.Sprint(slices.Sorted(slices.Values(cfg.Kafka.Brokers))),
		Settings: func(table catalog.TableName, foldCase bool) poll.Settings {
			return PollSettings(RulesCovering(cfg, router.TableName(table), foldCase))
		},
		Interval: cmp.Or(cfg.Source.Poll.Interval, defaultPollInterval),
		Lease:    cmp.Or(cfg.Source.Poll.Lease, defaultPollLease),
		RowLimit: int64(cfg.Limits.Row), Memory: Share(cfg, OpenShare),
	}
}

// PollSettings combines the rules of one table.
func PollSettings(rules []config.Table) poll.Settings {
	if len(rules) == 0 {
		return poll.Settings{}
	}
	p := rules[0].Poll
	s := poll.Settings{
		AvailableAt: p.AvailableAt, CreatedAt: p.CreatedAt, LockedBy: p.LockedBy, LockedUntil: p.LockedUntil,
		Processing: p.Processing, OrderBy: p.OrderBy, Ignores: true,
	}
	s.Rules = Rules(&config.Config{Tables: rules})
	for _, t := range rules {
		s.Ignores = s.Ignores && t.Otherwise == config.PolicyIgnore && len(t.When)+len(t.WhenNot) > 0
		s.PassesOver = s.PassesOver || t.Poison.Policy != config.PolicyHalt
		s.LookUpTypes = s.LookUpTypes || needsJSONTypes(t)
	}
	return s
}

// CheckPolledTables returns a ConfigError if a table that is new to the checkpoint asks to omit its earlier rows.
func CheckPolledTables(cfg *config.Config, added []string) error {
	for _, t := range cfg.Tables {
		if t.From == config.StartLatest && slices.Contains(added, NameOf(t.Table)) {
			return ConfigError(fmt.Sprintf("table %s is new and has from: latest, but poll mode publishes every pending "+
				"row; mark the rows that must not be published, and remove the setting from the rule", t.Table))
		}
	}
	return nil
}

// InMode returns the configuration that a switch of modes uses for one of them. Both read the primary, so that one sees
// whatever the other has seen. Both mark rows, so that one which is skipped during the switch is recorded as failed.
func InMode(given *config.Config, mode string) *config.Config {
	cfg := *given
	cfg.Source.Mode = mode
	cfg.Source.ReadFrom = config.ReadFromPrimary
	cfg.Tables = slices.Clone(cfg.Tables)
	if mode == config.ModePoll {
		cfg.Kafka.Delivery = config.DeliveryAtLeastOnce
		cfg.Source.Start = ""
	}
	for i := range cfg.Tables {
		if a := &cfg.Tables[i].AfterPublish; a.Action != config.ActionDelete {
			a.Action = config.ActionMark
		}
	}
	return &cfg
}
