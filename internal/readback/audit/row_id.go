package audit

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/router"
)

// In the result of keyed, idSeparator follows the id, and valueSeparator is between the other values.
const idSeparator, valueSeparator = "\x00", "\x1f"

type rowID struct{ table, id string }

// withCompositeID returns a row with the rest of its table's key in its id, because an id column may be absent or repeat. That
// pairs the row with its INSERT even after an update.
func (p *pass) withCompositeID(row *outboxread.Row) *outboxread.Row {
	names := p.walkKeys[p.reader.TableOf(row)].extraKeyColumns
	if len(names) == 0 {
		return row
	}
	copied := *row
	copied.ID, copied.KeyAsID = nil, false
	if row.Column("id") >= 0 {
		copied.ID = slices.Concat(row.ID, []byte(idSeparator))
	}
	for _, name := range names {
		copied.ID = append(row.AppendText(copied.ID, row.Column(name)), valueSeparator...)
	}
	copied.ID = copied.ID[:len(copied.ID)-1]
	return &copied
}

// splitCompositeID returns the columns and values of an id that keyed has built.
func splitCompositeID(id string, extraColumns []string) (columns, values []string) {
	if len(extraColumns) == 0 {
		return nil, []string{id}
	}
	if first, remaining, hasID := strings.Cut(id, idSeparator); hasID {
		columns, values = []string{"id"}, []string{first}
		id = remaining
	}
	return append(columns, extraColumns...), append(values, strings.SplitN(id, valueSeparator, len(extraColumns))...)
}

// extraKeyColumnsOf returns the columns that keyed adds to the ids of a table.
func extraKeyColumnsOf(table string, keys map[binlog.TableName]walkKey) (columns []string) {
	for name, key := range keys {
		if router.TableName(name).String() == table {
			columns = key.extraKeyColumns
		}
	}
	return columns
}

// displayID returns the id of a row without what keyed has added to it.
func displayID(f verify.Finding) string {
	id, _, _ := strings.Cut(f.ID, idSeparator)
	return fmt.Sprintf("%.64s", strings.ReplaceAll(id, valueSeparator, ","))
}

func (p *pass) idOf(row *outboxread.Row) rowID {
	row = p.withCompositeID(row)
	table := router.TableName(p.reader.TableOf(row))
	if len(row.ID) == 0 {
		return rowID{table.String(), positionOf(row)}
	}
	return rowID{table.String(), string(row.ID)}
}

func positionOf(row *outboxread.Row) string {
	return string(row.Position) + "#" + strconv.Itoa(row.Number)
}
