package check

import (
	"context"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/misfit"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// Misfits returns the problems of the tables whose columns do not fit their rules, as Run reports them. It needs only
// MySQL. complete is false if a table does not exist yet, or cannot be read.
func Misfits(ctx context.Context, cfg *config.Config) (found []problem.Problem, complete bool, _ error) {
	rows, err := inspect.OutboxReader(ctx, cfg)
	if err != nil {
		return nil, false, err
	}

	complete = len(rows.Tables) > 0
	err = mysqlconn.With(ctx, rows.Login, func(c *mysqlconn.Conn) error {
		for _, t := range rows.Tables {
			described, err := catalog.Find(ctx, c, setup.ReadTimeout, t.Name)
			if err != nil {
				return err
			}
			if described == nil {
				complete = false
				continue
			}

			layout := &event.Table{
				Schema: t.Name.Schema, Name: t.Name.Name, Columns: described.EventColumns(), HasNames: true, HasSigns: true,
			}
			if _, err := rows.Router.Bind(layout); err != nil && !fitsAfterRenames(ctx, cfg, rows.Router, layout) {
				found = append(found, misfit.Explain(router.TableName(t.Name), err)...)
			}
		}
		return nil
	})
	return found, complete, err
}

// fitsAfterRenames reports whether a table only has other names for the rules' columns, which the relay follows.
func fitsAfterRenames(ctx context.Context, cfg *config.Config, rules *router.Router, t *event.Table) bool {
	stored, err := setup.ReadCheckpoint(ctx, cfg)
	if err == nil {
		_, err = rulehistory.RenamesOf(rulehistory.Decode(stored.RuleHistory)).Bind(rules, t)
	}
	return err == nil
}
