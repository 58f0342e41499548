package binlog

import (
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
)

// No table map shows the width of a ZEROFILL column or the decimals of a FLOAT(M,D). The tracked layout usually has
// them, from the table's DDL or from a lookup. It does not if the binlog names the columns itself, or if the layout was
// stored by an earlier release or given with --assume-columns. They are then taken from today's table, which is how
// SELECT prints the row now. Unlike a wrong name, a wrong width cannot mix up two columns, so nothing here halts.

// complete adds to a table map of MySQL what the binlog has left out.
func (c *columnTracker) complete(t *event.Table) error {
	if !t.HasNames {
		layout, err := c.layoutOf(t)
		if err != nil {
			return err
		}
		layout.Fill(t)
	}
	return c.fillDisplays(t)
}

// fillDisplays sets the Display of the columns of a table map with names. Its error is a failure of the server or the
// connection.
func (c *columnTracker) fillDisplays(t *event.Table) error {
	key := c.key(catalog.TableName{Schema: t.Schema, Name: t.Name})
	if !c.Current(key).FillDisplays(t) && !c.unpadded[key] {
		if err := c.lookUpDisplays(key, t); err != nil {
			return err
		}
	}

	if c.Current(key).HasDisplay() {
		c.Need() // so that a restart still knows the widths of the rows before an ALTER TABLE
	}
	t.HasDisplays = true
	return nil
}

// lookUpDisplays fills t from today's table where the tracked layout cannot, and remembers the result.
func (c *columnTracker) lookUpDisplays(key catalog.TableName, t *event.Table) error {
	today, err := c.describeToday(key)
	if err != nil {
		return err
	}

	if c.Current(key) == nil && today.HasDisplay() {
		// Begin to track the table. That takes a scan of the unread binlog, which other tables are spared.
		from := c.reader.gtids.seen.Clone()
		from.Add(c.reader.current.gtid)
		if _, err := c.lookUp([]catalog.TableName{key}, from); err != nil {
			c.reader.log.Debug("cannot look up columns yet", "err", err)
		}
	}

	today.FillDisplays(t)
	if known := c.Current(key); known != nil {
		c.Refine(key, known.WithDisplays(today), fromLookup)
		c.Current(key).FillDisplays(t)
	} else if !today.HasDisplay() {
		c.unpadded.add(key)
	}
	return nil
}

// describeToday returns the layout that a table has now, or nil if it is gone or the user may not see it.
func (c *columnTracker) describeToday(key catalog.TableName) (ddl.Layout, error) {
	c.reader.opts.BeforeWait()
	login := c.reader.dump.conn.Login()
	conn, err := Dial(c.reader.ctx, login)
	if err != nil {
		return nil, fmt.Errorf("looking up columns on %s: %w", login.At(), err)
	}
	defer conn.Close()

	described, err := catalog.Layouts(c.reader.ctx, conn.Conn, lookupTimeout, c.spelled([]catalog.TableName{key}))
	if err != nil {
		return nil, fmt.Errorf("looking up columns on %s: %w", login.At(), err)
	}
	return described[0], nil
}

// forgetUnpadded is called when any table may have changed.
func (c *columnTracker) forgetUnpadded() {
	for name := range c.unpadded {
		c.invalidate(name)
	}
}
