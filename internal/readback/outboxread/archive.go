package outboxread

import (
	"context"
	"time"

	"outbox-relay/binlog"
)

// This file has two helpers for commands that tell the user which part of the binlog they could read.

// ArchivedUntil returns the time at which the oldest binlog file on the server begins. Earlier transactions can be read
// only from the archived files in source.binlog_dir. It returns the zero time if that directory is not configured.
func (r *Reader) ArchivedUntil(ctx context.Context) (time.Time, error) {
	if r.Login.BinlogDir == "" {
		return time.Time{}, nil
	}

	// Without the directory, OldestBinlogTime considers only the server's own files.
	server := Reader{Login: r.Login}
	server.Login.BinlogDir = ""
	return server.OldestBinlogTime(ctx)
}

// HaltCause returns the message of a binlog error that would halt a relay, without the remedy. The remedy explains how
// to get a relay running again, so it would mislead the user of a command that only reads.
func HaltCause(halt *binlog.SourceError) string {
	return (&binlog.SourceError{Detail: halt.Detail, Err: halt.Err}).Error()
}
