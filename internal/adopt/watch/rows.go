package watch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
)

const (
	// afterPeriod is how far rows are read after the period, to see whether the relay has gone on.
	afterPeriod = time.Hour
	// longestTransaction is how far each scan of the table goes back, for rows that commit long after their INSERT.
	longestTransaction = 10 * time.Minute
)

// rowSource reads the rows of the period, and in later rounds the new ones.
type rowSource struct {
	*Options

	table   *outboxread.Table
	session outboxread.ConnCache

	withoutBinlog string // why the binlog is not read; empty if it is
	denied        bool   // for lack of a privilege
	shortBinlog   bool   // it begins after Since
	unread        string // why a part of it was passed
	position      *gtid.Set
	columns       json.RawMessage
	tail          *outboxread.Tail

	scanFrom time.Time
	before   uint64       // an AUTO_INCREMENT value below all those of the period
	marks    []serialMark // oldest first
	undated  int64        // rows of the first scan whose time column is empty
	scans    int
}

// serialMark is the highest AUTO_INCREMENT value that the table had at a time.
type serialMark struct {
	at     time.Time
	serial uint64
}

func (s *rowSource) close() {
	s.closeTail()
	s.session.Close()
}

func (s *rowSource) closeTail() {
	if s.tail != nil {
		s.tail.Close()
		s.tail = nil
	}
}

// findStart finds where the period begins in the binlog, or why the binlog cannot be read.
func (s *rowSource) findStart(ctx context.Context) (err error) {
	s.scanFrom = s.Since
	if s.Rows.Binlog == nil {
		s.withoutBinlog = "the server writes no binlog in ROW format, or source.mode is poll"
		return nil
	}
	s.position, err = s.Rows.Binlog.PositionAt(ctx, s.Since)
	if errors.Is(err, outboxread.ErrPurged) {
		s.shortBinlog = true
		s.position, err = s.Rows.Binlog.PositionAt(ctx, time.Time{})
	}
	return s.doWithoutBinlog(err)
}

// findFloor finds where the period begins in the table, if the binlog shows that.
func (s *rowSource) findFloor(ctx context.Context) {
	if s.withoutBinlog != "" || s.Table.TimeColumn == "" || s.Table.NamedTime {
		return
	}
	floor := s.Rows.FindMinIDs(ctx, outboxread.Selection{Since: s.Since})[s.table.Name]
	if floor.ID > 0 && floor.Column == s.Table.Serial {
		s.before = floor.ID - 1
	}
}

// doWithoutBinlog returns err unless it means that the server will not deliver its binlog.
func (s *rowSource) doWithoutBinlog(err error) error {
	halt, halted := errors.AsType[*binlog.SourceError](err)
	switch {
	case halted && halt.Reason == binlog.ReasonPrivilege, mysqlconn.HasCode(err, mysqlconn.CodeNoPrivilege):
		s.withoutBinlog, s.denied = "the account lacks REPLICATION SLAVE or REPLICATION CLIENT", true
	case halted:
		s.withoutBinlog = "the binlog cannot be read: " + outboxread.HaltCause(halt)
	default:
		return err
	}
	return nil
}

// scansTable reports whether rows come from the table. Without a time column, only the binlog knows the period's.
func (s *rowSource) scansTable() bool { return s.Table.TimeColumn != "" || s.withoutBinlog != "" }

// sample visits the rows of the period without moving on.
func (s *rowSource) sample(ctx context.Context, visit func(*outboxread.Row) error) error {
	if err := s.sampleBinlog(ctx, visit); err != nil {
		return err
	}
	how := outboxread.Scan{ConnCache: &s.session, Bounds: s.above(s.before)}
	_, err := s.Rows.ReadTable(ctx, s.table, s.selection(), how, visit)
	return err
}

func (s *rowSource) sampleBinlog(ctx context.Context, visit func(*outboxread.Row) error) error {
	if s.withoutBinlog != "" {
		return nil
	}
	trial := *s
	defer trial.closeTail()
	return s.doWithoutBinlog(trial.readTail(ctx, visit))
}

func (s *rowSource) selection() outboxread.Selection {
	selection := outboxread.Selection{Where: s.Table.Where}
	if s.Table.TimeColumn == "" {
		return selection
	}
	selection.Since, selection.TimeColumn = s.scanFrom, s.Table.TimeColumn
	if !s.Until.IsZero() {
		selection.Until = s.Until.Add(afterPeriod)
	}
	return selection
}

// above returns the bounds for the rows after an AUTO_INCREMENT value.
func (s *rowSource) above(serial uint64) []string {
	if serial == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s > %d", sqlname.Quote(s.Table.Serial), serial)}
}

func (s *rowSource) serialOf(row *outboxread.Row) uint64 {
	if s.Table.Serial == "" {
		return 0
	}
	serial, _ := strconv.ParseUint(string(row.AppendText(nil, row.Column(s.Table.Serial))), 10, 64) // 0 is none
	return serial
}

