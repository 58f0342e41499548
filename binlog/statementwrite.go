package binlog

import (
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/dml"
	"outbox-relay/internal/support/quote"
)

// checksumTable is where pt-table-checksum writes by default.
var checksumTable = TableName{Schema: "percona", Name: "checksums"}

// statementOf returns a statement of the open transaction with its text in UTF-8.
func (r *Reader) statementOf(q event.Query) dml.Statement {
	s := r.loggedStatement(q).Decoded()
	return dml.Statement{Text: s.Text, Schema: s.Schema, Mode: s.Mode}
}

// checkStatement handles a change in statement format, whose rows are not in the binlog. Unless the statement cannot
// have written a watched table, it halts or applies the user's policy. whole is false if part of the text was dropped.
func (r *Reader) checkStatement(q event.Query, whole bool) error {
	// The event lists every database that the statement used: read or written, directly or by triggers and functions.
	var names [16][]byte
	schemas, state := q.UpdatedSchemas(names[:0])
	schemas = slices.DeleteFunc(schemas, func(s []byte) bool { return !r.watched.hasSchema(s) })
	if state == event.SchemasListed && len(schemas) == 0 || r.watched.empty() {
		return nil
	}
	st := r.statementOf(q)
	w := st.Write()
	// Up to 8.0.22 the server logs a DELETE when it first opens a MEMORY table after a restart. It executes nothing,
	// so no trigger fires, and unlike a user's DELETE the event lists no databases. MariaDB never lists any.
	if whole && (st.InsertsNothing() || w.DeletesAll && state == event.SchemasUnknown && !r.watched.dialect.mariaDB) {
		return nil
	}
	target := TableName{Schema: w.Schema, Name: w.Table}
	risk := r.riskOf(st, w, schemas, whole)
	if risk == "" {
		plain, err := r.isPlainTable(target)
		if plain || err != nil {
			return err
		}
		risk = riskIndirect
	}
	if r.o.IgnoreStatementWrites {
		r.ignoreStatement(target)
		return nil
	}
	where := "of an unknown table"
	if w.Table != "" {
		where = fmt.Sprintf("of table %q", target)
	}
	if len(schemas) > 0 {
		where = fmt.Sprintf("in database %q, %s,", schemas[0], where)
	}
	hint := "make the writer use binlog_format=ROW"
	if risk == riskNotAllowed {
		hint = "if no trigger on that table writes to an outbox, add it to source.allow_statement_writes and restart"
	}
	return r.stop(ReasonStatementWrite, fmt.Sprintf("a statement-format change %s at %s may have written outbox rows "+
		"that the binlog does not hold: %s (source.on_statement_write: halt)", where, r.coordinates(), risk), hint, nil)
}

// statementRisk is the reason why a statement cannot be skipped safely, or empty.
type statementRisk string

const (
	riskWatched    statementRisk = "the table is an outbox"
	riskTooLarge   statementRisk = "the statement is too large to inspect"
	riskUnconfined statementRisk = "the statement may write to several tables or call a stored function"
	riskIndirect   statementRisk = "the statement involves a trigger or a view"
	riskNotAllowed statementRisk = "the table may have triggers"
)

// riskOf classifies a statement by its event alone. schemas are the watched databases that it used.
func (r *Reader) riskOf(st dml.Statement, w dml.Write, schemas [][]byte, whole bool) statementRisk {
	schema, table := []byte(w.Schema), []byte(w.Table)
	unexplained := func(s []byte) bool { return !strings.EqualFold(string(s), w.Schema) && !st.Reads(string(s)) }
	allows := func(t TableName) bool { return t.Matches(schema, table, r.watched.fold) }
	switch watched, variantOf := r.watched.lookUp(schema, table); {
	case w.Table != "" && (watched != nil || variantOf != nil):
		return riskWatched
	case !whole:
		return riskTooLarge
	case !w.Confined:
		return riskUnconfined
	case slices.ContainsFunc(schemas, unexplained):
		return riskIndirect
	case !w.Checksum && !allows(checksumTable) && !slices.ContainsFunc(r.o.AllowStatementWrites, allows):
		return riskNotAllowed
	}
	return ""
}

// isPlainTable reports whether, as far as the account can see now, the table has no trigger and is not a view.
func (r *Reader) isPlainTable(t TableName) (bool, error) {
	if r.guard.plain[t] {
		return true, nil
	}
	plain, err := r.lookUpTable(t, func(c *Conn) (bool, error) {
		// The server would reject a name that is not UTF-8.
		literal := func(name string) string { return quote.SQL(strings.ToValidUTF8(name, "?")) }
		rows, err := c.Rows(r.ctx, lookupTimeout, fmt.Sprintf(`
			SELECT 1 FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = %[1]s AND EVENT_OBJECT_TABLE = %[2]s
			UNION SELECT 1 FROM information_schema.TABLES
			WHERE TABLE_SCHEMA = %[1]s AND TABLE_NAME = %[2]s AND TABLE_TYPE = 'VIEW'`, literal(t.Schema), literal(t.Name)))
		return len(rows) == 0, err
	})
	if plain {
		r.guard.plain.add(t)
		r.log.Warn("passing statement-format writes to an allowed table; make sure that no trigger on it writes to an "+
			"outbox, as the relay sees triggers only with the TRIGGER privilege", "table", t.String(), "gtid", r.openGTID())
	}
	return plain, err
}

// ignoreStatement counts the statement and warns, but not twice in a row for one transaction and table. The text is
// never logged: it holds the application's data.
func (r *Reader) ignoreStatement(target TableName) {
	r.metrics.statementsSeen.Inc()
	this := ignoredWrite{r.group.gtid, target}
	if r.guard.lastIgnored == this {
		return
	}
	r.guard.lastIgnored = this
	r.loseStatement()
	table := "unknown"
	if target.Name != "" {
		table = target.String()
	}
	r.log.Warn("ignoring a statement-format change; any outbox rows that it wrote are not published "+
		"(source.on_statement_write: ignore)", "table", table, "gtid", r.openGTID())
}
