package binlog

import (
	"fmt"
	"io"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/mysql/dml"
)

const (
	// queryHead and queryTail are how many bytes are kept from each end of a QUERY that is too large for the buffer.
	queryHead = 64 << 10
	queryTail = 32
	// executeLoadExtra is the size of the post-header fields that EXECUTE_LOAD_QUERY adds to QUERY: file id u32, start
	// u32, end u32, duplicate handling u8.
	executeLoadExtra = 13
)

// query handles the statements that frame a transaction, and classifies all others.
func (r *Reader) query(ev *wire.Event) (*Transaction, error) {
	if r.group.open && ev.Type == event.TypeQuery && event.IsBegin(ev.Body) {
		r.group.begun = true
		return nil, nil
	}
	q, err := r.parseQuery(ev)
	if err != nil {
		return nil, err
	}
	if err := r.inGroup(ev.Type); err != nil {
		return nil, err
	}
	g := &r.group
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
		r.columns.statement(ev, q)
		return nil, nil
	case event.StatementSavepoint:
		g.rows.SetSavepoint(rowbuf.SavepointName(q.Text), g.triggers)
		return nil, nil
	case event.StatementRollbackTo:
		if certain, err := g.rows.RollBackTo(rowbuf.SavepointName(q.Text)); certain || err != nil {
			return nil, err
		}
		return nil, r.stop(ReasonStatementWrite, "the transaction at "+r.coordinates()+" was rolled back to a savepoint "+
			"that cannot be identified, so its committed outbox rows are unknown", hintInsertAgain, nil)
	case event.StatementXA:
		return r.xaStatement(q.Text)
	}
	g.others = true
	st := r.statementOf(q)
	if !g.begun {
		r.guard.schemaChanged()
		if st.CreatesWithRows() {
			if err := r.checkStatement(q, ev.Big == nil); err != nil {
				return nil, err
			}
		}
		r.noteTruncate(st)
		r.columns.statement(ev, q)
		return r.commit(g.rows), nil // DDL and the like: a group of its own
	}
	if ev.Big == nil && st.DefinesTable() { // CREATE TABLE ... SELECT, where it does not end in START TRANSACTION
		r.guard.schemaChanged()
		r.columns.statement(ev, q)
		return nil, nil
	}
	return nil, r.checkStatement(q, ev.Big == nil)
}

// loggedStatement returns a statement of the open transaction with the state that decides its meaning.
func (r *Reader) loggedStatement(q event.Query) ddl.Statement {
	d := &r.watched.dialect
	return ddl.Statement{
		Text: q.Text, Schema: string(q.Schema), Mode: d.modeOf(q), Collation: q.ClientCollation(),
		Atomic: q.IsAtomicDDL(), InTransaction: r.group.begun, Unlogged: d.mariaDB || d.mysql57, Doubtful: q.ErrorCode != 0,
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
		if !r.searching {
			r.reportSchemaChange([]ddl.Effect{{Kind: ddl.Truncate, Table: ddl.Table(t.name)}})
		}
	}
}
