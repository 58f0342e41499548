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

// In the result of keyed, keySeparator follows the id, and valueSeparator is between the other values.
const keySeparator, valueSeparator = "\x00", "\x1f"

type rowID struct{ table, id string }

// keyed returns a row with the rest of its table's key in its id, because an id column may be absent or repeat. That
// pairs the row with its INSERT even after an update.
func (p *pass) keyed(row *outboxread.Row) *outboxread.Row {
	names := p.keys[p.rows.TableOf(row)].others
	if len(names) == 0 {
		return row
	}
	named := *row
	named.ID, named.KeyAsID = nil, false
	if row.Column("id") >= 0 {
		named.ID = slices.Concat(row.ID, []byte(keySeparator))
	}
	for _, name := range names {
		named.ID = append(row.AppendText(named.ID, row.Column(name)), valueSeparator...)
	}
	named.ID = named.ID[:len(named.ID)-1]
	return &named
}

// splitCompositeID returns the columns and values of an id that keyed has built.
func splitCompositeID(id string, others []string) (columns, values []string) {
	if len(others) == 0 {
		return nil, []string{id}
	}
	if first, remaining, hasID := strings.Cut(id, keySeparator); hasID {
		columns, values = []string{"id"}, []string{first}
		id = remaining
	}
	return append(columns, others...), append(values, strings.SplitN(id, valueSeparator, len(others))...)
}

// extraKeyColumnsOf returns the columns that keyed adds to the ids of a table.
func extraKeyColumnsOf(table string, keys map[binlog.TableName]walkKey) (columns []string) {
	for name, key := range keys {
		if router.TableName(name).String() == table {
			columns = key.others
		}
	}
	return columns
}

// shownID returns the id of a row without what keyed has added to it.
func shownID(f verify.Finding) string {
	id, _, _ := strings.Cut(f.ID, keySeparator)
	return fmt.Sprintf("%.64s", strings.ReplaceAll(id, valueSeparator, ","))
}

func (p *pass) idOf(row *outboxread.Row) rowID {
	row = p.keyed(row)
	table := router.TableName(p.rows.TableOf(row))
	if len(row.ID) == 0 {
		return rowID{table.String(), positionOf(row)}
	}
	return rowID{table.String(), string(row.ID)}
}

func positionOf(row *outboxread.Row) string {
	return string(row.Position) + "#" + strconv.Itoa(row.Number)
}
