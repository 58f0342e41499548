package binlog

import (
	"encoding/json"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/layouts"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
)

// This file applies the DDL in the binlog to the tracked column layouts, so that each row gets the column names that
// its table had when the row was written. It also tracks some unwatched tables, called shadows, because online schema
// change tools build a copy of a table and later rename the copy to the watched name.

const (
	// flagThreadSpecific (LOG_EVENT_THREAD_SPECIFIC_F) marks a statement that used a temporary table or
	// CONNECTION_ID(), and the statements after it in a stored program.
	flagThreadSpecific = 0x4
	// spareShadows is how many more unwatched tables than watched ones are tracked at most.
	spareShadows = 8
)

// SchemaChange is a DDL statement in the binlog.
type SchemaChange struct {
	GTID         gtid.GTID
	CommitMicros int64
	// Read has the transactions that were read, including this one.
	Read     *gtid.Set
	FoldCase bool // the server ignores the case of table names
	Effects  []ddl.Effect
	// Renamed has the known layouts of the tables that the statement has renamed, by their new names.
	Renamed map[catalog.TableName]json.RawMessage
	// Retire adds a table to Options.Retired. It is valid until Options.SchemaChanged returns.
	Retire func(RetiredTable)
}

// applyStatement applies a statement of the open transaction to the remembered layouts. It also does so under
// binlog_row_metadata=FULL, because the setting can change at any time.
func (c *columnTracker) applyStatement(ev *wire.Event, q event.Query) {
	s := c.reader.loggedStatement(q)
	s.Truncated = ev.Big != nil
	s.Temporary = ev.Flags&flagThreadSpecific != 0
	effects := ddl.Effects(s)
	if c.reader.isScanner {
		c.ddlScan.note(c.reader.current.gtid, effects)
		return
	}

	var changed []catalog.TableName
	var happened []ddl.Effect
	for _, e := range effects {
		table := c.key(catalog.TableName(e.Table))
		if c.reader.readBefore(table) || !c.trackExistence(e, c.Current(table) != nil, &c.absent) {
			continue
		}
		happened = append(happened, e)
		if from := c.key(catalog.TableName(e.From)); e.Kind == ddl.Rename && slices.Contains(c.reader.opts.Tables, from) {
			c.reader.health.renamed.Store(from, true)
		}
		if key := c.apply(e); key.Name != "" && c.watches(key) {
			changed = append(changed, key)
		}
	}

	// Lookups wait until all effects are applied, because one RENAME TABLE can move a table through several names.
	for _, key := range changed {
		c.reader.updates++ // it may have rewritten the rows
		c.Recall(key)
		if c.incomplete(key) {
			c.schedule(key)
		}
	}
	c.trimShadows()
	c.reader.reportSchemaChange(happened)
}

func (r *Reader) reportSchemaChange(effects []ddl.Effect) {
	if r.opts.SchemaChanged == nil || len(effects) == 0 {
		return
	}
	read := r.gtids.seen.Clone()
	read.Add(r.current.gtid)
	renamed := map[catalog.TableName]json.RawMessage{}
	for _, e := range effects {
		table := catalog.TableName(e.Table)
		if layout := r.columns.Current(r.columns.key(table)); e.Kind == ddl.Rename && layout != nil {
			renamed[table], _ = json.Marshal(layout) // strings, numbers and booleans cannot fail
		}
	}
	r.opts.SchemaChanged(SchemaChange{
		GTID: r.current.gtid, CommitMicros: r.current.commitMicros, Read: read, FoldCase: r.watched.fold, Effects: effects,
		Renamed: renamed, Retire: r.retire,
	})
}

// trackExistence reports whether a conditional statement, such as CREATE TABLE IF NOT EXISTS, had its effect. It also
// updates absent, the tables that are known not to exist. exists means that the effect's table is known to exist.
func (c *columnTracker) trackExistence(e ddl.Effect, exists bool, absent *tableSet) bool {
	key := c.key(catalog.TableName(e.Table))
	preventedByTable := e.Condition == ddl.UnlessExists && exists
	absenceUnproved := e.Condition == ddl.IfAbsent && !(*absent)[key]
	if preventedByTable || absenceUnproved {
		return false
	}
	delete(*absent, key)
	switch {
	case e.Kind == ddl.AllUnknown:
		*absent = nil
	case e.Kind == ddl.Rename && c.key(catalog.TableName(e.From)) != key:
		absent.add(c.key(catalog.TableName(e.From)))
	case e.Kind == ddl.Drop && e.Condition == ddl.Always:
		absent.add(key)
	}
	return true
}

// apply records one effect. It returns the table that exists with a new layout afterwards, if there is one.
func (c *columnTracker) apply(e ddl.Effect) catalog.TableName {
	key, from := c.key(catalog.TableName(e.Table)), c.key(catalog.TableName(e.From))
	var layout ddl.Layout
	switch e.Kind {
	case ddl.Create:
		if c.watches(key) || c.Resembles(e.Layout) {
			layout = e.Layout
		}
	case ddl.Copy:
		layout = c.Current(from)
		if layout == nil && c.watches(key) && !c.selfDescribing() {
			c.template = from
			c.due = []catalog.TableName{key}
			c.lookupDue = true
		}
	case ddl.Alter:
		if e.Condition == ddl.Perhaps {
			layout = e.Changes.ApplyPerhaps(c.Current(key))
		} else {
			layout = e.Changes.Apply(c.Current(key))
		}
	case ddl.Rename:
		layout = c.Current(from)
		c.set(from, nil)
	case ddl.Drop:
		c.set(key, nil)
		return catalog.TableName{}
	case ddl.DropSchema, ddl.AllUnknown:
		for _, name := range c.Names() {
			if e.Kind == ddl.AllUnknown || c.sameSchema(name.Schema, key.Schema) {
				c.set(name, nil)
				if e.Kind == ddl.DropSchema && e.Condition == ddl.Always {
					c.absent.add(name)
				}
			}
		}
		if e.Kind == ddl.AllUnknown {
			c.listed = false
			c.forgetUnpadded()
			c.scheduleAll()
		}
		return catalog.TableName{}
	}
	c.set(key, layout)
	return key
}

// set records a table's layout after the open transaction. An unwatched table with a known layout becomes a shadow.
func (c *columnTracker) set(key catalog.TableName, layout ddl.Layout) {
	switch {
	case c.watches(key):
		c.invalidate(key)
	case layout == nil && c.Current(key) == nil:
		return
	default:
		c.shadows = slices.DeleteFunc(c.shadows, func(t catalog.TableName) bool { return t == key })
		if layout != nil {
			c.shadows = append(c.shadows, key)
		}
	}
	c.Begin(key, c.reader.current.gtid, layout)
}

// adoptShadows lists the unwatched tables of a loaded memory.
func (c *columnTracker) adoptShadows() {
	if len(c.shadows) == 0 {
		c.shadows = slices.DeleteFunc(c.Names(), c.watches)
		slices.SortFunc(c.shadows, layouts.CompareTableNames)
		c.trimShadows()
	}
}

// trimShadows forgets the least recently changed shadows, so that unwatched tables cannot fill the checkpoint.
func (c *columnTracker) trimShadows() {
	watchedTables := c.Size() - len(c.shadows)
	for len(c.shadows) > max(watchedTables, 0)+spareShadows {
		c.Forget(c.shadows[0])
		c.shadows = c.shadows[1:]
	}
}
