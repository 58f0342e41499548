package rowscan

import (
	"encoding/json"
	"fmt"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/sqlname"
)

// RowID identifies a row by its key, as SQL: a literal for a key of one column, and otherwise a condition.
type RowID string

// Layout returns the columns of the plan's rows.
func (p *Plan) Layout() *event.Table { return p.table }

// KeyExpressions returns what to select for each column of the key. Sorting by them gives key order.
func (p *Plan) KeyExpressions() []string {
	out := make([]string, len(p.key))
	for i := range p.key {
		out[i] = selected(p.key[i].Column)
	}
	return out
}

// KeyOf converts the values of KeyExpressions to the form that Between takes.
func (p *Plan) KeyOf(dst json.RawMessage, values [][]byte) json.RawMessage {
	return appendKey(dst, p.key, func(i int) []byte { return values[i] })
}

// IDOf converts the values of KeyExpressions to a RowID. The plan must have no orderBy.
func (p *Plan) IDOf(values [][]byte) (RowID, error) {
	return p.rowID(func(i int) []byte { return values[i] })
}

// RowID identifies the current row.
func (r *Rows) RowID() (RowID, error) {
	return r.plan.rowID(func(i int) []byte { return r.texts[r.plan.unique[i].index] })
}

func (p *Plan) rowID(text func(i int) []byte) (RowID, error) {
	var conditions []string
	for i := range p.unique {
		var buf [64]byte
		k := &p.unique[i]
		stored := strings.Trim(string(k.appendStored(buf[:0], text(i))), `"`)
		// A ZEROFILL column has its padding in some results and not in others.
		for k.Type.IsNumeric() && len(stored) > 1 && stored[0] == '0' && stored[1] >= '0' && stored[1] <= '9' {
			stored = stored[1:]
		}
		literal, err := k.literal(stored)
		if err != nil {
			return "", fmt.Errorf("key column %s: %w", k.Name, err)
		}
		if len(p.unique) == 1 {
			return RowID(literal), nil
		}
		conditions = append(conditions, sqlname.Quote(k.Name)+" = "+literal)
	}
	return RowID(strings.Join(conditions, " AND ")), nil
}
