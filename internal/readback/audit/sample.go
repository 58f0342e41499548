package audit

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"maps"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/prefilter"
	"outbox-relay/internal/table/rowscan"
)

// Most of the load that the audit puts on MySQL comes from returning the values of rows. In binlog mode those values
// are rarely needed: the audit compares a row's INSERT with Kafka, and reads the table mainly to find rows without an
// INSERT. So a pass of the audit reads only a sample of each table's new rows in full, and only the keys of the others.
//
// A pass uses this file in three steps. For example, a table has the new ids 1 to 5000:
//  1. readSampled reads rows 1 to 100 in full, and lists the keys 101 to 5000. The pass then waits until the relay has
//     published the rows (awaitRelay), so that it does not look for their records too early.
//  2. While the pass reads the binlog, matchInsert records the key of each INSERT.
//  3. completeSample pairs the keys with the INSERTs. If key 4000 has no INSERT, it reads that row in full.
//
// Sampling saves only reads of the table: a key-only row is still compared with Kafka, through its INSERT.

const (
	// sampledRows is how many new rows of each table a pass reads in full.
	sampledRows = 100
	// maxUnmatched is the most ids or times without an INSERT that are looked up individually in one table. If there are
	// more, the whole range of the key scan is read in full.
	maxUnmatched = 50_000
	// keyScanMemory is the number of bytes of keys that stay in memory. Further keys go to temporary files.
	keyScanMemory = 1 << 20
)

// errSampleComplete stops the reading of full rows once the sample is large enough.
var errSampleComplete = errors.New("the sample is complete")

// sample tracks the rows of a pass of which only the keys were read. It is nil if the pass reads all rows in full.
//
// Keys and INSERTs are paired by their 64-bit hashes alone. A key is matched if it was listed exactly once and has at
// least one INSERT. Every other listed key is unmatched, and an INSERT whose key was not listed is ignored.
type sample struct {
	keyScans    []*keyScan        // one for each table that has rows beyond its sample
	keys        *prefilter.Filter // pairs the listed keys (added as Row) with the INSERTs (added as Record)
	keyOnlyRows int64             // how many keys had an INSERT, so that their rows were never read in full

	// matchInsert reuses these fields from one INSERT to the next.
	printer value.Printer
	layout  *event.Table // the table and columns of the previous INSERT
	keyScan *keyScan     // the key scan of that table, or nil
	columns []int        // the indexes of keyScan.columns in layout
	texts   [][]byte     // the values of those columns
}

// keyScan is the part of a walk after the sample, in which only keys are read.
type keyScan struct {
	*tableWalk

	after   string   // the value of the walk's column in the last row of the sample
	columns []string // the walk's column, followed by any columns needed to make the key unique
	seed    maphash.Seed

	// unmatched has the values of the walk's column for the keys without an INSERT. Once it has more than maxUnmatched
	// entries, it is incomplete, and the whole range is read.
	unmatched map[string]bool
}

// newSample returns an empty sample, or nil if the pass must read all rows in full. Sampling requires that the pass
// reads and compares the INSERT of every row. It also requires the full list of rows that the relay deliberately
// skipped. Without that list, the only sign of a skip may be the failed status in the table's row.
func (p *pass) newSample(tempDir string) *sample {
	var skipsIncomplete bool
	p.withLock(func() { skipsIncomplete = !p.skips.incompleteAt.IsZero() })
	// Without a previous position, the pass reads no INSERTs. The INSERTs of a renamed table (CatchUp) may be before that
	// position, where this pass does not read.
	if !p.comparesInserts() || p.previous.Position == nil || p.previous.CatchUp != nil || skipsIncomplete {
		return nil
	}
	return &sample{keys: prefilter.New(tempDir, keyScanMemory)}
}

func (s *sample) close() {
	if s != nil {
		s.keys.Close()
	}
}

func (s *sample) keyOnlyCount() int64 {
	if s == nil {
		return 0
	}
	return s.keyOnlyRows
}

