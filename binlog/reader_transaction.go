package binlog

import (
	"fmt"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/internal/problem"
)

// Transaction is a result of Reader.Next. Despite its name it can cover any number of consecutive transactions, of
// which only the last may have rows of watched tables. It belongs to the Reader and is valid until the next call to
// Next.
//
// For example, if A:7 and A:8 wrote other tables and A:9 inserted outbox rows, Ranges is A:7-9 and GTID is A:9.
type Transaction struct {
	// Ranges are the GTIDs that the position gains once the rows of this result and of all earlier results are published.
	// Ranges is empty if the result merely reports CaughtUp or Lost, or passes on a heartbeat.
	Ranges []gtid.Range
	// Lost are transactions of earlier results that the server does not have. They must leave the position before it gains
	// Ranges. Lost is nil except under Options.ContinueDiverged, for transactions without outbox rows, and for a deleted
	// MariaDB domain.
	Lost *gtid.Set
	// GTID names the transaction that has the rows; for an XA transaction, its XA COMMIT. It is zero without rows.
	GTID gtid.GTID
	// GTIDText is GTID as text.
	GTIDText []byte
	// CommitMicros is when the last of the transactions committed on its original server, in Unix microseconds. MySQL 5.7
	// and MariaDB do not log that time. It is then the time on the server being read, and Last is zero if another server
	// generated the GTID.
	CommitMicros int64
	// Transactions is the number of transactions that the result covers.
	Transactions int
	// Own is set if all those transactions wrote only to Options.Own.
	Own bool
	// CaughtUp is set if the source had nothing more to send at this point.
	CaughtUp bool
	// HasRows is set if NextRow will return at least one row.
	HasRows bool
	// Alone is set if the transaction that has the rows changed no table except the watched tables, Options.OtherOutboxes
	// and Options.Own. A write in statement format counts as a change of another table.
	Alone bool
	// File and Position are the binlog coordinates that the Reader had reached when it returned the result.
	File     string
	Position uint64
	// Last is the transaction that committed at CommitMicros, or zero if that is unknown.
	Last gtid.GTID

	rows     rowWalk
	rowLimit int64
	mysql57  bool
	prepared []gtid.Range // the PREPARE of an XA transaction
}

// Row is one inserted row of a watched table.
type Row struct {
	Table *event.Table
	// Cells are the row's columns in table order; they and their bytes are valid until the next row.
	Cells []event.Cell
	// Number counts the rows of watched tables in the transaction, from 0.
	Number int
	// Size is the row's size in bytes in the binlog.
	Size int
	// Limit is the row limit if the row exceeds it, and otherwise 0. Such a row loses its values over a few KiB: their
	// cells are event.CellDropped.
	Limit int64
}

// rowWalk iterates over the rows of a committed transaction. The log has an entry for each row event that was kept, and
// an entry can have many rows.
type rowWalk struct {
	log     rowbuf.Cursor // over the entries
	entry   rowbuf.Entry
	rows    event.Rows // over the rows of entry
	cells   []event.Cell
	inEntry bool            // rows is reading entry
	number  int             // the next Row.Number
	flags   event.RowsFlags // of entry
}

func (w *rowWalk) start(l *rowbuf.Log) {
	w.log.Start(l)
	w.inEntry, w.number = false, 0
}

// stop ends the walk and drops its references, so that a large row does not stay in memory until the next one.
func (w *rowWalk) stop() {
	w.log.Stop()
	w.inEntry = false
	w.entry = rowbuf.Entry{}
	w.rows.Forget()
	clear(w.cells)
}

// NextRow reads the transaction's next row into r, and returns false after the last one. It also returns oversized
// rows; see Row.Limit. The error is a *SourceError if the row cannot be decoded. Any other error means that the spool
// file cannot be read.
func (t *Transaction) NextRow(r *Row) (bool, error) {
	w := &t.rows
	for {
		if w.inEntry {
			from := w.rows.Offset()
			if w.rows.Next(w.cells) {
				*r = Row{} // filled in place, which is faster than copying a literal
				r.Table, r.Cells = w.entry.Table, w.cells
				r.Number, r.Size = w.number, w.rows.Offset()-from
				w.number++
				return true, nil
			}
			if err := w.rows.Err(); err != nil {
				return false, t.corrupt(err)
			}
			w.inEntry = false
		}

		// Go on to the next entry. A result without rows has no log.
		if !w.log.Started() {
			return false, nil
		}
		ok, err := w.log.Next(&w.entry)
		if err != nil || !ok {
			return false, err
		}
		if err := w.open(); err != nil {
			return false, t.corrupt(err)
		}
		if w.entry.TooLarge > 0 {
			if err := w.takeShortened(); err != nil {
				return false, t.corrupt(err)
			}
			*r = Row{Table: w.entry.Table, Cells: w.cells, Number: w.number, Size: int(w.entry.TooLarge), Limit: t.rowLimit}
			w.number++
			return true, nil
		}
	}
}

// RowDeleted reports whether the last row of NextRow was deleted, not inserted. See Options.Deletes.
func (t *Transaction) RowDeleted() bool { return rowbuf.DeletesRows(event.Type(t.rows.entry.Kind)) }

// RowLoaded reports whether the last row of NextRow seems to come from a dump. mysqldump, mariadb-dump and MySQL Shell
// load rows with foreign_key_checks and unique_checks off.
func (t *Transaction) RowLoaded() bool {
	return t.rows.flags&event.RowsUnchecked == event.RowsUnchecked
}

// FromMySQL57 reports whether MySQL 5.7 has logged the rows.
func (t *Transaction) FromMySQL57() bool { return t.mysql57 }

// takeShortened reads the single row of an oversized entry.
func (w *rowWalk) takeShortened() error {
	w.inEntry = false
	if !w.rows.Next(w.cells) {
		return w.rows.Err()
	}
	rowbuf.MarkDropped(w.cells, w.entry.Present)
	return nil
}

// open starts reading the rows of entry.
func (w *rowWalk) open() error {
	h, err := event.ParseRowsHeader(event.Type(w.entry.Kind), w.entry.Body)
	if err != nil {
		return err
	}
	if err := w.rows.Reset(w.entry.Table, h, w.entry.Body); err != nil {
		return err
	}
	if n := len(w.entry.Table.Columns); cap(w.cells) < n {
		w.cells = make([]event.Cell, n)
	} else {
		w.cells = w.cells[:n]
	}
	w.inEntry, w.flags = true, h.Flags
	return nil
}

// corrupt returns the halt for a row that cannot be decoded. For an XA transaction it names both GTIDs: if only the XA
// COMMIT were skipped, the branch would stay pending.
func (t *Transaction) corrupt(err error) error {
	var set gtid.Set
	set.Add(t.GTID)
	for _, p := range t.prepared {
		set.AddRange(p)
	}
	return &SourceError{
		Reason: ReasonCorrupt, GTID: set.String(), Err: err,
		Unread: lossAt(t.CommitMicros, "transaction "+set.String()+" was passed with a row that cannot be decoded"),
		Detail: fmt.Sprintf("a row of %s.%s cannot be decoded", t.rows.entry.Table.Schema, t.rows.entry.Table.Name),
		Steps:  problem.Hint("check the row with mysqlbinlog -vv, and report a bug if mysqlbinlog can read it"),
	}
}
