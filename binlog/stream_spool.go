package binlog

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/internal/support/spool"
)

// spoolRetryInterval is how often a transaction is read again while the disk shows no more room. A quota does not show.
const spoolRetryInterval = time.Minute

// spoolFailure is a halt for the spool's disk. Each retry makes the server send the transaction again, so the Reader
// repeats the halt until a retry has a chance.
type spoolFailure struct {
	halt *SourceError
	at   time.Time
	room int64 // without the transaction
}

// spoolDiskHalt returns the halt for a rowbuf.ErrSpoolDisk.
func (r *Reader) spoolDiskHalt(err error) *SourceError {
	return &SourceError{
		Reason: ReasonSpoolFull, GTID: r.openGTID(), Err: err, Retry: true,
		Detail: "a large transaction needs disk space",
		Hint:   "free space in limits.spool_dir, and let the relay's user write there",
	}
}

// noteSpoolFailure remembers a result of spoolDiskHalt. The transaction's file must have been closed.
func (r *Reader) noteSpoolFailure(err error) {
	if halt, ok := errors.AsType[*SourceError](err); ok && errors.Is(err, rowbuf.ErrSpoolDisk) {
		r.retry.spool = &spoolFailure{halt: halt, at: time.Now(), room: spoolRoom(r.o.SpoolDir)}
	}
}

// lasts reports whether a retry would most likely fail again.
func (f *spoolFailure) lasts(dir string) bool {
	return f != nil && time.Since(f.at) < spoolRetryInterval && spoolRoom(dir) < f.room+rowbuf.SpoolChunk
}

// spoolRoom returns the free bytes for a new spool file, or 0 if none can be created.
func spoolRoom(dir string) int64 {
	f, err := spool.CreateUnlinked(dir)
	if err != nil {
		return 0
	}
	defer f.Close()
	var disk unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &disk) != nil {
		return 0
	}
	return int64(disk.Bavail) * int64(disk.Bsize) //nolint:unconvert // the types differ between systems
}
