package config

import (
	"time"

	"outbox-relay/binlog/wildcard"
)

// Values of AfterPublish.Action.
const (
	ActionNone   = "none"
	ActionMark   = "mark"
	ActionDelete = "delete"
)

// AfterPublish says what happens to a table's rows once Kafka has them.
type AfterPublish struct {
	// Action is none, mark or delete. Empty means none, or mark when polling.
	Action string `json:"Action" yaml:"action,omitempty" oneof:"none mark delete"`
	// Retention is how long a published row stays, such as 24h. 0 means for ever under mark, and not at all under delete.
	Retention time.Duration `json:"Retention" yaml:"retention,omitempty"`
	// Archive receives each row that is deleted. {schema} and {table} stand for the parts of the outbox table's name.
	Archive TableName `json:"Archive" yaml:"archive,omitempty"`
	// ArchiveRetention is the age, counted from its published_at, at which a row leaves the archive; 0 means never.
	ArchiveRetention time.Duration `json:"ArchiveRetention" yaml:"archive_retention,omitempty"`
	// RetentionRate is the most rows per second that retention deletes from the table or its archive; 0 means no limit.
	RetentionRate int `json:"RetentionRate" yaml:"retention_rate,omitempty"`
	// Columns name the columns that record the outcome.
	Columns MarkColumns `json:"Columns" yaml:"columns,omitempty"`
	// Values are those of the status column.
	Values StatusValues `json:"Values" yaml:"values,omitempty"`
	// MinimalRowImage logs the relay's writes with binlog_row_image=MINIMAL, which needs a privilege.
	MinimalRowImage bool `json:"MinimalRowImage" yaml:"minimal_row_image,omitempty"`
}

// delay returns how long the action delete waits after a row's commit.
func (a *AfterPublish) delay() time.Duration {
	if a.Action != ActionDelete {
		return 0
	}
	return a.Retention
}

// MarkColumns name the columns that record a row's outcome. An empty name means the column that is called like the
// key, if the table has it. "none" leaves that column alone.
type MarkColumns struct {
	// Status holds one of the StatusValues.
	Status string `json:"Status" yaml:"status,omitempty"`
	// PublishedAt is a DATETIME or TIMESTAMP: when the row was marked as published.
	PublishedAt string `json:"PublishedAt" yaml:"published_at,omitempty"`
	// Attempts is an integer that counts the row's failures.
	Attempts string `json:"Attempts" yaml:"attempts,omitempty"`
	// LastError is a text that says why the row failed.
	LastError string `json:"LastError" yaml:"last_error,omitempty"`
}

// StatusValues are the values of a status column.
type StatusValues struct {
	// Pending is the status of a new row; empty means PENDING.
	Pending string `json:"Pending" yaml:"pending,omitempty"`
	// Published is the status of a row that Kafka has; empty means PUBLISHED.
	Published string `json:"Published" yaml:"published,omitempty"`
	// Failed is the status of a skipped or dead-lettered row; empty means FAILED, and "none" keeps the status.
	Failed string `json:"Failed" yaml:"failed,omitempty"`
}

// afterPublish checks each table's after_publish and copies it from the table's first rule to its others.
func (c *collector) afterPublish(l ruleList) {
	tables := l.rules
	firstRule := map[TableName]int{}
	firstAction := -1
	ignoresDelay := l.polls && c.changesNoRows
	for i := range tables {
		a, path := &tables[i].AfterPublish, l.at(i)+".after_publish"
		given := *a != AfterPublish{}
		if a.Action == "" && l.polls {
			a.Action = ActionMark
		}
		if first, again := firstRule[tables[i].Table]; again {
			c.check(!given || *a == tables[first].AfterPublish, path,
				"write it under "+l.at(first)+" alone, the first rule of the table",
				"differs from that of another rule")
			*a = tables[first].AfterPublish
			continue
		}
		firstRule[tables[i].Table] = i
		if given {
			c.notOverridden(l, i, path, func(t *Table) bool { return t.AfterPublish == *a })
		}
		if c.faulty(path+".action") || c.faulty(path+".retention") || c.faulty(path+".archive_retention") {
			continue
		}
		c.check(a.Retention == 0 || a.Action == ActionMark || a.Action == ActionDelete, path+".retention",
			"set action to delete or mark", "has no effect without an action")
		c.check(a.delay() == 0 || !l.polls || ignoresDelay, path+".retention", "set action to mark, or remove retention",
			"cannot delay a delete in poll mode, which would publish the waiting rows again")
		if a.Action == ActionMark || a.Action == ActionDelete {
			if firstAction < 0 {
				firstAction = i
			}
			c.check(a.delay() == tables[firstAction].AfterPublish.delay() || ignoresDelay, path,
				"give both the action delete and the same retention, or use mark instead of the delayed delete",
				"does not fit that of %s: a delayed delete applies to all tables of a source that have an action",
				l.at(firstAction))
		}
		c.check(a.Retention == 0 || a.Retention >= time.Second, path+".retention", "", "is less than 1s")
		c.check(a.RetentionRate >= 0, path+".retention_rate", "write rows per second, or 0 for no limit", "is negative")
		c.check(a.RetentionRate <= 0 || a.Retention != 0 || a.ArchiveRetention != 0, path+".retention_rate",
			"set retention or archive_retention", "has no effect without a retention")
		c.check(a.RetentionRate <= 0 || a.delay() == 0 || a.ArchiveRetention != 0, path+".retention_rate", "remove it",
			"has no effect on a delayed delete, which removes rows at the rate at which they were written")
		if a.ArchiveRetention != 0 {
			c.check(a.Archive != TableName{}, path+".archive_retention", "set archive", "has no effect without an archive")
			c.check(a.ArchiveRetention >= time.Second, path+".archive_retention", "", "is less than 1s")
			c.check(a.ArchiveRetention < time.Second || a.ArchiveRetention > a.Retention || a.Action == ActionDelete,
				path+".archive_retention", "both count from the time of publishing", "must be longer than retention")
		}
		if a.Archive != (TableName{}) {
			c.check(a.Retention > 0 || a.Action == ActionDelete, path+".archive",
				"set retention, or set action to delete", "has no effect while no rows are deleted")
			c.check(!a.Archive.IsPattern(), path+".archive", `write a name such as "{schema}.archived_{table}"`,
				"cannot be a pattern")
			c.check(a.Archive != tables[i].Table, path+".archive", "name another table", "is the outbox table itself")
		}
	}
}

// notOverridden refuses a table-wide setting of rule i if an earlier pattern covers its table and does not agree.
func (c *collector) notOverridden(l ruleList, i int, path string, agrees func(*Table) bool) {
	name := l.rules[i].Table
	for j := range i {
		// The server may ignore case.
		if p := l.rules[j].Table; p.IsPattern() && !agrees(&l.rules[j]) &&
			wildcard.Match(p.Schema, name.Schema, true) && wildcard.Match(p.Table, name.Table, true) {
			c.check(false, path, "move this rule before "+l.at(j)+", or give both the same setting",
				"differs from that of the earlier pattern %s, which also matches this table", p)
			return
		}
	}
}
