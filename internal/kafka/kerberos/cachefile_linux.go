package kerberos

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// cacheFile is a file in memory. It needs no writable directory, and ends with the process.
type cacheFile struct {
	path string
	file *os.File
}

func newCacheFile() (*cacheFile, error) {
	fd, err := unix.MemfdCreate("krb5cc", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}

	f := &cacheFile{path: fmt.Sprintf("/proc/self/fd/%d", fd), file: os.NewFile(uintptr(fd), "krb5cc")}
	if err := os.Chmod(f.path, 0o600); err != nil {
		return nil, errors.Join(err, f.file.Close())
	}
	return f, nil
}

// replace changes the content atomically, by putting a new file under the same descriptor.
func (f *cacheFile) replace(content []byte) error {
	next, err := newCacheFile()
	if err != nil {
		return err
	}
	defer next.file.Close()

	if _, err := next.file.Write(content); err != nil {
		return err
	}
	return unix.Dup3(int(next.file.Fd()), int(f.file.Fd()), unix.O_CLOEXEC)
}
