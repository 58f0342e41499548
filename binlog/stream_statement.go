package binlog

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/dml"
	"outbox-relay/internal/support/quote"
)

// The binlog has SQL text for three purposes: to frame transactions, for DDL, and for writes in statement format. The
// last kind is the hazard, because the rows of such a write are not in the binlog. If it may have inserted into an
// outbox table, even through a trigger, the Reader halts or applies source.on_statement_write (see checkStatement).

const (
	// queryHead and queryTail are how many bytes are kept from each end of a QUERY that is too large for the buffer.
	queryHead = 64 << 10
	queryTail = 32
	// executeLoadExtra is the size of the post-header fields that EXECUTE_LOAD_QUERY adds to QUERY: file id u32, start
	// u32, end u32, duplicate handling u8.
	executeLoadExtra = 13
)

// handleQuery handles an SQL statement in the binlog: one that frames a transaction, DDL, or a write in statement
// format.
func (r *Reader) handleQuery(ev *wire.Event) (*Transaction, error) {
	// Nearly every transaction has a BEGIN, so that is recognized without parsing the event.
	if r.current.open && ev.Type == event.TypeQuery && event.IsBegin(ev.Body) {
		r.current.begun = true
		return nil, nil
	}

	q, err := r.parseQuery(ev)
	if err != nil {
		return nil, err
	}
	if err := r.requireTx(ev.Type); err != nil {
		return nil, err
	}

	g := &r.current
	kind := event.Classify(q.Text)
	if kind == event.StatementCreateTransaction && !g.begun {
		kind = event.StatementOther // the body of a stored program may end in the same words
	}
	switch kind {
	case event.StatementBegin:
		g.begun = true
		return nil, nil
	case event.StatementCommit:
		return r.commit(g.rows), nil
	case event.StatementRollback:
		g.rows.Reset()
		g.updates = nil
		return r.commit(g.rows), nil
	case event.StatementCreateTransaction:
		r.columns.applyStatement(ev, q)
		return nil, nil
	case event.StatementSavepoint:
		g.rows.SetSavepoint(rowbuf.SavepointName(q.Text), g.triggers)
		return nil, nil
	case event.StatementRollbackTo:
		if certain, err := g.rows.RollBackTo(rowbuf.SavepointName(q.Text)); certain || err != nil {
			return nil, err
		}
		return nil, r.halt(ReasonStatementWrite, "the transaction at "+r.coordinates()+" was rolled back to a savepoint "+
			"that cannot be identified, so its committed outbox rows are unknown", hintInsertAgain)
	case event.StatementXA:
		return r.handleXAStatement(q.Text)
	}

	g.wroteOthers = true
	g.changedNonOutbox = true // the binlog does not show which tables a statement has changed
	st, whole := r.statementOf(q), ev.Big == nil

	// A statement outside BEGIN, such as DDL, is a transaction of its own.
	if !g.begun {
		r.tableChecks.schemaChanged()
		if st.CreatesWithRows() {
			if err := r.checkStatement(q, whole); err != nil {
				return nil, err
			}
		}
		r.noteTruncate(st)
		r.columns.applyStatement(ev, q)
		return r.commit(g.rows), nil
	}

	if whole && st.DefinesTable() { // CREATE TABLE ... SELECT, where it does not end in START TRANSACTION
		r.tableChecks.schemaChanged()
		r.columns.applyStatement(ev, q)
		return nil, nil
	}
	return nil, r.checkStatement(q, whole)
}

// loggedStatement returns a statement of the open transaction with the state that decides its meaning.
func (r *Reader) loggedStatement(q event.Query) ddl.Statement {
	d := &r.watched.dialect
	return ddl.Statement{
		Text: q.Text, Schema: string(q.Schema), Mode: d.modeOf(q), Collation: q.ClientCollation(),
		Atomic: q.IsAtomicDDL(), InTransaction: r.current.begun, Unlogged: d.mariaDB || d.mysql57, Doubtful: q.ErrorCode != 0,
	}
}

// parseQuery parses a QUERY of any size, compressed or not, or an EXECUTE_LOAD_QUERY, which has a longer post-header.
func (r *Reader) parseQuery(ev *wire.Event) (event.Query, error) {
	if ev.Type == event.TypeQueryCompressed {
		if err := r.watched.dialect.inflated.Query(ev, r.buf.size); err != nil {
			return event.Query{}, err
		}
	}
	body := ev.Body
	if ev.Big != nil {
		var err error
		if body, err = readEnds(ev.Big); err != nil {
			return event.Query{}, err
		}
	}
	if ev.Type == event.TypeExecuteLoadQuery && len(body) >= wire.QueryPostHeader+executeLoadExtra {
		r.buf.scratch = append(r.buf.scratch[:0], body[:wire.QueryPostHeader]...)
		r.buf.scratch = append(r.buf.scratch, body[wire.QueryPostHeader+executeLoadExtra:]...)
		body = r.buf.scratch
	}
	q, err := event.ParseQuery(body)
	if err != nil {
		return q, fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
	}
	return q, nil
}

// readEnds reads a statement of any size, keeping its beginning and its end.
func readEnds(b wire.BigBody) ([]byte, error) {
	head := make([]byte, min(b.Len(), queryHead), queryHead+queryTail)
	if _, err := io.ReadFull(b, head); err != nil {
		return nil, err
	}
	for b.Len() > queryTail {
		if _, err := io.CopyN(io.Discard, b, int64(b.Len()-queryTail)); err != nil {
			return nil, err
		}
	}
	tail := make([]byte, b.Len())
	if _, err := io.ReadFull(b, tail); err != nil {
		return nil, err
	}
	return append(head, tail...), b.Skip()
}

