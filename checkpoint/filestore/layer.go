package filestore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/textfile"
)

// Layer is the file system as the store uses it. Its errors wrap fs.ErrNotExist and the like, as those of package os
// do. It is used by one goroutine at a time.
type Layer interface {
	// ReadFile returns the whole content.
	ReadFile(path string) ([]byte, error)
	// Create creates a file, and fails if it exists.
	Create(path string) (File, error)
	// Rename atomically replaces to with from.
	Rename(from, to string) error
	Remove(path string) error
	// SyncDir returns once the names in the directory are durable.
	SyncDir(path string) error
	// Lock takes an exclusive lock that ends with the process. If it is held, Lock fails at once with checkpoint.ErrHeld.
	Lock(path string) (io.Closer, error)
}

// File is a new file being written.
type File interface {
	io.WriteCloser
	// Sync returns once everything written is durable.
	Sync() error
}

// OS is the Layer of the operating system.
type OS struct{}

// maxFile is far more than the checkpoint of thousands of tables needs.
const maxFile = 256 << 20

// ReadFile implements Layer. It refuses a file of more than 256 MiB.
func (OS) ReadFile(path string) ([]byte, error) { return textfile.ReadUpTo(path, maxFile) }

// Create implements Layer. O_EXCL also keeps it from following a link.
func (OS) Create(path string) (File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
}

// Rename implements Layer.
func (OS) Rename(from, to string) error { return os.Rename(from, to) }

// Remove implements Layer.
func (OS) Remove(path string) error { return os.Remove(path) }

// SyncDir implements Layer.
func (OS) SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Lock implements Layer with flock. The file holds the process id and host of
// the holder and is left behind: removing it would let two processes lock two
// files of the same name.
func (OS) Lock(path string) (io.Closer, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	for {
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		held := &checkpoint.Error{
			Err: checkpoint.ErrHeld, Detail: holder(f),
			Steps: problem.Hint(
				"this is expected if that process is another instance of the same relay; if it is a relay with a " +
					"different name, give it its own checkpoint.path"),
		}
		return nil, errors.Join(held, f.Close())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), f.Close())
	}
	host, err := os.Hostname()
	if err != nil {
		host = "unknown host"
	}
	// The text is only for the message of ErrHeld, so a failed write does not matter.
	who := fmt.Appendf(nil, "process %d on %s\n", os.Getpid(), host)
	if err := f.Truncate(0); err == nil {
		_, _ = f.WriteAt(who, 0)
	}
	return lock{f}, nil
}

type lock struct{ file *os.File }

// Close unlocks first. A child process has a copy of the descriptor between fork and exec, which would keep the lock.
func (l lock) Close() error {
	return errors.Join(unix.Flock(int(l.file.Fd()), unix.LOCK_UN), l.file.Close())
}

// holder returns the process that the lock file names.
func holder(f *os.File) string {
	buf := make([]byte, 300)
	n, _ := f.ReadAt(buf, 0)
	if text := strings.TrimSpace(string(buf[:n])); text != "" {
		return text
	}
	return "the process has not yet written its id"
}
