package binlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/layouts"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// columnTracker names the columns of rows where the binlog does not (binlog_row_metadata=MINIMAL). It asks the server
// for a table's layout once, applies each DDL statement to it, and verifies it against each table map. Only the
// embedded memory may be used outside the reader's goroutine.
type columnTracker struct {
	layouts.Memory
	reader  *Reader
	assumed map[gtid.GTID][]ddl.Assumption // from Options.AssumeColumns
	shadows []catalog.TableName            // unwatched tables that are tracked, least recently changed first
	absent  tableSet                       // tables that were dropped or renamed while the Reader ran
	// unpadded are untracked tables that a lookup has found to have no column with a Display.
	unpadded tableSet
	warned   bool // that the binlog has no column names
	// During a lookup of a renamed table, its earlier name by its current one.
	former  map[catalog.TableName]catalog.TableName
	ddlScan *ddlScan // nil except in a scanner that collects DDL

	lookupDue bool                // lookUpDue should run before the next transaction
	due       []catalog.TableName // the tables for it
	template  catalog.TableName   // the unknown table that due[0] was just created like, if any
	listed    bool                // the tables of patterns have been looked up
}

// fromBinlog and fromLookup say where a refined layout comes from: DDL and table maps, or the server's catalog.
const fromBinlog, fromLookup = false, true

func (c *columnTracker) open(r *Reader) error {
	c.reader, c.assumed = r, map[gtid.GTID][]ddl.Assumption{}
	for _, text := range r.opts.AssumeColumns {
		position, columns, _ := strings.Cut(strings.TrimSpace(text), " ")
		g, badPosition := gtid.Parse(position)
		a, badColumns := ddl.ParseAssumption(columns)
		if err := cmp.Or(badPosition, badColumns); err != nil {
			return fmt.Errorf("--assume-columns %q: %w; write 'GTID schema.table(column, ...)'", text, err)
		}
		c.assumed[g] = append(c.assumed[g], a)
	}

	for _, again := range r.opts.CatchUps {
		if c.watches(again.Table) {
			r.catchUps = append(r.catchUps, again)
		}
	}
	if err := c.Load(r.opts.Columns, r.startFor); err != nil {
		return fmt.Errorf("cannot read the columns remembered in the checkpoint: %w", err)
	}
	return nil
}

// connected is called when a dump has started.
func (c *columnTracker) connected() {
	if c.reader.isScanner {
		return
	}
	c.Respell(c.key)
	c.adoptShadows()
	if c.selfDescribing() {
		return
	}
	c.Need()
	c.scheduleAll()
	if !c.warned && c.reader.dump.server.RowMetadata == "MINIMAL" {
		c.warned = true
		c.reader.log.Info("reading column names from information_schema, which is normal with binlog_row_metadata=MINIMAL")
	}
}

// dropLayoutsForLost is called when transactions leave the position. Their DDL has not happened on the new server.
func (c *columnTracker) dropLayoutsForLost(lost *gtid.Set) {
	for _, name := range c.Names() {
		c.invalidate(name)
	}
	c.forgetUnpadded()
	c.RollBack(lost)
	c.absent, c.listed = nil, false
}

// dropLayoutsForGap is called when the Reader skips purged transactions, which may hide any DDL.
func (c *columnTracker) dropLayoutsForGap(gap *gtid.Set) {
	last := layouts.EndOfGap(gap)
	for _, name := range c.Names() {
		c.Begin(name, last, nil)
		c.invalidate(name)
	}
	c.forgetUnpadded()
	c.absent, c.listed = nil, false
}

// key returns the spelling under which a table is remembered.
func (c *columnTracker) key(name catalog.TableName) catalog.TableName {
	if !c.reader.watched.fold {
		return name
	}
	for _, t := range c.reader.opts.Tables {
		if strings.EqualFold(t.Schema, name.Schema) && strings.EqualFold(t.Name, name.Name) {
			return t
		}
	}
	return catalog.TableName{Schema: strings.ToLower(name.Schema), Name: strings.ToLower(name.Name)}
}

func (c *columnTracker) sameSchema(a, b string) bool {
	return a == b || c.reader.watched.fold && strings.EqualFold(a, b)
}

func (c *columnTracker) watches(key catalog.TableName) bool {
	return slices.ContainsFunc(c.reader.opts.Tables, func(t catalog.TableName) bool {
		return t == key || t.IsPattern() && t.Matches([]byte(key.Schema), []byte(key.Name), c.reader.watched.fold)
	})
}

// invalidate drops a table's cached table map. Renaming a column does not change the bytes of a table map without
// names, so the cache would otherwise keep returning the old names.
func (c *columnTracker) invalidate(key catalog.TableName) {
	delete(c.unpadded, key)
	if t := c.reader.watched.find([]byte(key.Schema), []byte(key.Name)); t != nil {
		t.columns = nil
	}
	if !c.reader.watched.fold {
		return
	}
	for _, t := range c.reader.watched.matched { // lower_case_table_names=2 logs names in their original case
		if strings.EqualFold(t.name.Name, key.Name) {
			t.columns = nil
		}
	}
}

// selfDescribing reports whether the server's table maps now identify their columns. MariaDB's never do.
func (c *columnTracker) selfDescribing() bool {
	s := c.reader.dump.server
	return s.namesColumns() && !mysqlsession.IsMariaDB(s.Version)
}

