package rowscan

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/jsonb"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// pathsAtOnce is how many types one statement asks for.
const pathsAtOnce = 200

const codeInvalidPath = 3143 // ER_INVALID_JSON_PATH

// appendImage appends column i of the current row in the form of a binlog row image.
func (r *Rows) appendImage(dst []byte, i int) ([]byte, error) {
	col, text := &r.plan.table.Columns[i], r.texts[i]
	if col.Type == event.ColumnJSON && r.query.VerbatimJSON {
		return jsonb.Verbatim(dst, text), nil
	}
	if col.Type != event.ColumnJSON || r.query.TypeConn == nil {
		return value.AppendImage(dst, col, text)
	}
	paths, err := jsonb.Unsure(text)
	if err != nil || len(paths) == 0 {
		return value.AppendImage(dst, col, text)
	}
	types, err := r.jsonTypes(r.ctx, col, text, paths)
	if err != nil {
		return dst, err
	}
	return jsonb.EncodeAs(dst, text, types)
}

// jsonTypes looks up the types of values in a JSON column of the current row. It returns none if the document has
// changed since the row was selected.
func (r *Rows) jsonTypes(ctx context.Context, col *event.Column, text []byte, paths []string) ([]string, error) {
	conn, err := r.query.TypeConn.open(ctx, r.conn.Login())
	if err != nil {
		return nil, err
	}
	at, err := bounds(r.plan.key, r.ownKey(nil))
	if err != nil {
		return nil, err
	}
	name := sqlname.Quote(col.Name)
	var conditions []string
	for i, b := range at {
		if slices.Contains(r.plan.unique, r.plan.key[i]) {
			conditions = append(conditions, b.column.expression()+" = "+b.literal)
		}
	}
	conditions = append(conditions, fmt.Sprintf("CAST(CAST(%s AS CHAR) AS BINARY) = x'%x'", name, text))
	var types []string
	for len(paths) > 0 {
		n := min(len(paths), pathsAtOnce)
		var list []string
		for _, p := range paths[:n] {
			list = append(list, "JSON_TYPE(JSON_EXTRACT("+name+", "+sqlname.Literal(p)+"))")
		}
		paths = paths[n:]
		statement := "SELECT " + strings.Join(list, ", ") + r.plan.byKey().from() + where(conditions)
		rows, err := conn.Rows(ctx, responseTimeout, statement)
		if mysqlconn.HasCode(err, codeInvalidPath) {
			return nil, nil // MySQL 5.7 has no path to an empty key; the text must do
		}
		if err != nil {
			return nil, fmt.Errorf("looking up the types of values in column %s: %w", col.Name, err)
		}
		if len(rows) != 1 {
			return nil, nil
		}
		types = append(types, rows[0]...)
	}
	return types, nil
}
