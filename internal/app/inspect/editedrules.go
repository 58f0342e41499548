package inspect

import (
	"context"
	"maps"
	"slices"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// RuleEdits describes how the rules of a configuration differ from the rules that the relay last ran with.
type RuleEdits struct {
	// Before builds records with the rules in the checkpoint, and After with the rules of the configuration.
	Before, After *outboxread.Reader
	// Groups has the existing tables whose records may change. The tables of one group had the same rules, and have the
	// same rules now, as the tables of a pattern usually do.
	Groups []EditedTables
	// Upgrade is set if an earlier release stored the rules, and this release gives them another meaning.
	Upgrade bool
}

// EditedTables are tables to which the same edit applies.
type EditedTables struct {
	Name   string // the table or pattern of their first rule
	Tables []outboxread.Table
	Edits  []RuleEdit

	rules []string // the tables and patterns of their earlier and present rules
}

// RuleEdit is a rule that was edited, added, removed or moved among the rules of its table. Before and After are its
// indexes in the earlier and the present configuration, or -1.
type RuleEdit struct{ Before, After int }

// FindRuleEdits compares the rules of cfg with those in a checkpoint, which may be nil. It connects to MySQL only if
// they differ. A table whose rules were added or removed does not count as edited.
func FindRuleEdits(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) (RuleEdits, error) {
	if stored == nil {
		return RuleEdits{}, nil
	}
	history := rulehistory.Decode(stored.RuleHistory)
	if history == nil {
		return RuleEdits{}, nil
	}
	last := history.Periods[len(history.Periods)-1].Rules
	if last.Equal(setup.StoredRules(cfg)) {
		return RuleEdits{}, nil
	}

	rows, err := OutboxReader(ctx, cfg)
	if err != nil {
		return RuleEdits{}, err
	}
	rows.Renames = history.Renames // the earlier rules may use a column under its earlier name

	earlier := *cfg
	earlier.Tables = setup.RestoredRules(last)
	own := ReaderConfig(cfg) // with the relay's identity, MySQL would disconnect the relay
	in := Inspector{cfg: cfg, readerConfig: own, rows: rows}
	edits := RuleEdits{Before: in.readerFor(&earlier), After: WithBinlog(rows, *own), Upgrade: setup.UpgradeChanges(last)}
	if edits.Before != nil { // nil if the stored rules do not compile, as when a later release has written them
		if edits.Upgrade { // the earlier release also left out the padding of ZEROFILL and FLOAT(M,D)
			edits.Before = edits.Before.WithoutPadding()
		}
		edits.Groups = groupEditedTables(&earlier, cfg, rows.Tables, rows.FoldCase || cfg.Source.IgnoreTableCase)
	}
	return edits, nil
}

// groupEditedTables returns the value of RuleEdits.Groups. Each of the tables must have a rule in cfg.
func groupEditedTables(earlier, cfg *config.Config, tables []outboxread.Table, foldCase bool) (groups []EditedTables) {
	for _, t := range tables {
		before := &config.Config{Tables: setup.RulesCovering(earlier, router.TableName(t.Name), foldCase)}
		after := &config.Config{Tables: setup.RulesCovering(cfg, router.TableName(t.Name), foldCase)}
		if len(before.Tables) == 0 || recordSettings(before.Tables).Equal(recordSettings(after.Tables)) {
			continue
		}

		rules := slices.Concat(setup.NamesOf(after), setup.NamesOf(before))
		at := slices.IndexFunc(groups, func(g EditedTables) bool { return slices.Equal(g.rules, rules) })
		if at < 0 {
			at, groups = len(groups), append(groups, EditedTables{Name: rules[0], rules: rules})
			groups[at].Edits = editsOf(earlier, cfg, router.TableName(t.Name), foldCase)
		}
		groups[at].Tables = append(groups[at].Tables, t)
	}
	return groups
}

// editsOf returns the differences between the earlier and the present rules of a table.
func editsOf(earlier, cfg *config.Config, table router.TableName, foldCase bool) (edits []RuleEdit) {
	before, after := rulesByIndex(earlier, table, foldCase), rulesByIndex(cfg, table, foldCase)
	was, is := slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after))
	if len(was) == len(is) { // the rules were edited or reordered, so compare them by their places
		for i := range is {
			if before[was[i]] != after[is[i]] {
				edits = append(edits, RuleEdit{was[i], is[i]})
			}
		}
		return edits
	}

	for _, i := range was {
		if !slices.Contains(slices.Collect(maps.Values(after)), before[i]) {
			edits = append(edits, RuleEdit{i, -1})
		}
	}
	for _, i := range is {
		if !slices.Contains(slices.Collect(maps.Values(before)), after[i]) {
			edits = append(edits, RuleEdit{-1, i})
		}
	}
	return edits
}

// rulesByIndex returns the recordSettings of a table's rules, by their indexes in cfg.Tables.
func rulesByIndex(cfg *config.Config, table router.TableName, foldCase bool) map[int]string {
	rules := map[int]string{}
	for i, t := range cfg.Tables {
		if (router.TableName{Schema: t.Table.Schema, Name: t.Table.Table}).Covers(table, foldCase) {
			rules[i] = string(recordSettings(cfg.Tables[i : i+1])[0].Settings)
		}
	}
	return rules
}

// TablesWithoutRule returns the existing tables that match a name or a pattern, and that no rule of cfg covers.
func TablesWithoutRule(
	ctx context.Context, cfg *config.Config, name router.TableName,
) ([]catalog.TableName, error) {
	rows, err := connectedReader(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer rows.Conn.Close()

	foldCase := rows.FoldCase || cfg.Source.IgnoreTableCase
	found, err := catalog.MatchingTables(ctx, rows.Conn, setup.ReadTimeout, catalog.TableName(name), foldCase)
	return slices.DeleteFunc(found, func(t catalog.TableName) bool {
		return len(setup.RulesCovering(cfg, router.TableName(t), foldCase)) > 0
	}), err
}

// recordSettings returns rules in their stored form, without the settings that cannot change a record.
func recordSettings(rules []config.Table) rulehistory.Rules {
	var bare config.Config
	for _, t := range rules {
		t.Table, t.OnUpdate = config.TableName{}, ""
		t.AfterPublish, t.Poll, t.Poison = config.AfterPublish{}, config.TablePolling{}, config.Poison{}
		bare.Tables = append(bare.Tables, t)
	}
	return setup.StoredRules(&bare)
}
