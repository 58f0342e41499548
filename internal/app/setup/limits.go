package setup

import (
	"cmp"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"outbox-relay/config"
)

// Shares of limits.buffer: records in flight, open transactions in memory, and the tracker's entries.
const (
	windowShare      = 0.55
	OpenShare        = 0.30
	TrackerShare     = 0.15
	TrackerEntrySize = 224 // bytes per transaction in flight, rounded up
)

// Share returns a part of limits.buffer, in bytes.
func Share(cfg *config.Config, part float64) int64 {
	return int64(float64(cfg.Limits.Buffer) * part)
}

// SpoolDir returns limits.spool_dir, or else the directory of the checkpoint file. The path is absolute, because it
// appears in messages whose readers do not know the relay's working directory.
func SpoolDir(cfg *config.Config) string {
	dir := cmp.Or(cfg.Limits.SpoolDir, filepath.Dir(cfg.Checkpoint.Path))
	if absolute, err := filepath.Abs(dir); err == nil {
		return absolute
	}
	return dir
}

// WritableSpoolDir returns the spool directory of a command, which may run as another user than the relay.
func WritableSpoolDir(cfg *config.Config) string {
	if cfg.Limits.SpoolDir == "" && unix.Access(SpoolDir(cfg), unix.W_OK) != nil {
		return os.TempDir()
	}
	return SpoolDir(cfg)
}
