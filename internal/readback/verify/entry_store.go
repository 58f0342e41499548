package verify

import "context"

// A comparison reads all rows first and Kafka afterwards, and can only match the two at the end. In between, the
// entryStore keeps both on disk as entries (entry.go). It also keeps a summary of the rows in memory, such as the time
// of the oldest row, from which the comparison decides how much of Kafka to read.

// entryStore keeps the entries of one comparison until they are joined.
type entryStore struct {
	*runParams
	topics *topicSet

	// A row goes through the following three stages in order, and skips a stage that is nil. Entries that are not rows
	// always skip unpaired.

	// digests takes out the rows that plainly have an identical record. Only the audit has this stage, and only until it
	// has read Kafka for the first time.
	digests *digestFilter
	// unpaired sorts rows by table and id, so that a table's row can be merged with its INSERT. It is nil unless both the
	// tables and the binlog are read.
	unpaired *entrySorter
	// entries sorts everything by content hash, which is the input of the first join.
	entries *entrySorter

	rowCount           int64         // the number of rows that were read so far
	oldestMillis       int64         // the time of the oldest row; 0 if some row has no time
	hasUnsearchableRow bool          // finding one equal record is not enough for some row; see isSearchable
	filter             *bloomFilter  // recognizes most of the records that no row needs
	targets            searchTargets // the rows to find, if the comparison may stop at each row's first record

	hasDeletedRow bool // see wasDeletedBeforeSnapshot
}

// addRow adds a row to the comparison. pair is a hash that a table's row shares with its INSERT.
func (s *entryStore) addRow(ctx context.Context, e *entry, pair uint64) error {
	s.filter.add(e)
	s.hasUnsearchableRow = s.hasUnsearchableRow || !e.isSearchable()
	if s.stopsAtFirstRecord() {
		s.targets.addRow(e, s.topics.list[e.topic])
	}

	if taken, err := s.digests.offerRow(e, pair); taken || err != nil {
		return err
	}
	return s.forwardRow(ctx, e, pair)
}

// forwardRow adds a row to unpaired, or directly to entries if only the tables or only the binlog are read.
func (s *entryStore) forwardRow(ctx context.Context, e *entry, pair uint64) error {
	if s.unpaired == nil {
		return s.add(ctx, e)
	}

	// The lowest bit of the rank puts a table's row just before the INSERTs that have the same content.
	rank := e.content &^ 1
	if e.kind == kindBinlogRow {
		rank++
	}
	return s.unpaired.add(ctx, pair, rank, e)
}

// add adds an entry to the last stage, from which joinByContent reads. Within a group of equal content, the rank puts
// records before the rows that may use them, and keeps records with the same position (origin) together.
func (s *entryStore) add(ctx context.Context, e *entry) error {
	s.hasDeletedRow = s.hasDeletedRow || s.wasDeletedBeforeSnapshot(e)
	return s.entries.add(ctx, e.content, e.rank(e.origin), e)
}

// pairRows merges each table's row with its INSERT, so that the row is counted once, and moves the results from
// unpaired to entries. It must be called after the last row was added.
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
