package binlog

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"outbox-relay/binlog/internal/rowbuf"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/spool"
)

// spoolRetryInterval is how often a transaction is read again although the disk shows no more room. The cause may be a
// quota, which does not show in the free space.
const spoolRetryInterval = time.Minute

// spoolFailure is a halt for the spool's disk. Each retry makes the server send the transaction again, so the Reader
// repeats the halt until a retry has a chance.
type spoolFailure struct {
	halt *SourceError
	at   time.Time
	room int64 // free bytes on the disk after the transaction's file was closed
}

// spoolDiskHalt returns the halt for a rowbuf.ErrSpoolDisk.
func (r *Reader) spoolDiskHalt(err error) *SourceError {
	halt := &SourceError{
		Reason: ReasonSpoolFull, GTID: r.openGTID(), Err: err, Retry: true,
		Detail: "a large transaction needs disk space",
	}

	// A halted instance keeps the leader lease, so a standby does not take over by itself.
	return halt.advise(problem.Steps{
		problem.Do("free disk space in " + quote.Terminal(r.opts.SpoolDir) + ", and make sure that the relay's user can " +
			"write there; the relay then continues by itself"),
		problem.Do("or set limits.spool_dir to a directory on another disk, and restart").Restarting(),
		problem.Do("or, if a standby has free disk space, stop this instance so that the standby takes over").Restarting(),
	})
}

// noteSpoolFailure remembers a result of spoolDiskHalt. The transaction's file must have been closed.
func (r *Reader) noteSpoolFailure(err error) {
	if halt, ok := errors.AsType[*SourceError](err); ok && errors.Is(err, rowbuf.ErrSpoolDisk) {
		r.retry.spool = &spoolFailure{halt: halt, at: time.Now(), room: spoolRoom(r.opts.SpoolDir)}
	}
}

// persists reports whether a retry would most likely fail again: the failure is recent, and the disk has gained no
// room. It returns false if f is nil.
func (f *spoolFailure) persists(dir string) bool {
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
