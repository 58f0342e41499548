package check

import (
	"context"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
)

// withMissingCopies adds an item for each source that lacks an existing checkpoint in MySQL. A dump or a replication
// filter for the application's schema leaves it out.
func withMissingCopies(ctx context.Context, items []preflight.Item, cfg *config.Config) []preflight.Item {
	o := setup.MySQLOptions(cfg)
	if cfg.Checkpoint.Store != config.StoreMySQL || !o.OnSource || len(o.Addresses) == 1 {
		return items
	}
	state := checks.Warning
	if cfg.Source.ReadFrom == config.ReadFromPrimary { // the server is listed only because it may be promoted
		state = checks.Failed
	}
	query := "SELECT COUNT(*) FROM " + sqlname.Quote(o.Schema) + "." + sqlname.Quote(o.Table) +
		" WHERE name = " + sqlname.Literal(o.Name)
	login := setup.Login(cfg)
	for _, login.Address = range o.Addresses {
		c, err := mysqlconn.Dial(ctx, login)
		if err != nil { // the checks of the source report it
			continue
		}
		rows, err := c.Query(ctx, setup.ReadTimeout, query)
		c.Close()
		switch {
		case rows == "0", mysqlconn.TableMissing(err), mysqlconn.TableDenied(err):
			what := "the server at " + login.Address + " has no copy of the checkpoint that the relay can read, " +
				"so the relay will halt if that server becomes the primary"
			items = withItem(items, areaCheckpoint.item(checks.New(state, "copy", "", what,
				problem.Do("copy and replicate "+setup.StoreLocation(cfg)+" to that server"), problem.GrantsStep())))
		case err != nil:
			what := "cannot read the copy of the checkpoint at " + login.Address + ": " + err.Error()
			items = withItem(items, areaCheckpoint.item(checks.New(checks.Warning, "copy", "", what,
				problem.Run(problem.Find, "try again with", "outbox-relay check"))))
		}
	}
	return items
}
