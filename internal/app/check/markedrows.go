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
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowtopics"
	"outbox-relay/router"
)

// variablePart matches a topic's template from its first reference on.
var variablePart = regexp.MustCompile(`[{$].*`)

// markedRows is afterpublish.WarnOfMarkedRows with a comparison before each DELETE, since a mark does not prove a
// record. watch needs no id in the records, as verify does. A table that cannot be read is left to other checks.
func markedRows(ctx context.Context, cfg *config.Config, stored *checkpoint.Checkpoint) []checks.Result {
	routes := setup.Routes(cfg)
	rules, err := router.New(routes)
	if err != nil {
		return nil
	}

	found, _ := afterpublish.WarnOfMarkedRows(ctx, setup.CommandMarking(cfg), cfg.Source.Polls())
	found = slices.DeleteFunc(found, func(r checks.Result) bool {
		table, _ := router.ParseTableName(r.Subject)
		return mayNeedMarkedRows(cfg, table, stored)
	})
	if len(found) == 0 || deadLettersMayWait(ctx, cfg) {
		return nil
	}

	for i, r := range found {
		table, _ := router.ParseTableName(r.Subject)
		topics := topicsToWatch(rules.Topics(), table, func(use router.TopicUse) []string {
			recent, _ := rowtopics.Recent(ctx, setup.SourceRotation(cfg), routes.Rules, use)
			return recent
		})

		compare := fmt.Sprintf("outbox-relay watch %s --topics %s --since 3650d",
			quote.Shell(r.Subject), quote.Shell(strings.Join(topics, ",")))
		found[i].Steps = slices.Insert(r.Steps, 0,
			problem.Run(problem.Find, "first compare these rows with Kafka, and publish any that are missing", compare))
	}
	return found
}

// mayNeedMarkedRows reports whether rows that look as if they were sent may be unpublished. A snapshot can select such
// rows, for example an earlier publisher's failed attempts, and can then skip some of them. stored may be nil.
func mayNeedMarkedRows(cfg *config.Config, table router.TableName, stored *checkpoint.Checkpoint) bool {
	return slices.ContainsFunc(setup.RulesCovering(cfg, table, true), func(rule config.Table) bool {
		if stored == nil {
			return !cfg.Source.Polls() && (cfg.Source.Start == config.StartSnapshot || rule.From == config.StartSnapshot)
		}
		return stored.Snapshot.Reading() || awaitsSnapshot(rule, stored) || stored.Skipped.Of(table.String()) != nil
	})
}

// deadLettersMayWait is false only if no dead letter is waiting. An incomplete dead letter can be repaired only from
// its row.
func deadLettersMayWait(ctx context.Context, cfg *config.Config) bool {
	topics, err := setup.UsedPoisonTopics(ctx, cfg)
	return err != nil || slices.ContainsFunc(topics, func(topic string) (waits bool) {
		q, err := setup.OpenDeadLetters(ctx, cfg, topic)
		if err != nil {
			return true
		}
		defer q.Close()

		err = q.List(ctx, func(e *deadletter.Entry) error {
			waits = waits || e.State.IsPending()
			return nil
		})
		return waits || err != nil
	})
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