// compareValues orders two ids or two times that are in MySQL's text form. Ids are not negative, so the shorter one is
// smaller. The times of one column have equal lengths, and sort as text.
func compareValues(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// readSampled adds the first new rows of a table to the comparison, and lists the keys of the remaining rows. If the
// pass does not sample, or the walk ends within the sample, it adds all rows and lists no keys. A walk without a cursor
// takes the same path as an unsampled one, and adds nothing.
func (p *pass) readSampled(ctx context.Context, w *tableWalk, how outboxread.Scan) error {
	s := p.sample
	if s == nil || w.from == nil {
		return w.readAndFindIDGaps(ctx, p.reader, how, p.addTableRow)
	}

	// MySQL returns a whole chunk even if the reading stops early, so keep chunks small. The one extra row shows whether
	// there are rows beyond the sample.
	how.ChunkRows = sampledRows + 1
	var rows int
	var lastSampled string // the walk's column in the latest row, once the sample has enough rows
	err := w.readAndFindIDGaps(ctx, p.reader, how, func(row *outboxread.Row) error {
		rows++
		if rows < sampledRows {
			return p.addTableRow(row)
		}

		// The sample ends before this row only if both of these conditions hold:
		//   - The row has another value than the previous row. The key scan starts after the previous row's value, so it
		//     would miss a further row with the same time.
		//   - The previous row is past the cursor, so all rows in earlier id gaps have been read in full. Those rows
		//     committed late, and an earlier pass may have read their INSERTs.
		at := string(s.appendValue(nil, row, row.Column(w.column)))
		if lastSampled != "" && at != lastSampled && compareValues(lastSampled, w.from.After) > 0 {
			return errSampleComplete
		}
		lastSampled = at
		return p.addTableRow(row)
	})
	if !errors.Is(err, errSampleComplete) {
		return err
	}

	return wrapTableError(w.table.Name, p.scanRemainingKeys(ctx, w, lastSampled))
}

// appendValue appends the value of a column in the text form that SELECT returns. If the text ever differs from the
// server's, the key finds no INSERT and its row is read in full, which is harmless.
func (s *sample) appendValue(dst []byte, row *outboxread.Row, column int) []byte {
	if column < 0 || row.Cells[column].State != event.CellValue {
		return dst
	}
	text, _ := s.printer.Append(dst, &row.Table.Columns[column], row.Cells[column].Raw)
	return text
}

// scanRemainingKeys adds to the sample the keys of the walk's rows after the given value. Like readAndFindIDGaps, it
// collects the ids that have no row, so that a later pass can read them again.
func (p *pass) scanRemainingKeys(ctx context.Context, w *tableWalk, after string) error {
	plan, err := rowscan.OpenPlan(ctx, p.conn, w.table.Name, w.column)
	if err != nil {
		return err
	}

	s := p.sample
	k := &keyScan{tableWalk: w, after: after, columns: plan.KeyNames(), seed: maphash.MakeSeed(),
		unmatched: map[string]bool{}}
	if w.isAutoIncrement {
		k.columns = k.columns[:1] // the id alone is unique
	}

	// Each key is stored with the data that readUnmatched needs to find its row: the index of the key scan in two bytes,
	// which is enough for maxWalkedTables, and then the value of the walk's column.
	data := binary.BigEndian.AppendUint16(nil, uint16(len(s.keyScans)))
	s.keyScans = append(s.keyScans, k)

	quoted := make([]string, len(k.columns))
	for i, name := range k.columns {
		quoted[i] = sqlname.Quote(name)
	}

	// When the sample stopped early, all unread ids were taken for id gaps too, so examine those ranges again. For ids 1
	// to 5000 and a sample that has read up to 101 without seeing 7, they are 7 and 102 to 5000. recordID removes each id
	// that this scan lists, and finish leaves the real id gaps in found.
	w.idGaps = idGapFinder{remaining: w.idGaps.found}
	defer w.idGaps.finish()

	cells := make([][]byte, len(k.columns))
	walk := rowscan.Walk{Plan: plan, Bounds: k.remainingRange()}
	return walk.Each(ctx, p.conn, noConditions, func(from string) error {
		statement := "SELECT " + strings.Join(quoted, ", ") + from + " ORDER BY 1"
		result, err := p.conn.Select(ctx, statementTimeout, statementTimeout, statement)
		if err != nil {
			return err
		}

		for {
			if ok, err := result.Next(cells); !ok {
				return err
			}
			p.pacer.Step()
			if w.isAutoIncrement {
				id, _ := strconv.ParseUint(string(cells[0]), 10, 64) // the range contains only non-negative integers
				if err := w.recordID(ctx, p.reader.Login, id); err != nil {
					return err
				}
			}
			data = append(data[:2], cells[0]...)
			if err := s.keys.Add(prefilter.Row, k.digest(cells), data); err != nil {
				// The table is not at fault, so fail the pass instead of excluding the table.
				return comparisonError{err}
			}
		}
	})
}

// remainingRange returns the SQL condition for the rows of the walk that come after the sample.
func (k *keyScan) remainingRange() []string {
	column := sqlname.Quote(k.column)
	return []string{column + " > " + sqlLiteral(k.after) + " AND " + column + " <= " + sqlLiteral(k.last)}
}

// digest hashes a key. Each key scan has its own seed, so equal keys of different tables do not match.
func (k *keyScan) digest(key [][]byte) (d prefilter.Digest) {
	for _, text := range key {
		d.Group = 31*d.Group + maphash.Bytes(k.seed, text)
	}
	return d
}

// matchInsert records the key of an INSERT, to be paired with the listed keys. isKeyOnly is true if the INSERT comes
// after its table's sample. The caller then tells the comparison that the INSERT comes without its table's row. For an
// INSERT that is not key-only, and for a row that is not from the binlog, matchInsert records nothing.
func (p *pass) matchInsert(row *outboxread.Row) (isKeyOnly bool, _ error) {
	s := p.sample
	if s == nil || len(s.keyScans) == 0 || !row.FromBinlog {
		return false, nil
	}

	if row.Table != s.layout {
		s.useLayout(row,
			slices.IndexFunc(s.keyScans, func(k *keyScan) bool { return k.table.Name == p.reader.TableOf(row) }))
	}
	if s.keyScan == nil {
		return false, nil
	}

	for i, column := range s.columns {
		s.texts[i] = s.appendValue(s.texts[i][:0], row, column)
	}
	if compareValues(string(s.texts[0]), s.keyScan.after) <= 0 {
		return false, nil
	}
	return true, s.keys.Add(prefilter.Record, s.keyScan.digest(s.texts), nil)
}

// useLayout prepares matchInsert for INSERTs that have the same table and columns as row. scanIndex is the table's
// index in s.keyScans, or -1 if the table has no key scan.
func (s *sample) useLayout(row *outboxread.Row, scanIndex int) {
	s.layout, s.keyScan, s.columns = row.Table, nil, nil
	if scanIndex < 0 {
		return
	}

	s.keyScan = s.keyScans[scanIndex]
	for _, name := range s.keyScan.columns {
		s.columns = append(s.columns, row.Column(name))
	}
	s.texts = make([][]byte, len(s.columns))
}

// completeSample runs after readBinlog, and reads in full the rows whose keys have no INSERT. Such a row may have been
// committed after the wait for the relay in step 1, so if there are any, completeSample waits again.
func (p *pass) completeSample(ctx context.Context) error {
	if found, err := p.readUnmatched(ctx); !found || err != nil {
		return err
	}

	if err := p.awaitRelay(ctx); err != nil {
		return err
	}
	// If a record does not carry its row's id, two rows with the same content have identical records. So that the record
	// of another pass's row does not count, the comparison accepts such a record only if its GTID is in
	// window.Transactions. If that set is nil, it accepts none. readBinlog has built the set from two parts, and both are
	// added again because they may have grown since:
	//   - The transactions since the previous pass, up to p.executed, which awaitRelay may have read again.
	//   - p.earlierTransactions, to which a row from readUnmatched may have added its transaction.
	if transactions := p.window.Transactions; transactions != nil {
		transactions.AddSet(gtid.Minus(p.executed, p.previous.Position))
		transactions.AddSet(&p.earlierTransactions)
	}
	return nil
}

// readUnmatched adds to the comparison the rows whose keys have no INSERT in this pass, and reports whether there were
// any.
func (p *pass) readUnmatched(ctx context.Context) (found bool, err error) {
	s := p.sample
	if s == nil || len(s.keyScans) == 0 {
		return false, nil
	}

	// Match counts the keys that have an INSERT, and calls the function for the others, with the data that
	// scanRemainingKeys stored.
	s.keyOnlyRows, err = s.keys.Match(ctx, func(_ prefilter.Digest, data []byte) error {
		// matchInsert stores INSERTs without data, and they identify no row to read. Match passes one here only if its key
		// was listed twice, because a statement timed out and was repeated. The listed key is then passed here too.
		if len(data) == 0 {
			return nil
		}
		if k := s.keyScans[binary.BigEndian.Uint16(data)]; len(k.unmatched) <= maxUnmatched {
			k.unmatched[string(data[2:])] = true
		}
		return nil
	})
	if err != nil {
		return false, err
	}

	err = p.eachWalk(ctx, func(w *tableWalk) error {
		i := slices.IndexFunc(s.keyScans, func(k *keyScan) bool { return k.tableWalk == w })
		if i < 0 || len(s.keyScans[i].unmatched) == 0 {
			return nil
		}

		found = true
		how := outboxread.Scan{ConnCache: &p.scanConn, OnlyNeededColumns: true, ExtraColumns: w.extraKeyColumns,
			Ranges: s.keyScans[i].unmatchedRanges()}
		table := w.table
		table.OrderBy = w.column
		_, err := p.reader.ReadTable(ctx, &table, outboxread.Selection{}, how, func(row *outboxread.Row) error {
			if w.isAutoIncrement {
				// ReadTable leaves Serial, the row's AUTO_INCREMENT value, for the caller to set.
				row.Serial, _ = strconv.ParseUint(string(row.AppendText(nil, row.Column(w.column))), 10, 64)
			}
			return p.addTableRow(row)
		})
		// A value that cannot be decoded would fail every retry, so the rows are reported as unknown instead.
		return p.tolerateMalformed(w, err)
	})
	return found, err
}

// unmatchedRanges returns the SQL conditions for the rows without an INSERT, one for each statement, in ascending
// order.
func (k *keyScan) unmatchedRanges() (conditions []string) {
	if len(k.unmatched) > maxUnmatched {
		return k.remainingRange()
	}

	for values := range slices.Chunk(slices.SortedFunc(maps.Keys(k.unmatched), compareValues), rangesPerStatement) {
		for i := range values {
			values[i] = sqlLiteral(values[i])
		}
		conditions = append(conditions, sqlname.Quote(k.column)+" IN ("+strings.Join(values, ", ")+")")
	}
	return conditions
}
