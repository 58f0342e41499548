package outboxread

import (
	"context"
	"time"

	"outbox-relay/binlog"
)

// ArchivedUntil returns the time at which the server's own binlog takes over from source.binlog_dir, or zero without
// that directory.
func (r *Reader) ArchivedUntil(ctx context.Context) (time.Time, error) {
	if r.Login.BinlogDir == "" {
		return time.Time{}, nil
	}
	server := Reader{Login: r.Login}
	server.Login.BinlogDir = ""
	return server.OldestBinlogTime(ctx)
}

// HaltCause returns what a halt says without its advice, which is for the relay.
func HaltCause(halt *binlog.SourceError) string {
	return (&binlog.SourceError{Detail: halt.Detail, Err: halt.Err}).Error()
}
