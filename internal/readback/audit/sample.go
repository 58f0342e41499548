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

// Printing values is most of what the audit costs MySQL, and binlog mode judges a row by its INSERT anyway. So a pass
// reads only the first rows of a table whole, and then skims: it lists the keys of the further rows. Each key must have
// an INSERT. The rows of the others are read whole afterwards.

const (
	// sampledRows is how many rows of each table a pass reads whole.
	sampledRows = 100
	// maxUnmatched is how many values of a walk's column are looked up. With more, all skimmed rows are read.
	maxUnmatched  = 50_000
	keyScanMemory = 1 << 20
)

// errSampleComplete ends the reading of a table's values.
var errSampleComplete = errors.New("the sample is complete")

// sample is what a pass knows about the rows that it has skimmed. A nil sample has none.
type sample struct {
	keyScans    []*keyScan
	keys        *prefilter.Filter // pairs the skimmed keys with the INSERTs
	keyOnlyRows int64             // that were never read whole

	printer value.Printer
	layout  *event.Table // of the previous INSERT
	keyScan *keyScan     // of its table, or nil
	columns []int        // skim.columns in that layout
	texts   [][]byte     // their values
}

// keyScan is the part of a walk after the rows that were read whole.
type keyScan struct {
	*tableWalk

	after   string   // the walk's column in the last of those rows
	columns []string // that column, and those that tell apart the rows with one value of it
	seed    maphash.Seed

	unmatched map[string]bool // values of the walk's column; more than maxUnmatched stand for all
}

