package outboxread

import (
	"context"
	"strconv"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/quote"
)

// A read of everything is announced from these sizes on.
const (
	minAnnouncedBytes = 5e6
	minAnnouncedRows  = 10_000
)

// announceBinlog says how large the binlog is, if all of it will be read. It leaves errors to that read.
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

// announce says that a scan goes through a large table. Its size is known from the second statement on.
func (s *tableScan) announce() {
	isBounded := len(s.bounds) > 0 || s.how.Partition != ""
	if s.announced || isBounded || !s.reader.Progress.canAnnounce() {
		return
	}
	rows := s.reader.Progress.Table.Progress().Total
	if rows < minAnnouncedRows {
		return
	}
	s.announced = true

	narrower := "--since with --from binlog"
	switch {
	case s.selection.ID != "":
		narrower = "only an index on --column"
	case s.ids != nil:
		narrower = "only an index on --key"
	case s.reader.Binlog == nil, s.selection.Where != "":
		narrower = "--ids, or --where on an indexed column,"
	}
	s.reader.Progress.Announce("searching table %s, about %d rows; %s makes this faster", s.table.Name, rows, narrower)
}
