package binlog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/mysqlconn"
)

// ddlScan collects the DDL between a Reader's position and a lookup. The server shows only today's columns, so that DDL
// must be undone to get the columns of an older row.
//
// For example, an online schema change creates _outbox_new LIKE outbox, adds a column to it, and renames it to outbox.
// The copy is an heir of outbox, so undoing its ALTER on today's outbox gives the columns at the Reader's position.
type ddlScan struct {
	owner         *columnTracker
	results       lookupResults
	before, after *gtid.Set // gtid_executed around the lookup
	absent        tableSet  // as in columnTracker, at the position of the scan
	// heirs are the tables whose columns derive from those that a table of results had at the start: that table itself,
	// and its copies under their present names.
	heirs map[catalog.TableName]heir
	lost  map[catalog.TableName]error // why a table of results stopped being its own heir
}

// heir is a table that has the columns of origin, changed by alters.
type heir struct {
	origin catalog.TableName
	alters []laterAlter
}

type laterAlter struct {
	gtid    gtid.GTID
	changes *ddl.Changes
}

// scan reads the binlog from a position up to the lookup, on its own connection. It ends early once no layout can be
// proved.
func (a *ddlScan) scan(login mysqlconn.Login, from *gtid.Set) error {
	a.absent = maps.Clone(a.owner.absent)
	a.heirs = map[catalog.TableName]heir{}
	a.lost = map[catalog.TableName]error{}
	for name, result := range a.results {
		if result.err == nil {
			a.heirs[cmp.Or(a.owner.former[name], name)] = heir{origin: name}
		}
	}
	defer a.conclude()
	if len(a.heirs) == 0 || from.ContainsSet(a.after) {
		return nil
	}

	// The scanner needs the Reader's policies and coordinates to pass what the Reader would pass, but must not flush the
	// caller's batch, wait, or register metrics.
	r := a.owner.reader
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	o := r.opts
	o.Name += " looking ahead" // its own replica UUID, or the server would end the relay's dump
	o.Login, o.Addresses, o.ServerID = login, []string{login.Address}, 0
	o.Start = from
	o.Place = r.gtids.location
	o.Columns = nil
	o.IgnoreStatementWrites = true
	o.SkipUnknownXA = true
	o.Primary = false
	o.BeforeWait, o.Linger, o.Allowed, o.Registerer, o.Logger = nil, 0, nil, nil, slog.New(slog.DiscardHandler)

	s, err := newScanner(o, scanTargets{ddl: a})
	if err != nil {
		return err
	}
	defer s.Close()

	// Compressed transactions need a zstd window of 2 MiB at MySQL's default level, and of up to 32 MiB at higher levels.
	// The Reader does not use its window between transactions, so the scanner borrows it instead of allocating another.
	if !r.current.open {
		s.buf.inflate = r.buf.inflate
		defer func() { r.buf.inflate, s.buf.inflate = s.buf.inflate, nil }()
	}

	for len(a.heirs) > 0 && !s.gtids.seen.ContainsSet(a.after) {
		if tx, err := s.Next(ctx); err != nil || tx.CaughtUp {
			return err
		}
	}
	return nil
}

// conclude sets in each result the ALTERs that lead to today's table, or the reason why they are unknown.
func (a *ddlScan) conclude() {
	for name, result := range a.results {
		switch h := a.heirs[name]; {
		case result.err != nil:
		case h.origin == name:
			result.alters = h.alters
		default:
			result.err = a.lost[name]
		}
	}
}

// note records the effects of transaction g. a may be nil.
func (a *ddlScan) note(g gtid.GTID, effects []ddl.Effect) {
	if a == nil || len(a.heirs) == 0 || !a.after.Contains(g) {
		return
	}
	for _, e := range effects {
		name, from := a.owner.key(catalog.TableName(e.Table)), a.owner.key(catalog.TableName(e.From))
		h, exists := a.heirs[name]
		if !a.owner.trackExistence(e, exists, &a.absent) {
			continue
		}
		switch {
		case e.Kind == ddl.DropSchema, e.Kind == ddl.AllUnknown:
			for other := range a.heirs {
				if e.Kind == ddl.AllUnknown || a.owner.sameSchema(other.Schema, name.Schema) {
					a.replace(g, e, other, heir{})
				}
			}
		case e.Kind == ddl.Alter && e.Condition == ddl.Always && exists:
			h.alters = append(h.alters, laterAlter{g, e.Changes})
			a.replace(g, e, name, h)
		case e.Kind == ddl.Copy, e.Kind == ddl.Rename:
			h = a.heirs[from]
			h.alters = slices.Clip(h.alters)
			if e.Kind == ddl.Rename {
				a.replace(g, e, from, heir{})
			}
			a.replace(g, e, name, h)
		default:
			a.replace(g, e, name, heir{})
		}
	}
}

// replace records what a table is after an effect. The zero heir derives from no table of the lookup.
func (a *ddlScan) replace(g gtid.GTID, e ddl.Effect, name catalog.TableName, h heir) {
	switch result := a.results[name]; {
	case result == nil || result.err != nil:
	case !a.before.Contains(g):
		result.err = errLookupRacing // the layout may be from before or after it
	case h.origin == name || a.heirs[name].origin != name:
	case e.Kind == ddl.Unknown, e.Kind == ddl.AllUnknown, e.Kind == ddl.Alter:
		a.lost[name] = fmt.Errorf("a later statement in transaction %s may have changed them", g)
	default:
		a.lost[name] = fmt.Errorf("the table was dropped or replaced later, in transaction %s", g)
	}
	a.heirs[name] = h
	if h.origin == (catalog.TableName{}) {
		delete(a.heirs, name)
	}
}