// readTable visits the rows of the period, or those that may be new since the last call. It never returns to a row
// that it has left out before.
func (s *rowSource) readTable(ctx context.Context, visit func(*outboxread.Row) error) error {
	if !s.scansTable() {
		return nil
	}
	began := time.Now()
	settled := began.Add(-longestTransaction)
	var highest, undated uint64
	floor := s.before
	if len(s.marks) > 0 {
		floor = s.marks[0].serial
	}
	how := outboxread.Scan{ConnCache: &s.session, Bounds: s.above(floor)}
	_, err := s.Rows.ReadTable(ctx, s.table, s.selection(), how, func(row *outboxread.Row) error {
		if row.TimeMatch != outboxread.TimeInRange {
			undated += uint64(count(row.TimeMatch == outboxread.TimeMissing))
			return nil
		}
		row.Serial = s.serialOf(row)
		highest = max(highest, row.Serial)
		if s.scans == 0 && row.Micros != 0 && row.Micros < settled.UnixMicro() {
			floor = max(floor, row.Serial)
		}
		return visit(row)
	})
	if err != nil {
		return err
	}
	if s.scans == 0 {
		s.undated, s.marks = int64(undated), []serialMark{{settled, floor}}
	}
	s.scans++
	s.marks = append(s.marks, serialMark{time.Now(), max(highest, s.marks[len(s.marks)-1].serial)})
	for s.marks[1].at.Before(settled) {
		s.marks = s.marks[1:]
	}
	if s.Table.Serial == "" && settled.After(s.scanFrom) {
		s.scanFrom = settled
	}
	return nil
}

// readHeld visits the rows that meet a condition, from an AUTO_INCREMENT value on.
func (s *rowSource) readHeld(ctx context.Context, where string, from uint64, visit func(*outboxread.Row) error) error {
	how := outboxread.Scan{ConnCache: &s.session, Bounds: s.above(max(from, 1) - 1)}
	_, err := s.Rows.ReadTable(ctx, s.table, outboxread.Selection{Where: where}, how, visit)
	return err
}

// readBinlog visits the rows that were committed since the last call. After an error, it may visit some again. It
// notes a part that cannot be read, and goes on at the end.
func (s *rowSource) readBinlog(ctx context.Context, visit func(*outboxread.Row) error) error {
	if s.withoutBinlog != "" {
		return nil
	}
	err := s.readTail(ctx, visit)
	if err != nil {
		s.closeTail()
	}
	if halt, halted := errors.AsType[*binlog.SourceError](err); halted {
		s.unread = outboxread.HaltCause(halt)
		end, err := s.Rows.Executed(ctx)
		s.position, s.columns = cmp.Or(end, s.position), nil
		return err
	}
	return err
}

func (s *rowSource) readTail(ctx context.Context, visit func(*outboxread.Row) error) error {
	end, err := s.Rows.Executed(ctx)
	if err != nil {
		return err
	}
	if s.tail == nil {
		if s.tail, err = s.Rows.OpenTail(ctx, s.position, s.columns); err != nil {
			return err
		}
		s.tail.OnUnreadable = func(l loss.Loss) { s.unread = l.Detail }
	}
	filter := newRowFilter(s.Options, s.table, visit)
	defer filter.close()
	errPast := errors.New("the rest is after the period")
	err = s.tail.ReadThrough(end, func(row *outboxread.Row) error {
		if !s.Until.IsZero() && row.Micros > s.Until.Add(afterPeriod).UnixMicro() {
			return errPast
		}
		if len(s.Rows.Tables) > 1 && s.Rows.TableOf(row) != s.table.Name {
			return nil
		}
		row.Serial = s.serialOf(row)
		return filter.add(ctx, row)
	})
	if failed := filter.flush(ctx); failed != nil {
		return failed
	}
	if errors.Is(err, errPast) {
		return nil
	} else if err != nil {
		return err
	}
	position, columns, err := s.tail.Position()
	if err == nil {
		s.position, s.columns = position, columns
	}
	return err
}

// notes returns what was not checked.
func (s *rowSource) notes() (notes []string) {
	add := func(applies bool, text string) {
		if applies {
			notes = append(notes, text)
		}
	}
	noTime := s.Table.TimeColumn == ""
	add(s.withoutBinlog != "", "order and deleted rows were not checked, because "+s.withoutBinlog)
	add(s.withoutBinlog != "" && noTime, "the table has no time column, so all its rows were checked, whatever the "+
		"period, and their delay is unknown; name one with --time-column")
	add(s.withoutBinlog != "" && noTime && s.Table.Serial == "",
		"nothing shows the order of the rows, so those that a stopped relay has yet to send count as missing")
	add(s.withoutBinlog == "" && noTime,
		"the table has no time column, so only the rows in the binlog were checked; name one with --time-column")
	add(s.withoutBinlog == "" && s.shortBinlog,
		"the binlog does not go back to --since; before its start, order and deleted rows were not checked, "+
			"and no row was counted as committed alone")
	add(s.unread != "", "a part of the binlog was not read: "+s.unread)
	add(s.undated > 0, fmt.Sprintf("%s is empty in %d of the table's rows; only the binlog can place them in the period",
		s.Table.TimeColumn, s.undated))
	return notes
}
