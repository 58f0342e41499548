package app

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/router"
)

// How often a running process compares its sources, and how soon if one did not respond.
const (
	overlapInterval = 10 * time.Minute
	overlapRetry    = 30 * time.Second
)

// serverTables are the tables that one source watches on one running server.
type serverTables struct {
	instance string // see mysqlsession.InstanceSQL
	address  string
	tables   []catalog.TableName
}

// CheckOverlaps returns, by relay name, an item for each other source that reads one of its tables on the same server.
// Servers are compared by identity, so the spelling of an address does not matter. complete is false if a source did
// not respond.
func CheckOverlaps(ctx context.Context, sources []*config.Config) (items map[string][]preflight.Item, complete bool) {
	if len(sources) < 2 {
		return nil, true
	}
	found := make([][]serverTables, len(sources))
	var lookups sync.WaitGroup
	for i, cfg := range sources {
		lookups.Go(func() { found[i] = watchedOnServers(ctx, cfg) })
	}
	lookups.Wait()

	type tableOnServer struct {
		instance string
		table    catalog.TableName
	}
	firstReader := map[tableOnServer]*config.Config{}
	items = map[string][]preflight.Item{}
	for i, cfg := range sources {
		reported := map[*config.Config]bool{cfg: true}
		for _, server := range found[i] {
			for _, table := range server.tables {
				key := tableOnServer{server.instance, table}
				switch first := firstReader[key]; {
				case first == nil:
					firstReader[key] = cfg
				case !reported[first]:
					reported[first] = true
					item := overlapItem(first, cfg, router.TableName(table), server.address)
					items[first.Name] = append(items[first.Name], item)
					items[cfg.Name] = append(items[cfg.Name], item)
				}
			}
		}
	}
	return items, !slices.ContainsFunc(found, func(servers []serverTables) bool { return servers == nil })
}

// watchedOnServers asks every server of a source, and leaves out those that fail.
func watchedOnServers(ctx context.Context, cfg *config.Config) (servers []serverTables) {
	for _, login := range setup.SourceRotation(cfg).Servers(ctx) {
		_ = mysqlconn.With(ctx, login, func(c *mysqlconn.Conn) error { // the source's own checks report an error
			rows, err := c.Rows(ctx, setup.ReadTimeout,
				"SELECT "+mysqlsession.InstanceSQL(c.GetServerVersion())+", @@lower_case_table_names")
			if err != nil || len(rows) != 1 || len(rows[0]) != 2 {
				return err
			}
			server := serverTables{instance: rows[0][0], address: login.Address}
			foldCase := rows[0][1] != "0"
			for _, rule := range cfg.Tables {
				pattern := catalog.TableName{Schema: rule.Table.Schema, Name: rule.Table.Table}
				names, err := catalog.MatchingTables(ctx, c, setup.ReadTimeout, pattern, foldCase)
				if err != nil {
					return err
				}
				server.tables = append(server.tables, names...)
			}
			servers = append(servers, server)
			return nil
		})
	}
	return servers
}

// overlapItem is a failure if both sources send the table to the same topics. Different routes may be intended.
func overlapItem(a, b *config.Config, table router.TableName, address string) preflight.Item {
	item := preflight.Item{
		Area: "sources", Name: "same table", State: preflight.Warning,
		Detail: fmt.Sprintf("%s and %s both read %s on the server at %s", a.Name, b.Name, table, address),
		Remedy: "correct the address or the tables of one of the two entries under sources",
	}
	if slices.EqualFunc(setup.RulesCovering(a, table, true), setup.RulesCovering(b, table, true), sameRoute) {
		item.State = preflight.Failed
		item.Detail += ", so its rows are published twice"
	} else {
		item.Remedy += ", unless both sets of rules are meant to apply"
	}
	return item
}

// sameRoute reports whether two rules send the same rows to the same topics.
func sameRoute(a, b config.Table) bool {
	return a.Topic == b.Topic && a.Preset == b.Preset && a.Debezium.TopicReplacement == b.Debezium.TopicReplacement &&
		maps.EqualFunc(a.When, b.When, slices.Equal) && maps.EqualFunc(a.WhenNot, b.WhenNot, slices.Equal)
}

// WatchOverlaps keeps the results of CheckOverlaps among the warnings of each source's status, until ctx ends. Call it
// after the last Add.
func (r *Reloader) WatchOverlaps(ctx context.Context) {
	for {
		sources := r.sources()
		items, complete := CheckOverlaps(ctx, sources)
		for i, runner := range r.runners {
			runner.setOverlaps(items[sources[i].Name])
		}
		interval := overlapInterval
		if !complete {
			interval = overlapRetry
		}
		select {
		case <-ctx.Done():
			return
		case <-r.reloaded:
		case <-time.After(interval):
		}
	}
}

// setOverlaps replaces the runner's warnings, and logs the new ones.
func (r *Runner) setOverlaps(items []preflight.Item) {
	var found []problem.Problem
	for _, item := range items {
		found = append(found, problem.Problem{
			Code: problem.RuleWarning, Reason: "overlap", What: item.Detail, Subject: item.Detail,
			Steps: problem.Hint(item.Remedy),
		})
	}
	known := r.overlaps.Swap(&found)
	for _, warning := range problem.Lines(found) {
		if known == nil || !slices.Contains(problem.Lines(*known), warning) {
			r.log.Warn("two sources read the same table", "detail", warning)
		}
	}
}
