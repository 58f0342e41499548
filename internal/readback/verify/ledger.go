package verify

import "context"

// ledger keeps the entries until they are joined. It also sums up the rows, which decides what is read of Kafka.
type ledger struct {
	*question
	topics *topicSet

	// A row passes through these three in order. Other entries skip unpaired.
	digests  *digests // nil unless it is a Window that has yet to look at Kafka
	unpaired *sorter  // rows by table and id; nil unless both the tables and the binlog are read
	entries  *sorter  // by content

	rows        int64      // read so far
	oldest      int64      // time of the oldest row, in milliseconds; 0 if one has no time
	hasVagueRow bool       // no single record can settle one of the rows; see canBeProved
	filter      *rowFilter // drops the records of other rows
	sought      sought
}

// addRow adds a row to the comparison. identity is what it shares with its INSERT.
func (l *ledger) addRow(ctx context.Context, e *entry, identity uint64) error {
	l.filter.add(e)
	l.hasVagueRow = l.hasVagueRow || !e.canBeProved()
	if l.searches() {
		l.sought.seek(e, l.topics.list[e.topic])
	}
	if taken, err := l.digests.takeRow(e, identity); taken || err != nil {
		return err
	}
	return l.joinRow(ctx, e, identity)
}

// joinRow passes a row on to pairing, or straight to the join if only one kind of row is read.
func (l *ledger) joinRow(ctx context.Context, e *entry, identity uint64) error {
	if l.unpaired == nil {
		return l.add(ctx, e)
	}
	rank := e.content &^ 1
	if e.kind == kindBinlogRow {
		rank++
	}
	return l.unpaired.add(ctx, identity, rank, e)
}

// add adds an entry to the join by content.
func (l *ledger) add(ctx context.Context, e *entry) error {
	return l.entries.add(ctx, e.content, e.rank(e.origin), e)
}

// pairRows makes one entry of each row and its INSERT. It follows the last row.
func (l *ledger) pairRows(ctx context.Context, tables *tableSet, past *past) error {
	if l.unpaired == nil {
		return nil
	}
	l.Progress.Begin("matching the rows in the tables with those in the binlog")
	defer l.unpaired.Close()
	p := pairing{question: l.question, ledger: l, tables: tables, past: past, ctx: ctx}
	return l.unpaired.each(ctx, p.visit, p.end)
}

// close releases the temporary files.
func (l *ledger) close() {
	l.entries.Close()
	l.digests.close()
	if l.unpaired != nil {
		l.unpaired.Close()
	}
}