// newSample returns nil unless the pass compares the INSERTs of all rows, and knows which of them were skipped.
func (p *pass) newSample(tempDir string) *sample {
	var skipsIncomplete bool
	p.withLock(func() { skipsIncomplete = !p.skips.overflowedAt.IsZero() })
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

// compareValues compares two values of a walk's column, as MySQL prints them.
func compareValues(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// readSampled reads the first new rows of a table, and skims the others.
func (p *pass) readSampled(ctx context.Context, w *tableWalk, how outboxread.Scan) error {
	s := p.sample
	if s == nil || w.from == nil {
		return w.readAndFindIDGaps(ctx, p.reader, how, p.addTableRow)
	}

	how.ChunkRows = sampledRows + 1 // MySQL prints a whole chunk, and one more row shows that the sample has ended
	var rows int
	var last string // the walk's column, once the sample has enough rows
	err := w.readAndFindIDGaps(ctx, p.reader, how, func(row *outboxread.Row) error {
		rows++
		if rows < sampledRows {
			return p.addTableRow(row)
		}
		// Equal times stay together. The holes of earlier passes are read whole, because their INSERTs may be past.
		at := string(s.appendValue(nil, row, row.Column(w.column)))
		if last != "" && at != last && compareValues(last, w.from.After) > 0 {
			return errSampleComplete
		}
		last = at
		return p.addTableRow(row)
	})
	if !errors.Is(err, errSampleComplete) {
		return err
	}
	return wrapTableError(w.table.Name, p.scanRemainingKeys(ctx, w, last))
}

// appendValue appends a value as SELECT prints it. If that differs from the server's text, the row is merely read whole.
func (s *sample) appendValue(dst []byte, row *outboxread.Row, column int) []byte {
	if column < 0 || row.Cells[column].State != event.CellValue {
		return dst
	}
	text, _ := s.printer.Append(dst, &row.Table.Columns[column], row.Cells[column].Raw)
	return text
}

// scanRemainingKeys lists the keys of a walk's rows after a value. Like walk.read, it notes the ids that have no row.
func (p *pass) scanRemainingKeys(ctx context.Context, w *tableWalk, after string) error {
	plan, err := rowscan.OpenPlan(ctx, p.conn, w.table.Name, w.column)
	if err != nil {
		return err
	}
	s := p.sample
	k := &keyScan{tableWalk: w, after: after, columns: plan.KeyNames(), seed: maphash.MakeSeed(), unmatched: map[string]bool{}}
	if w.isAutoIncrement {
		k.columns = k.columns[:1]
	}
	data := binary.BigEndian.AppendUint16(nil, uint16(len(s.keyScans))) // maxWalkedTables fits
	s.keyScans = append(s.keyScans, k)
	quoted := make([]string, len(k.columns))
	for i, name := range k.columns {
		quoted[i] = sqlname.Quote(name)
	}
	w.idGaps = idGapFinder{remaining: w.idGaps.found}
	defer w.idGaps.finish()
	cells := make([][]byte, len(k.columns))
	return (&rowscan.Walk{Plan: plan, Bounds: k.remainingRange()}).Each(ctx, p.conn, nil, func(from string) error {
		statement := "SELECT " + strings.Join(quoted, ", ") + from + " ORDER BY 1"
		result, err := p.conn.Select(ctx, statementTimeout, statementTimeout, statement)
		if err != nil {
			return err
		}
		for {
			if ok, err := result.Next(cells); !ok {
				return err
			}
			if w.isAutoIncrement {
				id, _ := strconv.ParseUint(string(cells[0]), 10, 64) // the range has no other values
				if err := w.recordID(ctx, p.reader.Login, id); err != nil {
					return err
				}
			}
			data = append(data[:2], cells[0]...)
			if err := s.keys.Add(prefilter.Row, k.digest(cells), data); err != nil {
				return comparisonError{err}
			}
		}
	})
}

// remainingRange returns the SQL condition for the skimmed rows.
func (k *keyScan) remainingRange() []string {
	column := sqlname.Quote(k.column)
	return []string{column + " > " + sqlLiteral(k.after) + " AND " + column + " <= " + sqlLiteral(k.last)}
}

func (k *keyScan) digest(key [][]byte) (d prefilter.Digest) {
	for _, text := range key {
		d.Group = 31*d.Group + maphash.Bytes(k.seed, text)
	}
	return d
}

// matchInsert pairs an INSERT with a skimmed key. It reports whether the pass has left out the INSERT's row.
func (p *pass) matchInsert(row *outboxread.Row) (skimmed bool, _ error) {
	s := p.sample
	if s == nil || len(s.keyScans) == 0 || !row.FromBinlog {
		return false, nil
	}
	if row.Table != s.layout {
		s.useLayout(row, slices.IndexFunc(s.keyScans, func(k *keyScan) bool { return k.table.Name == p.reader.TableOf(row) }))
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

// useLayout prepares for the INSERTs of a table. skim is its index in skims, or -1.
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

// completeSample follows readBinlog. A row that it reads may have been committed since the keys were listed, so it then
// waits for the relay again.
func (p *pass) completeSample(ctx context.Context) error {
	if found, err := p.readUnmatched(ctx); !found || err != nil {
		return err
	}
	if err := p.awaitRelay(ctx); err != nil {
		return err
	}
	if transactions := p.window.Transactions; transactions != nil {
		transactions.AddSet(gtid.Minus(p.executed, p.previous.Position))
		transactions.AddSet(&p.earlierTransactions)
	}
	return nil
}

// readUnmatched reads the skimmed rows that have no INSERT in this pass, and reports whether there were any.
func (p *pass) readUnmatched(ctx context.Context) (found bool, err error) {
	s := p.sample
	if s == nil || len(s.keyScans) == 0 {
		return false, nil
	}
	s.keyOnlyRows, err = s.keys.Match(ctx, func(_ prefilter.Digest, data []byte) error {
		if len(data) == 0 { // an INSERT whose key was listed twice, after a time-out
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
	var connCache outboxread.ConnCache
	defer connCache.Close()
	err = p.eachWalk(ctx, func(w *tableWalk) error {
		i := slices.IndexFunc(s.keyScans, func(k *keyScan) bool { return k.tableWalk == w })
		if i < 0 || len(s.keyScans[i].unmatched) == 0 {
			return nil
		}
		found = true
		how := outboxread.Scan{ConnCache: &connCache, OnlyNeededColumns: true, ExtraColumns: w.extraKeyColumns, Ranges: s.keyScans[i].unmatchedRanges()}
		table := w.table
		table.OrderBy = w.column
		_, err := p.reader.ReadTable(ctx, &table, outboxread.Selection{}, how, func(row *outboxread.Row) error {
			if w.isAutoIncrement {
				row.Serial, _ = strconv.ParseUint(string(row.AppendText(nil, row.Column(w.column))), 10, 64)
			}
			return p.addTableRow(row)
		})
		return p.tolerateMalformed(w, err)
	})
	return found, err
}

// unmatchedRanges returns the SQL conditions for the rows that have no INSERT, in order.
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
