package filestore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

func (s *Store) backupPath() string { return s.path + ".backup" }

// explainMissing returns the error for a checkpoint file that does not exist. It is ErrNotFound only if nothing shows
// that there was one.
func (s *Store) explainMissing() error {
	if target, err := os.Readlink(s.path); err == nil {
		return &checkpoint.Error{
			Err: checkpoint.ErrLost, Detail: fmt.Sprintf("it is a symbolic link to %q, which does not exist", target),
			Steps: problem.Hint("mount or restore that file, and set checkpoint.path to it"),
		}
	}
	_, err := os.Lstat(s.backupPath())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &checkpoint.Error{Err: checkpoint.ErrNotFound}
	case err != nil:
		return err
	}
	lost := &checkpoint.Error{Err: checkpoint.ErrLost, Detail: "its backup exists, so this is not a first start"}
	return s.adviseRestore(lost.Advise(problem.RepublishStep("restore it from a backup, or ")))
}

// adviseRestore replaces the advice of e with the command that restores the backup, if this relay has an intact one.
func (s *Store) adviseRestore(e *checkpoint.Error) *checkpoint.Error {
	data, err := OS{}.ReadFile(s.backupPath())
	if err != nil {
		return e
	}
	c, err := checkpoint.Unmarshal(data, s.name)
	if err != nil {
		return e
	}
	return e.Advise(problem.Run(problem.Fix,
		fmt.Sprintf("restore the last good checkpoint, saved at %s, with", c.Time.Format(time.RFC3339)),
		"cp -- "+quote.Shell(s.backupPath())+" "+quote.Shell(s.path)))
}
