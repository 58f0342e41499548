package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// spellOutGrants adds the statements for a table or a pattern to each of its items that refers to "config grants".
func spellOutGrants(ctx context.Context, cfg *config.Config, items []preflight.Item) {
	inspect := sync.OnceValue(func() *servercheck.Report { return inspectSource(ctx, cfg) })
	for i := range items {
		item := &items[i]
		at := slices.Index(item.Steps, problem.GrantsStep())
		table, err := router.ParseTableName(item.ID.Subject)
		ofTables := item.ID.Name == checks.Table || item.ID.Name == checks.Tables
		if at < 0 || !ofTables || err != nil || inspect() == nil {
			continue
		}
		more := slices.DeleteFunc(setup.GrantSteps(cfg, inspect(), table), func(step problem.Step) bool {
			return slices.Contains(item.Commands, step.Command)
		})
		item.Steps = slices.Concat(item.Steps[:at], more, item.Steps[at:])
	}
}

// withNextNameGrants adds a failure if the account lacks privileges on the name that a table is about to get. They do
// not move with a rename, and the usual GRANT is refused for a table that does not exist.
func withNextNameGrants(
	ctx context.Context, items []preflight.Item, cfg *config.Config, table router.TableName,
) []preflight.Item {
	server := inspectSource(ctx, cfg)
	lacking := strings.Join(lackingPrivileges(ctx, cfg, catalog.TableName(table)), ", ")
	if server == nil || lacking == "" {
		return items
	}
	on := sqlname.QuoteTable(catalog.TableName(table))
	result := checks.New(checks.Failed, "new name", table.String(), "the user lacks "+lacking+" on this table",
		problem.Run(problem.Fix, "if you are going to rename a table to this name, grant the privileges now; MySQL "+
			"accepts a GRANT on a table that does not exist only if it includes CREATE, so these statements grant CREATE "+
			"and then revoke it",
			fmt.Sprintf("GRANT CREATE, %s ON %s TO %s; REVOKE CREATE ON %[2]s FROM %[3]s;", lacking, on, server.Account)))
	result.Tolerated = true
	item := areaSource.item(result)
	at := max(slices.IndexFunc(items, ComparesTable), 0)
	item.Area = items[at].Area // which may name the server
	return slices.Insert(items, at, item)
}

// lackingPrivileges returns those that a table's rules need, and that the source denies. The table need not exist,
// because the server checks the privileges first.
func lackingPrivileges(ctx context.Context, cfg *config.Config, table catalog.TableName) (lacking []string) {
	policy, _ := setup.MarkRules(cfg).PolicyOf(table, false)
	name := sqlname.QuoteTable(table)
	probes := []struct {
		privilege, statement string
		needed               bool
	}{
		{"SELECT", "SELECT 1 FROM " + name, true},
		{"UPDATE", "UPDATE " + name + " SET id = 0", policy.Action != outbox.None},
		{"DELETE", "DELETE FROM " + name, policy.Deletes()},
	}
	_ = setup.SourceRotation(cfg).Try(ctx, func(login mysqlconn.Login) error { // another item reports an outage
		return mysqlconn.With(ctx, login, func(c *mysqlconn.Conn) error {
			for _, probe := range probes {
				if !probe.needed {
					continue
				}
				if _, err := c.Rows(ctx, setup.ReadTimeout, "EXPLAIN "+probe.statement+" LIMIT 0"); mysqlconn.TableDenied(err) {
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
	for _, login := range setup.SourceRotation(cfg).Servers(ctx) {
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
