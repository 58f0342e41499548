package binlog

import (
	"errors"
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/wildcard"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
)

// This file looks for outbox rows that would stay unpublished without any error. An application may insert into a table
// whose name differs from the rule's only in case (checkCase), or a server may leave rows out of its binlog altogether
// (unloggedRows).

// tableCheckState caches what checkCase and checkStatement have learned from the server, so that they need not ask for
// every event. Both look for outbox rows that the Reader would otherwise miss silently. The zero value is ready to use.
type tableCheckState struct {
	distinct    tableSet // case variants of a watched name that are known to be other tables
	plain       tableSet // allowed targets of statements that showed no trigger and are not views
	lastIgnored ignoredWrite
}

// ignoredWrite identifies a warning about an ignored statement.
type ignoredWrite struct {
	gtid   gtid.GTID
	target catalog.TableName
}

// schemaChanged clears the cached facts about tables.
func (g *tableCheckState) schemaChanged() { g.distinct, g.plain = nil, nil }

// tableSet caches a fact about at most maxMatched tables.
type tableSet map[catalog.TableName]bool

func (s *tableSet) add(t catalog.TableName) {
	if *s == nil || len(*s) >= maxMatched {
		*s = tableSet{}
	}
	(*s)[t] = true
}

// lookUpTable runs query on a new connection to the server being read.
func (r *Reader) lookUpTable(table catalog.TableName, query func(*Conn) (bool, error)) (yes bool, err error) {
	r.opts.BeforeWait()
	err = mysqlconn.With(r.ctx, r.dump.conn.Login(), func(c *mysqlconn.Conn) (err error) {
		yes, err = query(&Conn{c})
		return err
	})
	if err != nil {
		return false, fmt.Errorf("looking up table %q: %w", table, err)
	}
	return yes, nil
}

// caseVariant is an unwatched table of the current statement whose name differs from a rule's only in case.
type caseVariant struct {
	id         uint64
	name, rule catalog.TableName
}

// checkCase is called for an insert into an unwatched table. It halts if the table's name differs from a rule's only in
// case, and the rule's table cannot be found. For example, a rule for shop.Outbox is then a misspelling of shop.outbox,
// and continuing would move the checkpoint past outbox rows.
func (r *Reader) checkCase(id uint64) error {
	for _, v := range r.current.variants {
		if v.id != id || r.tableChecks.distinct[v.name] {
			continue
		}
		if r.opts.HaltOnCaseVariant {
			return r.halt(ReasonTableNames,
				fmt.Sprintf("rows were inserted into %q, which matches %q ignoring case but was not found at startup",
					v.name, v.rule),
				`to publish them, add "from: latest" to the rule and restart; `+
					"if the relay cannot see the table, also copy the rule with the table's exact name")
		}

		exact := v.exact()
		exists, err := r.lookUpTable(exact, func(c *Conn) (bool, error) { return r.watchedExists(c, exact) })
		if err != nil {
			return err
		}
		if !exists {
			return r.halt(ReasonTableNames,
				fmt.Sprintf("rows were inserted into %q, but the rule names %q, which cannot be found; "+
					"table names are case-sensitive on this server", v.name, exact),
				`to publish them, correct the case in the rule, add "from: latest" to it and reload; `+
					"if both tables exist, grant the relay SELECT on the rule's table and reload")
		}
		r.tableChecks.distinct.add(v.name)
		r.log.Warn("not publishing a table whose name differs from a watched table's only in case",
			"table", v.name.String(), "watched", exact.String(), "gtid", r.openGTID())
	}
	return nil
}

// exact returns the variant's name with the rule's spelling in the parts that differ. It may be a pattern.
func (v caseVariant) exact() catalog.TableName {
	exact := v.name
	if !wildcard.Match(v.rule.Schema, v.name.Schema, matchCase) {
		exact.Schema = v.rule.Schema
	}
	if !wildcard.Match(v.rule.Name, v.name.Name, matchCase) {
		exact.Name = v.rule.Name
	}
	return exact
}

// watchedExists reports whether there is evidence of a watched table with that name or pattern.
func (r *Reader) watchedExists(c *Conn, name catalog.TableName) (bool, error) {
	if name.IsPattern() {
		tables, err := catalog.MatchingTables(r.ctx, c.Conn, lookupTimeout, name, matchCase)
		return len(tables) > 0, err
	}
	open := "SELECT 1 FROM " + sqlname.Quote(name.Schema) + "." + sqlname.Quote(name.Name) + " LIMIT 0"
	switch _, err := c.Rows(r.ctx, lookupTimeout, open); {
	case mysqlconn.TableMissing(err):
		return false, nil
	case mysqlconn.TableDenied(err): // whether or not the table exists, so only an earlier table map can show it
		t := r.watched.find([]byte(name.Schema), []byte(name.Name))
		return t != nil && t.columns != nil, nil
	default:
		return err == nil, err
	}
}

// unloggedRows are rows that a server leaves out of its binlog. Once its settings are corrected, no gap reveals them.
type unloggedRows struct {
	server gtid.UUID
	detail string
	// here is set if the rows are written on this server, so that no other one has them either.
	here bool
	// filtered is set if the server logs other transactions meanwhile, so that the last one read is no lower bound.
	filtered bool
}

// unloggedOn returns the rows that the server leaves out of its binlog without a trace, or nil. Two cases do leave a
// trace, and are handled elsewhere. A replica with MySQL GTIDs counts the transactions that it did not log as purged,
// which shows as a gap. And a replica's filters are remembered by serverMemory.
func unloggedOn(s *Server, report *servercheck.Report, kind gtid.Kind) *unloggedRows {
	replica := report.Replica() || report.Galera()
	for _, f := range report.Findings {
		notLogging := f.Name == servercheck.LogBin || f.Name == servercheck.ReplicaUpdates && replica
		countedAsPurged := replica && kind == gtid.KindMySQL
		filtered := f.Name == servercheck.BinlogFilter && !replica
		leavesNoTrace := notLogging && !countedAsPurged || filtered
		if leavesNoTrace && f.Severity == servercheck.Unusable {
			here := !replica && !s.ReadOnly
			return &unloggedRows{server: s.UUID, detail: findingAt(s, f), here: here, filtered: filtered}
		}
	}
	return nil
}

// noteUnlogged handles an error of the server checks. If the application writes to that server, no binlog has the rows.
// That loss is reported at once, because the relay may be restarted before the server's settings are corrected. If the
// server only replicates the rows, they are missed only if the Reader continues there, so reportDeferredLoss decides.
func (r *Reader) noteUnlogged(err error) {
	e, ok := errors.AsType[*SourceError](err)
	if !ok || e.unlogged == nil {
		return
	}
	r.retry.unlogged[e.unlogged.server] = e.unlogged
	if e.unlogged.here {
		r.reportUnlogged(e.unlogged)
	}
}

// reportDeferredLoss is called when s has been accepted. It reports the possible loss that noteUnlogged has put off, if
// any.
func (r *Reader) reportDeferredLoss(s *Server) {
	if u := r.retry.unlogged[s.UUID]; u != nil && !u.here {
		r.reportUnlogged(u)
	}
	clear(r.retry.unlogged)
}

func (r *Reader) reportUnlogged(u *unloggedRows) {
	l := &loss.Loss{Reason: loss.Unlogged, Detail: u.detail, Open: u.here}
	if !u.filtered {
		l.From = r.lastCommit()
	}
	r.reportLoss(l)
}