// incomplete reports whether a table's next row would need a lookup.
func (c *columnTracker) incomplete(key catalog.TableName) bool {
	layout := c.Current(key)
	return layout == nil || c.reader.dump.server.RowMetadata == "NO_LOG" && layout.LacksCharsets()
}

// layoutOf returns the columns that a table had in the open transaction, or a halt if they cannot be proved. Wrong
// names would publish wrong records, so it never guesses. It tries the operator's assumption, then the tracked layout,
// and then a lookup on the server. Each must fit the types in the table map t.
func (c *columnTracker) layoutOf(t *event.Table) (ddl.Layout, error) {
	c.Need()
	key := c.key(catalog.TableName{Schema: t.Schema, Name: t.Name})
	known, g := c.Current(key), c.reader.current.gtid
	for _, a := range slices.Backward(c.assumed[g]) {
		if c.key(catalog.TableName(a.Table)) == key {
			return c.assume(key, t, a)
		}
	}

	layout, mismatch := known.Verify(t)
	if mismatch == nil {
		if !known.IsExact() || known.Hashes() != layout.Hashes() {
			c.Refine(key, layout, fromBinlog)
		}
		return layout, nil
	}

	from := c.reader.gtids.seen.Clone()
	from.Add(g)
	results, err := c.lookUp([]catalog.TableName{key}, from)
	if err != nil {
		return nil, err
	}
	found := results[key]
	if c.reader.opts.RenamedTo != nil && (errors.Is(found.err, errNoTable) || errors.Is(found.err, errTableDenied)) {
		found = cmp.Or(c.lookUpRenamed(key, from), found)
	}

	if found.err == nil && len(found.layout) == len(known) { // the table may have gained a long unique key
		if layout, err := known.WithHashes(found.layout.Hashes()).Verify(t); err == nil {
			c.Refine(key, layout, fromLookup)
			return layout, nil
		}
	}

	layout, err = found.layout.Verify(t)
	switch {
	case known.IsExact():
		// The binlog is missing DDL, so it cannot prove that today's columns were those of the row.
		err = fmt.Errorf("%w, so the table was changed outside the binlog", mismatch)
	case errors.Is(found.err, errTableDenied):
		grant := fmt.Sprintf("GRANT SELECT ON %s.%s TO %s@'%%';",
			sqlname.Quote(t.Schema), sqlname.Quote(t.Name), quote.SQL(c.reader.opts.Login.User))
		return nil, c.halt(t, found.err, problem.Run(problem.Fix, "grant the privilege with", grant), problem.Reload)
	case found.err != nil:
		err = found.err
	case err == nil:
		c.Refine(key, layout, fromLookup)
		return layout, nil
	case len(found.alters) > 0:
		err = fmt.Errorf("ALTER TABLE in transaction %s changed them later, and %w", found.alters[0].gtid, err)
	}

	// The halt suggests columns for --assume-columns, from the best layout that there is.
	if found.layout != nil && (found.err == nil || known == nil) {
		known = found.layout
	}
	return nil, c.halt(t, err, c.assumeHint(t, known))
}

// lookUpRenamed looks a table up under the name that it has been given since a position. It returns nil if that fails.
func (c *columnTracker) lookUpRenamed(key catalog.TableName, from *gtid.Set) *lookupResult {
	now := c.key(c.reader.opts.RenamedTo(key))
	if now == key {
		return nil
	}
	c.former = map[catalog.TableName]catalog.TableName{now: key}
	defer func() { c.former = nil }()
	results, err := c.lookUp([]catalog.TableName{now}, from)
	if err != nil || results[now].err != nil {
		return nil
	}
	return results[now]
}

func (c *columnTracker) assume(key catalog.TableName, t *event.Table, a ddl.Assumption) (ddl.Layout, error) {
	layout, err := a.Layout(t)
	if err != nil {
		return nil, c.halt(t, err, c.assumeHint(t, c.Current(key)))
	}
	c.Begin(key, c.reader.current.gtid, layout)
	c.reader.log.Warn("using the columns given with --assume-columns", "table", key.String(), "gtid", c.reader.openGTID())
	return layout, nil
}

func (c *columnTracker) assumeHint(t *event.Table, similar ddl.Layout) problem.Step {
	guess, complete := ddl.Suggest(t, similar), ""
	if guess.LacksCharsets() {
		complete = "replace each CHARSET unknown with the character set that the column had then, "
	}
	return problem.Run(problem.Fix,
		"the command below contains a guess at the columns that the table had when the rows were written; "+
			"check that guess, "+complete+"and restart with",
		"outbox-relay run --assume-columns "+quote.Shell(c.reader.openGTID()+" "+guess.String())).Restarting()
}

func (c *columnTracker) halt(t *event.Table, cause error, remedy ...problem.Step) error {
	detail := "cannot determine the column names for a row of " + quote.Terminal(t.Schema+"."+t.Name)
	if d := &c.reader.watched.dialect; !d.mariaDB && !d.mysql57 {
		detail += " written with binlog_row_metadata=MINIMAL"
	}
	halt := &SourceError{Reason: ReasonColumnsUnknown, GTID: c.reader.openGTID(), Detail: detail, Err: cause}
	return halt.advise(remedy)
}
