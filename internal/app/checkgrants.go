package app

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/relay/preflight"
	"outbox-relay/router"
)

// spellOutGrants adds the statements for a table or a pattern to each of its items that refers to "config grants".
func spellOutGrants(ctx context.Context, cfg *config.Config, items []preflight.Item) {
	inspect := sync.OnceValue(func() *servercheck.Report { return inspectSource(ctx, cfg) })
	for i := range items {
		item := &items[i]
		at := slices.Index(item.Steps, problem.Grants())
		table, err := router.ParseTableName(item.ID.Subject)
		ofTables := item.ID.Name == checks.Table || item.ID.Name == checks.Tables
		if at < 0 || !ofTables || err != nil || inspect() == nil {
			continue
		}
		more := slices.DeleteFunc(grantSteps(cfg, inspect(), table), func(step problem.Step) bool {
			return slices.Contains(item.Commands, step.Command)
		})
		item.Steps = slices.Concat(item.Steps[:at], more, item.Steps[at:])
	}
}

// deniedGrants returns what gives the running relay the statements that check would print for each table.
func deniedGrants(cfg *config.Config) trouble.Grants {
	return func(c *mysqlconn.Conn, tables []binlog.TableName) (steps problem.Steps) {
		server, err := servercheck.InspectAccount(servercheck.On(c))
		if err != nil {
			return problem.Steps{problem.Grants()}
		}
		for _, table := range tables {
			for _, step := range grantSteps(cfg, server, router.TableName(table)) {
				if !slices.Contains(steps, step) {
					steps = append(steps, step)
				}
			}
		}
		return append(steps, problem.Grants())
	}
}

// grantSteps returns the statements that polling, marking and deleting need for one table.
func grantSteps(cfg *config.Config, server *servercheck.Report, table router.TableName) (steps problem.Steps) {
	rules := MarkRules(cfg)
	for _, r := range rules {
		if !router.TableName(r.Table).Covers(table, true) {
			continue
		}
		target := r.Table
		if server.IgnoresPatternGrant(servercheck.Table(target)) {
			target = binlog.TableName(table)
		}
		for _, g := range tableGrants(cfg, server, target, r.Policy) {
			if step := problem.Run(problem.Fix, g.Why, g.SQL(server.Account)); !slices.Contains(steps, step) {
				steps = append(steps, step)
			}
		}
	}
	return steps
}

// tableGrants returns those of SourceGrants and MariaDBGrants that work on one table or pattern needs on the server.
func tableGrants(
	cfg *config.Config, server *servercheck.Report, table binlog.TableName, policy outbox.Policy,
) []preflight.Grant {
	grants := writeGrants(cfg, table, policy)
	if policy.MinimalRowImage && server.MariaDB() {
		grants = slices.DeleteFunc(grants, OptionalGrant)
		grants = append(grants, minimalImageOnMariaDB)
	}
	if cfg.Source.Polls() {
		return grants
	}
	reading := preflight.SourceGrants([]router.TableName{router.TableName(table)})
	reading = slices.DeleteFunc(reading, func(g preflight.Grant) bool { return g.Privileges != "SELECT" })
	return slices.Concat(reading, grants)
}

// withNextNameGrants adds a failure if the account lacks privileges on the name that a table is about to get. They do
// not move with a rename, and the usual GRANT is refused for a table that does not exist.
func withNextNameGrants(
	ctx context.Context, items []preflight.Item, cfg *config.Config, table router.TableName,
) []preflight.Item {
	server := inspectSource(ctx, cfg)
	lacking := strings.Join(lackingPrivileges(ctx, cfg, binlog.TableName(table)), ", ")
	if server == nil || lacking == "" {
		return items
	}
	on := sqlname.QuoteTable(binlog.TableName(table))
	result := checks.New(checks.Failed, "new name", table.String(), "the user lacks "+lacking+" on it",
		problem.Run(problem.Fix, "if a table is to be renamed to that, grant them now; MySQL needs CREATE for a moment",
			fmt.Sprintf("GRANT CREATE, %s ON %s TO %s; REVOKE CREATE ON %[2]s FROM %[3]s;", lacking, on, server.Account)))
	result.Tolerated = true
	item := areaSource.item(result)
	at := max(slices.IndexFunc(items, comparesTable), 0)
	item.Area = items[at].Area // which may name the server
	return slices.Insert(items, at, item)
}

// lackingPrivileges returns those that a table's rules need, and that the source denies. The table need not exist,
// because the server checks the privileges first.
func lackingPrivileges(ctx context.Context, cfg *config.Config, table binlog.TableName) (lacking []string) {
	policy, _ := MarkRules(cfg).PolicyOf(table, false)
	name := sqlname.QuoteTable(table)
	probes := []struct {
		privilege, statement string
		needed               bool
	}{
		{"SELECT", "SELECT 1 FROM " + name, true},
		{"UPDATE", "UPDATE " + name + " SET id = 0", policy.Action != outbox.None},
		{"DELETE", "DELETE FROM " + name, policy.Deletes()},
	}
	_ = sourceRotation(cfg).Try(ctx, func(login binlog.Login) error { // another item reports an outage
		return mysqlconn.With(ctx, login, func(c *mysqlconn.Conn) error {
			for _, probe := range probes {
				if !probe.needed {
					continue
				}
				if _, err := c.Rows(ctx, readTimeout, "EXPLAIN "+probe.statement+" LIMIT 0"); mysqlconn.TableDenied(err) {
					lacking = append(lacking, probe.privilege)
				}
			}
			return nil
		})
	})
	return lacking
}

// inspectSource returns the report of the first server that responds, or nil.
func inspectSource(ctx context.Context, cfg *config.Config) *servercheck.Report {
	for _, login := range sourceRotation(cfg).Servers(ctx) {
		c, err := mysqlconn.Dial(ctx, login)
		if err != nil {
			continue
		}
		report, err := servercheck.InspectAccount(servercheck.On(c))
		c.Close()
		if err == nil {
			return report
		}
	}
	return nil
}
