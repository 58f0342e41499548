package outboxread

import (
	"context"
	"strconv"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/quote"
)

// A command that reads the whole binlog, or searches a large table, can run for minutes. This file prints one line when
// such a read starts, which tells the user how large the read is and which flag would make it faster. The line goes to
// Reader.Progress. Nothing is printed if the Reader has no Progress that prints, as in the audit.

// Smaller binlogs and tables than these are read without an announcement.
const (
	minAnnouncedBytes = 5e6
	minAnnouncedRows  = 10_000
)

// announceBinlog prints the size of the binlog if s has no time range, because the whole binlog is then read. It
// ignores errors, since the read that follows will report any real failure.
func (r *Reader) announceBinlog(ctx context.Context, s Selection) {
	if !r.Progress.canAnnounce() || s.HasTimeRange() {
		return
	}

	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return
	}
	defer c.Close()

	var total float64
	files, _ := c.Rows(ctx, queryTimeout, "SHOW BINARY LOGS")
	for _, file := range files {
		size, _ := strconv.ParseFloat(file[1], 64)
		total += size
	}

	if total >= minAnnouncedBytes {
		r.Progress.Announce("reading the whole binlog (%s); --since makes this faster", quote.Bytes(int64(total)))
	}
}

// announce prints the size of the table if the scan, which is one call of ReadTable or ReadLeftovers, has to go through
// all of a large table. It prints at most once. It is called for every chunk of rows, because the estimate of the
// table's size is available only from the scan's second statement on.
func (s *tableScan) announce() {
	// The scan reads only part of the table if it is limited to ranges of an index, or to one partition.
	isBounded := len(s.bounds) > 0 || s.how.Partition != ""
	if s.announced || isBounded || !s.reader.Progress.canAnnounce() {
		return
	}

	rows := s.reader.Progress.Table.Progress().Total
	if rows < minAnnouncedRows {
		return
	}
	s.announced = true

	// Suggest the remedy that fits the way in which the user has selected the rows.
	narrower := "--since with --from binlog"
	switch {
	// One id is searched for in a column.
	case s.selection.ID != "":
		narrower = "only an index on --column"
	// The rows are selected by a list of ids.
	case s.ids != nil:
		narrower = "only an index on --key"
	// The binlog is no alternative: it is not available, or the rows are selected by SQL, which only a table can apply.
	case s.reader.Binlog == nil, s.selection.Where != "":
		narrower = "--ids, or --where on an indexed column,"
	}

	s.reader.Progress.Announce("searching table %s, about %d rows; %s makes this faster", s.table.Name, rows, narrower)
}
