package poll

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"os"

	"outbox-relay/internal/table/rowscan"
)

// This file keeps a backlog from taking quadratic time if no index has the order of polling. The server must then sort
// all pending rows for every query, so a million rows in pages of 20,000 would be sorted 50 times. Instead, a query
// that follows a full page also lists the rows of later pages, into a file. Each such query lists four times as many
// rows as the one before, so those million rows are sorted 4 times.
//
// The rows of the file come from the read view of one query. They are therefore simply the rest of a long scan, and
// are discarded whenever the table's queue is.

// lookaheadGrowth is the factor by which each query of a backlog lists more rows than the previous one.
const lookaheadGrowth = 4

// lookahead holds the rows that a query has listed beyond its page. Its zero value is empty. All rows must be added
// before the first is taken.
type lookahead struct {
	file   *os.File // has no name, so that a crash leaves nothing behind; nil while there are no rows
	writer *bufio.Writer
	reader *bufio.Reader // nil until the first row is taken
	rows   int           // that have not been taken yet
}

// open creates the file, and reports whether it could. Without a file, polling is merely slower.
func (a *lookahead) open(dir string) bool {
	a.discard()
	file, err := os.CreateTemp(dir, "outbox-relay-poll-")
	if err != nil {
		return false
	}
	_ = os.Remove(file.Name()) // the open file stays usable
	a.file, a.writer = file, bufio.NewWriter(file)
	return true
}

// add appends a row. An error is kept by the writer, and take returns it.
func (a *lookahead) add(row scannedRow) {
	entry := append(a.writer.AvailableBuffer(), byte(row.availability))
	entry = binary.BigEndian.AppendUint32(entry, uint32(len(row.id)))
	_, _ = a.writer.Write(append(entry, row.id...))
	a.rows++
}

// take removes the next page of at most n rows. Like a page from the server, it ends early if the IDs are long.
func (a *lookahead) take(n int) (rows []scannedRow, err error) {
	if a.reader == nil {
		if err := a.writer.Flush(); err != nil {
			return nil, fmt.Errorf("storing a list of pending rows: %w", err)
		}
		a.reader = bufio.NewReader(io.NewSectionReader(a.file, 0, 1<<62))
	}

	for room := n * idBytes; a.rows > 0 && len(rows) < n && room > 0; a.rows-- {
		row, err := a.next()
		if err != nil {
			return nil, fmt.Errorf("reading a list of pending rows: %w", err)
		}
		rows = append(rows, row)
		room -= len(row.id)
	}
	if a.rows == 0 {
		a.discard()
	}
	return rows, nil
}

func (a *lookahead) next() (scannedRow, error) {
	var head [5]byte
	if _, err := io.ReadFull(a.reader, head[:]); err != nil {
		return scannedRow{}, err
	}
	id := make([]byte, binary.BigEndian.Uint32(head[1:]))
	_, err := io.ReadFull(a.reader, id)
	return scannedRow{id: rowscan.RowID(id), availability: availability(head[0])}, err
}

// discard drops the rows, and frees the file.
func (a *lookahead) discard() {
	if a.file != nil {
		_ = a.file.Close() // nothing in it is needed
	}
	*a = lookahead{}
}
