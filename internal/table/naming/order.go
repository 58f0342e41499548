package naming

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
)

// This file finds the column that shows in which order the rows of a table were inserted. The binlog has that order,
// but a reader of the table must sort by something, and a random key such as a UUID would shuffle an aggregate's
// events. Snapshots, polling, replay, check and init all use this one choice.

const (
	// createdWords suggest the time of the insert, the surest first.
	createdWords = "created create creation createdat createdon createddate createdtime createtime createdate " +
		"creationtime creationdate datecreated ctime inserted insert insertion insertedat added enqueued queued " +
		"recorded stored written occurred occurredat occurredon raised publication timestamp " +
		"occured" //nolint:misspell // a usual spelling in column names
	// A name that consists of timeWords, such as event_time, says no more than that it is the row's time.
	timeWords = "time timestamp stamp date datetime ts dt at on utc gmt event eventtime message msg ms millis epoch unix"
	// laterWords name a time other than the time of the insert.
	laterWords = SentWords + " updated update modified last next retry expires expiry expiration " +
		"scheduled available due locked deleted"
)

// InsertOrder returns the column by which a table without an order_by is sorted ahead of its key, or "" if the key
// alone is the best order. That column is the AUTO_INCREMENT column. If there is none and the key is not a number, it
// is the CreationTime. createdAt is the setting poll.created_at, and may be empty.
func InsertOrder(t *catalog.Table, createdAt string) string {
	if i := slices.IndexFunc(t.Columns, func(c catalog.Column) bool { return c.AutoIncrement }); i >= 0 {
		if key := t.PrimaryKey(); len(key) > 0 && key[0] == t.Columns[i].Name {
			return ""
		}
		return t.Columns[i].Name
	}

	if created := CreationTime(t, createdAt); created != nil && !hasNumericKey(t) {
		return created.Name
	}
	return ""
}

// hasNumericKey reports whether the primary key consists of numbers, which are taken to come from a sequence. A time in
// the key does not count, because a table that is partitioned by time must have it there.
func hasNumericKey(t *catalog.Table) (numeric bool) {
	for _, c := range t.Columns {
		switch {
		case !c.PrimaryKey, isTime(&c.Column), c.Type == event.ColumnDate:
		case !c.Type.IsNumeric():
			return false
		default:
			numeric = true
		}
	}
	return numeric
}

// CreationTime returns the column that holds the time of the insert and never changes, or nil. createdAt is the setting
// poll.created_at. If the table has no suitable column of that name, the names of its columns decide, unless the
// setting is "none".
func CreationTime(t *catalog.Table, createdAt string) *catalog.Column {
	if createdAt == "none" {
		return nil
	}
	for i := range t.Columns {
		c := &t.Columns[i]
		if strings.EqualFold(c.Name, createdAt) && (isTime(&c.Column) || isWideInteger(c)) && !c.OnUpdate {
			return c
		}
	}

	for _, c := range CreationTimes(t) {
		if !MayBeSetLater(c) {
			return c
		}
	}
	return nil
}

// MayBeSetLater reports whether one of the CreationTimes may instead be the time at which the row was sent.
func MayBeSetLater(c *catalog.Column) bool {
	return HasWord(c.Name, "publication") && c.Nullable && c.Default == ""
}

// CreationTimes returns the columns that may hold the time of the insert, the likeliest first.
func CreationTimes(t *catalog.Table) (found []*catalog.Column) {
	take := func(fits func(name string) bool) {
		for i := range t.Columns {
			c := &t.Columns[i]
			possible := (isTime(&c.Column) || isUnixTime(c)) && !c.OnUpdate && !HasWord(c.Name, laterWords)
			if possible && fits(c.Name) && !slices.Contains(found, c) {
				found = append(found, c)
			}
		}
	}

	take(func(name string) bool { return Among(name, "created_at") })
	for word := range strings.FieldsSeq(createdWords) {
		take(func(name string) bool { return HasWord(name, word) })
	}
	take(func(name string) bool { return HasWord(name, timeWords) && ConsistsOf(name, timeWords) })
	return found
}

// isUnixTime reports whether an integer is named as a time, unlike created_by.
func isUnixTime(c *catalog.Column) bool {
	return isWideInteger(c) && ConsistsOf(c.Name, createdWords+" "+timeWords) &&
		HasWord(c.Name, "created createdat ctime time timestamp ts at on")
}

func isWideInteger(c *catalog.Column) bool {
	return c.Type == event.ColumnLong || c.Type == event.ColumnLongLong
}
