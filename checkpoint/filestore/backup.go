package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/support/quote"
)

const hintReplay = "restore it from a backup, or publish everything in the binlogs again with: " +
	"outbox-relay checkpoint set ''"

func (s *Store) backupPath() string { return s.path + ".backup" }

// explainMissing returns the error for a checkpoint file that does not exist. It is ErrNotFound only if nothing shows
// that there was one.
func (s *Store) explainMissing() error {
	if target, err := os.Readlink(s.path); err == nil {
		return &checkpoint.Error{
			Err: checkpoint.ErrLost, Detail: fmt.Sprintf("it is a symbolic link to %q, which does not exist", target),
			Hint: "mount or restore that file, and set checkpoint.path to it",
		}
	}
	_, err := os.Lstat(s.backupPath())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &checkpoint.Error{Err: checkpoint.ErrNotFound}
	case err != nil:
		return err
	}
	return &checkpoint.Error{
		Err: checkpoint.ErrLost, Detail: "its backup exists, so this is not a first start",
		Hint: s.restoreHint(hintReplay),
	}
}

// restoreHint returns the command that restores the backup, or fallback if this relay has no intact backup.
func (s *Store) restoreHint(fallback string) string {
	data, err := OS{}.ReadFile(s.backupPath())
	if err != nil {
		return fallback
	}
	c, err := checkpoint.Unmarshal(data, s.name)
	if err != nil {
		return fallback
	}
	return fmt.Sprintf("restore the last good checkpoint, saved at %s, with: cp -- %s %s",
		c.Time.Format(time.RFC3339), quote.Shell(s.backupPath()), quote.Shell(s.path))
}
