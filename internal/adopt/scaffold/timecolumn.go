package scaffold

import (
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/naming"
)

const (
	// createdWords suggest the time of the insert, the surest first.
	createdWords = "created create creation createdat createdon createddate createdtime createtime createdate " +
		"creationtime creationdate datecreated ctime inserted insert insertion insertedat added enqueued queued " +
		"recorded stored written occurred occurredat occurredon raised publication timestamp " +
		"occured" //nolint:misspell // a usual spelling in column names
	// A name that consists of timeWords, such as event_time, says no more than that it is the row's time.
	timeWords = "time timestamp stamp date datetime ts dt at on utc gmt event eventtime message msg ms millis epoch unix"
	// laterWords name a time that is not that of the insert.
	laterWords = naming.SentWords + " updated update modified last next retry expires expiry expiration " +
		"scheduled available due locked deleted"
)

// creationTimes returns the columns that may hold the time of the insert, the likeliest first.
func (t *table) creationTimes() (found []*event.Column) {
	times := t.all(func(c *event.Column) bool {
		return (isTime(c) || isUnixTime(c)) && !t.facts(c).OnUpdate && !naming.HasWord(c.Name, laterWords)
	})
	take := func(fits func(*event.Column) bool) {
		for _, c := range times {
			if fits(c) && !slices.Contains(found, c) {
				found = append(found, c)
			}
		}
	}
	take(func(c *event.Column) bool { return isNamed(c, "created_at") })
	for word := range strings.FieldsSeq(createdWords) {
		take(func(c *event.Column) bool { return naming.HasWord(c.Name, word) })
	}
	take(func(c *event.Column) bool {
		return naming.HasWord(c.Name, timeWords) && naming.ConsistsOf(c.Name, timeWords)
	})
	return found
}

// isUnixTime reports whether an integer is named as a time, unlike created_by.
func isUnixTime(c *event.Column) bool {
	integer := c.Type == event.ColumnLong || c.Type == event.ColumnLongLong
	return integer && naming.ConsistsOf(c.Name, createdWords+" "+timeWords) &&
		naming.HasWord(c.Name, "created createdat ctime time timestamp ts at on")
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
		setLater := naming.HasWord(c.Name, "publication") && c.Nullable && t.facts(c).Default == ""
		return setLater || polls && c.Type == event.ColumnLongLong // polling takes only seconds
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
