package verify

import "context"

// entryStore keeps the entries until they are joined. It also sums up the rows, which decides what is read of Kafka.
type entryStore struct {
	*runParams
	topics *topicSet

	// A row passes through these three in order. Other entries skip unpaired.
	digests  *digestFilter // nil unless it is a Window that has yet to look at Kafka
	unpaired *entrySorter  // rows by table and id; nil unless both the tables and the binlog are read
	entries  *entrySorter  // by content

	rowCount           int64        // read so far
	oldestMillis       int64        // time of the oldest row, in milliseconds; 0 if one has no time
	hasUnsearchableRow bool         // no single record can settle one of the rows; see isSearchable
	filter             *bloomFilter // drops the records of other rows
	targets            searchTargets
}

// addRow adds a row to the comparison. identity is what it shares with its INSERT.
func (s *entryStore) addRow(ctx context.Context, e *entry, identity uint64) error {
	s.filter.add(e)
	s.hasUnsearchableRow = s.hasUnsearchableRow || !e.isSearchable()
	if s.stopsAtFirstRecord() {
		s.targets.addRow(e, s.topics.list[e.topic])
	}
	if taken, err := s.digests.offerRow(e, identity); taken || err != nil {
		return err
	}
	return s.forwardRow(ctx, e, identity)
}

// forwardRow passes a row on to pairing, or straight to the join if only one kind of row is read.
func (s *entryStore) forwardRow(ctx context.Context, e *entry, identity uint64) error {
	if s.unpaired == nil {
		return s.add(ctx, e)
	}
	rank := e.content &^ 1
	if e.kind == kindBinlogRow {
		rank++
	}
	return s.unpaired.add(ctx, identity, rank, e)
}

// add adds an entry to the join by content.
func (s *entryStore) add(ctx context.Context, e *entry) error {
	return s.entries.add(ctx, e.content, e.rank(e.origin), e)
}

// pairRows makes one entry of each row and its INSERT. It follows the last row.
func (s *entryStore) pairRows(ctx context.Context, tables *tableSet, ruleHistory *ruleHistoryState) error {
	if s.unpaired == nil {
		return nil
	}
	s.Progress.Begin("matching the rows in the tables with those in the binlog")
	defer s.unpaired.Close()
	p := insertPairing{runParams: s.runParams, store: s, tables: tables, ruleHistory: ruleHistory, ctx: ctx}
	return s.unpaired.each(ctx, p.visit, p.endGroup)
}

// close releases the temporary files.
func (s *entryStore) close() {
	s.entries.Close()
	s.digests.close()
	if s.unpaired != nil {
		s.unpaired.Close()
	}
}
