package scaffold

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/naming"
)

// creationTimes returns the columns that may hold the time of the insert, the likeliest first.
func (t *table) creationTimes() (found []*event.Column) {
	for _, c := range naming.CreationTimes(t.described) {
		found = append(found, t.column(c.Name))
	}
	return found
}

// createdAt returns the DATETIME or TIMESTAMP of the insert, or nil.
func (t *table) createdAt() *event.Column {
	times := t.creationTimes()
	if i := slices.IndexFunc(times, isTime); i >= 0 {
		return times[i]
	}
	return nil
}

// chooseTimeColumn records the column by which verify selects rows, and along which the audit reads a table that has no
// AUTO_INCREMENT key.
func (t *table) chooseTimeColumn(polls bool) {
	times := slices.DeleteFunc(t.creationTimes(), func(c *event.Column) bool {
		return naming.MayBeSetLater(t.facts(c)) || polls && c.Type == event.ColumnLongLong // polling takes only seconds
	})
	if len(times) == 0 {
		return
	}
	chosen := times[0]
	switch indexed := slices.IndexFunc(times, func(c *event.Column) bool { return t.facts(c).Indexed }); {
	case polls || t.autoIncrement != "":
	case indexed >= 0:
		chosen = times[indexed]
	default:
		t.note("The audit checks only the rows in the binlog. With an index on %s it reads the table too.", chosen.Name)
	}
	if !strings.EqualFold(chosen.Name, "created_at") {
		t.rule.Poll.CreatedAt = chosen.Name
	}
}
