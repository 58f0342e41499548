package app

import (
	"cmp"
	"context"

	"outbox-relay/config"
	"outbox-relay/internal/table/poll"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// checkPolling returns the items of the source in poll mode.
func checkPolling(ctx context.Context, cfg *config.Config) []preflight.Item {
	server, findings, err := poll.Check(ctx, pollOptions(cfg, nil))
	login := preflight.Item{Area: "source", Name: "login", State: preflight.OK}
	if login.Detail = "user " + cfg.Source.User + " polls the primary at " + server; err != nil {
		login.State, login.Detail = preflight.Failed, err.Error()
	}
	return append([]preflight.Item{login}, pollItems(login.Area, findings)...)
}

// delayColumn returns the name of the column with which poll mode would delay a table's rows.
func delayColumn(cfg *config.Config, table router.TableName) string {
	return cmp.Or(pollSettings(rulesCovering(cfg, table, true)).AvailableAt, "available_at")
}

// checkBacklog returns the warnings about the backlog metrics, statuses and time zone in binlog mode.
func checkBacklog(ctx context.Context, cfg *config.Config) []preflight.Item {
	if cfg.Source.Polls() || !writesRows(MarkRules(cfg)) {
		return nil
	}
	return pollItems("backlog metrics", poll.CheckBacklog(ctx, pollOptions(cfg, nil)))
}

func pollItems(area string, findings []poll.Finding) (items []preflight.Item) {
	for _, f := range findings {
		item := preflight.Item{
			Area: area, Name: f.Topic + " " + f.Table.String(), State: preflight.State(f.Severity),
			Detail: f.Detail, Remedy: f.Remedy,
		}
		if f.Table.Name == "" {
			item.Name = f.Topic
		}
		if f.Command != "" {
			item.Commands = []string{f.Command}
		}
		items = append(items, item)
	}
	return items
}
