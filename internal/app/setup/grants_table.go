package setup

import (
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// DeniedGrants returns what gives the running relay the statements that check would print for each table.
func DeniedGrants(cfg *config.Config) trouble.Grants {
	return func(c *mysqlconn.Conn, tables []catalog.TableName) (steps problem.Steps) {
		server, err := servercheck.InspectAccount(servercheck.On(c))
		if err != nil {
			return problem.Steps{problem.GrantsStep()}
		}
		for _, table := range tables {
			for _, step := range GrantSteps(cfg, server, router.TableName(table)) {
				if !slices.Contains(steps, step) {
					steps = append(steps, step)
				}
			}
		}
		return append(steps, problem.GrantsStep())
	}
}

// GrantSteps returns the statements that polling, marking and deleting need for one table.
func GrantSteps(cfg *config.Config, server *servercheck.Report, table router.TableName) (steps problem.Steps) {
	rules := MarkRules(cfg)
	for _, r := range rules {
		if !router.TableName(r.Table).Covers(table, true) {
			continue
		}
		target := r.Table
		if server.IgnoresPatternGrant(servercheck.Table(target)) {
			target = catalog.TableName(table)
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
	cfg *config.Config, server *servercheck.Report, table catalog.TableName, policy outbox.Policy,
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