// noteTruncate reports a TRUNCATE of a watched table, and counts it among the changes that publish nothing.
func (r *Reader) noteTruncate(st dml.Statement) {
	schema, table := st.Truncated()
	if table == "" {
		return
	}
	if t := r.watched.find([]byte(schema), []byte(table)); t != nil {
		r.metrics.ignored.WithLabelValues(r.metrics.tables.Of(t.name.String()), "truncate").Inc()
		if !r.isScanner {
			r.reportSchemaChange([]ddl.Effect{{Kind: ddl.Truncate, Table: ddl.Table(t.name)}})
		}
	}
}

// checksumTable is where pt-table-checksum writes by default.
var checksumTable = catalog.TableName{Schema: "percona", Name: "checksums"}

// statementOf returns a statement of the open transaction with its text in UTF-8.
func (r *Reader) statementOf(q event.Query) dml.Statement {
	s := r.loggedStatement(q).Decoded()
	return dml.Statement{Text: s.Text, Schema: s.Schema, Mode: s.Mode}
}

// checkStatement handles a change in statement format, whose rows are not in the binlog. Unless the statement cannot
// have written a watched table, it halts or applies the user's policy. whole is false if part of the text was dropped.
func (r *Reader) checkStatement(q event.Query, whole bool) error {
	r.noteRetiredStatement(q)

	// The event lists every database that the statement used: read or written, directly or by triggers and functions.
	var names [16][]byte
	schemas, state := q.UpdatedSchemas(names[:0])
	schemas = slices.DeleteFunc(schemas, func(s []byte) bool { return !r.watched.hasSchema(s) })
	usedNoWatchedSchema := state == event.SchemasListed && len(schemas) == 0
	if usedNoWatchedSchema || r.watched.empty() {
		return nil
	}

	st := r.statementOf(q)
	w := st.Write()
	// Up to 8.0.22 the server logs a DELETE when it first opens a MEMORY table after a restart. It executes nothing,
	// so no trigger fires, and unlike a user's DELETE the event lists no databases. MariaDB never lists any.
	resetsMemoryTable := w.DeletesAll && state == event.SchemasUnknown && !r.watched.dialect.mariaDB
	if whole && (st.InsertsNothing() || resetsMemoryTable) {
		return nil
	}

	target := catalog.TableName{Schema: w.Schema, Name: w.Table}
	risk := r.riskOf(st, w, schemas, whole)
	if risk == "" {
		plain, err := r.isPlainTable(target)
		if plain || err != nil {
			return err
		}
		risk = riskIndirect
	}
	if r.opts.IgnoreStatementWrites {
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
	hint := "make the application that wrote this change use binlog_format=ROW"
	if risk == riskNotAllowed {
		hint = "if no trigger on that table writes to an outbox, add it to source.allow_statement_writes and restart"
	}
	return r.halt(ReasonStatementWrite, fmt.Sprintf("a statement-format change %s at %s may have written outbox rows "+
		"that are not in the binlog: %s (source.on_statement_write: halt)", where, r.coordinates(), risk), hint)
}

// noteRetiredStatement is like noteRetired for a change in statement format. Removing a table's rule gets the relay
// past the halt at such a change, and must not hide the change's rows.
func (r *Reader) noteRetiredStatement(q event.Query) {
	if len(r.opts.Retired) == 0 || r.current.resent || r.isScanner {
		return
	}
	if st := r.statementOf(q); st.IsInsert() {
		w := st.Write()
		if t := r.retired([]byte(w.Schema), []byte(w.Table)); t != nil {
			t.Passed()
		}
	}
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
	allows := func(t catalog.TableName) bool { return t.Matches(schema, table, r.watched.fold) }
	switch watched, variantOf := r.watched.lookUp(schema, table); {
	case w.Table != "" && (watched != nil || variantOf != nil):
		return riskWatched
	case !whole:
		return riskTooLarge
	case !w.Confined:
		return riskUnconfined
	case slices.ContainsFunc(schemas, unexplained):
		return riskIndirect
	case !w.Checksum && !allows(checksumTable) && !slices.ContainsFunc(r.opts.AllowStatementWrites, allows):
		return riskNotAllowed
	}
	return ""
}

// isPlainTable reports whether, as far as the account can see now, the table has no trigger and is not a view.
func (r *Reader) isPlainTable(t catalog.TableName) (bool, error) {
	if r.tableChecks.plain[t] {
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
		r.tableChecks.plain.add(t)
		r.log.Warn("allowing statement-format writes to a table; make sure that none of its triggers writes to an outbox "+
			"table, because the relay can see triggers only with the TRIGGER privilege", "table", t.String(), "gtid",
			r.openGTID())
	}
	return plain, err
}

// ignoreStatement counts the statement and warns, but not twice in a row for one transaction and table. The text is
// never logged: it holds the application's data.
func (r *Reader) ignoreStatement(target catalog.TableName) {
	r.metrics.statementsSeen.Inc()
	this := ignoredWrite{r.current.gtid, target}
	if r.tableChecks.lastIgnored == this {
		return
	}
	r.tableChecks.lastIgnored = this
	r.reportStatementLoss()
	table := "unknown"
	if target.Name != "" {
		table = target.String()
	}
	r.log.Warn("ignoring a statement-format change; any outbox rows that it wrote are not published "+
		"(source.on_statement_write: ignore)", "table", table, "gtid", r.openGTID())
}
