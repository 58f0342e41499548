package preflight

import "golang.org/x/sys/unix"

// volatileFileSystem reports whether a directory is held in memory, and returns the file system's name.
func volatileFileSystem(dir string) (string, bool) {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return "", false
	}
	switch int64(st.Type) {
	case unix.TMPFS_MAGIC:
		return "tmpfs", true
	case unix.RAMFS_MAGIC:
		return "ramfs", true
	}
	return "", false
}
