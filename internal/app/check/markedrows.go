package check

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/cleanup/mark"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowtopics"
	"outbox-relay/router"
)

// variablePart matches a topic's template from its first reference on.
var variablePart = regexp.MustCompile(`[{$].*`)

// markedRows is mark.FindMarked with a comparison before each DELETE, since a mark does not prove a record. watch
// needs no id in the records, as verify does. A table that cannot be read is left to other checks.
func markedRows(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []checks.Result {
	routes := setup.Routes(cfg)
	rules, err := router.New(routes)
	if err != nil {
		return nil
	}

	found, _ := mark.FindMarked(ctx, setup.CommandMarking(cfg), func(t *mark.Table) string {
		if cfg.Source.Polls() {
			return t.Pending()
		}
		return neededBySnapshot(cfg, router.TableName(t.Name), stored)
	})
	for i, r := range found {
		table, _ := router.ParseTableName(r.Subject)
		topics := topicsToWatch(rules.Topics(), table, func(use router.TopicUse) []string {
			recent, _ := rowtopics.Recent(ctx, setup.SourceRotation(cfg), routes.Rules, use)
			return recent
		})

		compare := fmt.Sprintf("outbox-relay watch %s --topics %s --since 3650d",
			quote.Shell(r.Subject), quote.Shell(strings.Join(topics, ",")))
		found[i].Steps = slices.Insert(r.Steps, 0,
			problem.Run(problem.Find, "first compare them with Kafka, and publish any that are missing", compare))
	}
	return found
}

// neededBySnapshot returns an SQL condition for the rows that a snapshot may not have published yet, or "" for none.
// A snapshot can select failed attempts that look as if they were sent. Until it ends, any row may be needed. After it
// ends, the selected rows are still spared, because some may be dead letters. stored may be nil.
func neededBySnapshot(cfg *config.Config, table router.TableName, stored *checkpoint.Checkpoint) string {
	for _, rule := range setup.RulesCovering(cfg, table, true) {
		switch {
		case stored == nil && (cfg.Source.Start == config.StartSnapshot || rule.From == config.StartSnapshot),
			stored != nil && (stored.Snapshot.Reading() || awaitsSnapshot(rule, stored)),
			stored != nil && stored.Skipped.Of(table.String()) != nil: // snapshot.where may have been removed since
			return "TRUE"
		case rule.Snapshot.Where != "":
			return strings.ReplaceAll(rule.Snapshot.Where, "\n", " ") // the statement is printed on one line
		}
	}
	return ""
}

// topicsToWatch returns the names or patterns of a table's topics. A bare * would match those of other teams, and ask
// for an ACL on them. The topics of recent rows take its place; watch reports any that older rows need too.
func topicsToWatch(uses []router.TopicUse, table router.TableName, recent func(router.TopicUse) []string) []string {
	var topics []string
	for _, use := range uses {
		if !use.Table.Covers(table, true) {
			continue
		}

		use.Table = table // in place of a pattern
		names := []string{cmp.Or(use.Topic, variablePart.ReplaceAllString(use.Template, "*"))}
		if names[0] == "*" {
			if named := recent(use); len(named) > 0 {
				names = named
			}
		}
		topics = append(topics, names...)
	}

	slices.Sort(topics)
	return slices.Compact(topics)
}
