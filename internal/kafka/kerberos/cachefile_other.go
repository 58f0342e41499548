//go:build !linux

package kerberos

import (
	"os"
	"path/filepath"
)

// cacheFile is a file in a private temporary directory. Like the cache of kinit, it outlives the process.
type cacheFile struct{ path string }

func newCacheFile() (*cacheFile, error) {
	dir, err := os.MkdirTemp("", "outbox-relay-krb5cc-")
	if err != nil {
		return nil, err
	}
	return &cacheFile{path: filepath.Join(dir, "tickets")}, nil
}

// replace changes the content atomically.
func (f *cacheFile) replace(content []byte) error {
	next := f.path + ".new"
	if err := os.WriteFile(next, content, 0o600); err != nil {
		return err
	}
	return os.Rename(next, f.path)
}
