package preflight

import (
	"context"
	"slices"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/router"
)

// findOmittable sets q.omittable, unless an earlier table has.
func (q *source) findOmittable(ctx context.Context, t *catalog.Table, binding *router.Binding) {
	if q.omittable != "" {
		return
	}

	// After an error, rowImage still warns.
	columns, _ := catalog.Omittable(ctx, q.conn.Conn, statementTimeout, t, q.server.RowImage)
	if at := slices.IndexFunc(columns, binding.Reads); at >= 0 {
		q.omittable = t.Columns[columns[at]].Name + " of " + t.Name.String()
	}
}

// rowImage checks binlog_row_image. Call it after the tables.
func (q *source) rowImage() {
	const name = servercheck.RowImage
	if q.server.RowImage == "FULL" {
		q.add(OK, name, "FULL")
		return
	}

	state, halts := Warning, "a rule needs one of those columns"
	if q.omittable != "" {
		halts = "an INSERT leaves out " + q.omittable
		if q.plan.stored == nil { // the writers of a relay that has run may well name every column
			state = Failed
		}
	}

	remedy := servercheck.SetVariable(name, "FULL") + " and reconnect the application; " +
		"if every INSERT names all columns that the rules read, you can run the relay as it is"
	q.add(state, name, "%s: the binlog omits the columns for which an INSERT uses the default value, and the "+
		"relay halts if %s",
		q.server.RowImage, halts).with(Tolerated).do(remedy, q.report.Persist("SET PERSIST binlog_row_image = 'FULL';"))
}
