package filestore

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A child process has such a copy until it calls exec.
func TestACopyOfTheDescriptorDoesNotKeepTheLock(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "lock")
	for range 2 {
		held, err := OS{}.Lock(path)
		if err != nil {
			t.Fatal(err)
		}
		copied, err := unix.FcntlInt(held.(lock).file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Close(copied) })
		if err := held.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
