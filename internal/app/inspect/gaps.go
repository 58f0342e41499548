package inspect

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/readback/audit"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Gaps implements relay.Gaps for one source. This file has the facts that gaps.Account needs, and gaps_examine.go
// examines the gaps.
type Gaps struct {
	Config *config.Config
	Flags  setup.RunOptions
	Log    *slog.Logger
}

// heirs returns the other sources that would continue a rule of this source. A snapshot can take over from polling,
// because the pending rows are in their table. But polling cannot take over from the binlog.
func (g Gaps) heirs() []*config.Config {
	polls := g.Config.Source.Polls()
	return slices.DeleteFunc(g.Flags.Sources(), func(other *config.Config) bool {
		fits := other.Source.Polls() == polls || polls && other.Source.Start == config.StartSnapshot
		return other.Name == g.Config.Name || !setup.SharesServer(g.Config, other) || !fits
	})
}

// Elsewhere returns gaps.Change.Elsewhere.
func (g Gaps) Elsewhere() (names []string) {
	for _, other := range g.heirs() {
		names = append(names, setup.NamesOf(other)...)
	}
	return names
}

// Offered returns gaps.Change.Offered.
func (g Gaps) Offered(ctx context.Context) (offers []checkpoint.Gap, _ error) {
	for _, other := range g.heirs() {
		c, err := setup.ReadCheckpoint(ctx, other)
		if failure, ok := errors.AsType[*checkpoint.Error](err); ok && failure.Passing {
			return nil, err
		}
		// Otherwise the other source cannot use its checkpoint either. It examines its gap itself once it can.
		if err == nil && !g.Config.Source.Polls() && other.Source.Position == g.Config.Source.Position {
			offers = append(offers, gaps.Offers(c, setup.NamesOf(other), setup.NamesOf(g.Config))...)
		}
	}
	return offers, nil
}

// Departing returns the tables and patterns that other sources have in their checkpoints, but no longer in their rules.
func (g Gaps) Departing(ctx context.Context) (names []string) {
	for _, other := range g.heirs() {
		if c, err := setup.ReadCheckpoint(ctx, other); err == nil { // the checks of that source report the error
			names = append(names, gaps.Outside(c.Tables, setup.NamesOf(other))...)
		}
	}
	return names
}

// NotInherited returns those of some new tables and patterns that would not continue where another source stopped.
func (g Gaps) NotInherited(ctx context.Context, added []string) []string {
	offers, _ := g.Offered(ctx) // the relay reports the error when it starts
	for _, inherited := range gaps.Inherited(offers, added) {
		added = gaps.Outside(added, inherited.Tables)
	}
	return added
}

// Inherit makes c continue the rules that have moved to this source.
func (g Gaps) Inherit(ctx context.Context, c *checkpoint.Checkpoint, inherited []checkpoint.Gap) error {
	for _, gap := range inherited {
		oldest, err := setup.PositionAt(ctx, g.Config, config.StartEarliest, g.Log)
		if err != nil {
			return err
		}
		names, err := setup.TablesOf(ctx, g.Config, g.Log, gap.Tables)
		if err != nil {
			return err
		}

		for _, t := range rulehistory.Inherit(c, gap, tablesOutside(names, nil), oldest, time.Now()) {
			c.Audit = audit.Rename(c.Audit, t.From, t.To, t.Unread)
		}
		g.Log.Info("continuing tables where another source stopped",
			"tables", strings.Join(gap.Tables, ", "), "position", gap.After.String())
	}
	return nil
}

// Narrowed returns gaps.Change.Narrowed. A row that matches no rule is passed over only with otherwise: ignore.
func (g Gaps) Narrowed(c *checkpoint.Checkpoint) (names []string) {
	history := rulehistory.Decode(c.RuleHistory)
	if history == nil {
		return nil
	}

	for _, old := range setup.RestoredRules(history.Periods[len(history.Periods)-1].Rules) {
		for _, name := range gaps.Common([]string{setup.NameOf(old.Table)}, setup.NamesOf(g.Config)) {
			table, _ := router.ParseTableName(name) // it is from a valid rule
			if mayIgnoreRowsOf(old, setup.RulesCovering(g.Config, table, false)) {
				names = append(names, name)
			}
		}
	}
	return names
}

// mayIgnoreRowsOf reports whether some rules may ignore a row that matches the rule old.
func mayIgnoreRowsOf(old config.Table, rules []config.Table) bool {
	ignores := func(t config.Table) bool { return t.Otherwise == config.PolicyIgnore }
	takesAll := func(t config.Table) bool {
		same := maps.EqualFunc(t.When, old.When, slices.Equal) && maps.EqualFunc(t.WhenNot, old.WhenNot, slices.Equal)
		return same || len(t.When)+len(t.WhenNot) == 0
	}
	return slices.ContainsFunc(rules, ignores) && !slices.ContainsFunc(rules, takesAll)
}
