// Package filestore keeps a relay's checkpoint in a file. It works on Unix only.
//
// A save writes and syncs a temporary file, renames it over the checkpoint and syncs the directory, so a crash leaves
// either the old or the new checkpoint. A lock on <path>.lock keeps a second process out. The lock ends with the
// process, but the file stays.
//
// The lock is local, so it does not exclude a relay of the same name on another host. The store never falls back to the
// backup by itself: it refuses a damaged file and suggests the backup.
package filestore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"sync"
	"syscall"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
)

// Options configure a [Store].
type Options struct {
	// Path is the checkpoint file. Its directory must exist and be writable.
	// The file itself must not be a mount point or a symbolic link: a save
	// replaces it.
	Path string
	// Name is the relay's name. Another relay's checkpoint is refused.
	Name string
	// Layer is the file system; nil means OS. Tests use it to simulate crashes.
	Layer Layer
	// Backup copies each save to <Path>.backup, which errors offer when the checkpoint is damaged or missing.
	// The copy does not go through Layer.
	Backup bool
}

// Store is a checkpoint.Store in a file.
type Store struct {
	path, name string
	layer      Layer
	backup     bool

	mu     sync.Mutex
	lock   io.Closer
	closed bool
	// known is set once the file was read successfully or found missing. Until then Save reads it first, so that it does
	// not overwrite what Load would refuse.
	known bool
	// token is the fencing token of the stored checkpoint; valid if known.
	token uint64
}

var _ checkpoint.Store = (*Store)(nil)

// Open takes the lock, without waiting, and removes what a crashed save left. Its error is a *checkpoint.Error. If
// another process holds the lock, that has ErrHeld and names the process in Detail.
func Open(o Options) (*Store, error) {
	if o.Path == "" || o.Name == "" {
		const detail = "path and name are needed"
		return nil, &checkpoint.Error{Op: "opening checkpoint", Err: checkpoint.ErrInvalid, Detail: detail}
	}
	s := &Store{path: o.Path, name: o.Name, layer: o.Layer, backup: o.Backup}
	if s.layer == nil {
		s.layer = OS{}
	}
	lock, err := s.layer.Lock(s.path + ".lock")
	if err != nil {
		return nil, s.failed("opening checkpoint", err)
	}
	s.lock = lock
	if err := s.layer.Remove(temporaryPath(s.path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(s.failed("opening checkpoint", err), lock.Close())
	}
	return s, nil
}

func temporaryPath(path string) string { return path + ".tmp" }

// Read returns the checkpoint of the relay called name from a file that another
// process may have open. It takes no lock: a rename swaps whole files. Errors
// are those of Store.Load.
func Read(path, name string) (*checkpoint.Checkpoint, error) {
	s := &Store{path: path, name: name, layer: OS{}}
	c, err := s.read()
	if errors.Is(err, checkpoint.ErrLost) { // a first save may have come between the file and its backup
		return s.read()
	}
	return c, err
}

// Load returns the checkpoint; see checkpoint.Store.
func (s *Store) Load(ctx context.Context) (*checkpoint.Checkpoint, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, "loading checkpoint"); err != nil {
		return nil, err
	}
	c, err := s.read()
	s.learn(c, err)
	return c, err
}

// Save replaces the checkpoint; see checkpoint.Store. It checks ctx only at the start, because file I/O cannot be
// interrupted.
func (s *Store) Save(ctx context.Context, c *checkpoint.Checkpoint) error {
	return s.save(ctx, c, false)
}

// Overwrite is Save without the checks of what is stored. It replaces a damaged checkpoint in one step.
func (s *Store) Overwrite(ctx context.Context, c *checkpoint.Checkpoint) error {
	return s.save(ctx, c, true)
}

func (s *Store) save(ctx context.Context, c *checkpoint.Checkpoint, overwrite bool) error {
	const op = "saving checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	if c.Name != s.name {
		detail := fmt.Sprintf("it belongs to relay %q, but the store belongs to %q", c.Name, s.name)
		return &checkpoint.Error{Op: op, Path: s.path, Err: checkpoint.ErrInvalid, Detail: detail}
	}
	data, err := checkpoint.Marshal(c)
	if err != nil {
		return s.failed(op, err)
	}
	if !s.known && !overwrite {
		stored, err := s.read()
		s.learn(stored, err)
		if !s.known {
			return err
		}
	}
	if c.FencingToken < s.token && !overwrite {
		return &checkpoint.Error{
			Op: op, Path: s.path, Err: checkpoint.ErrFenced,
			Detail: fmt.Sprintf("the stored fencing token is %d, but this instance's token is %d",
				s.token, c.FencingToken),
			Steps: problem.Hint("another instance of this relay has taken over, so this instance must stop"),
		}
	}
	if err := s.replace(data, c.FencingToken); err != nil {
		return s.failed(op, err)
	}
	return nil
}

// replace writes data to the file. The content must be durable before the rename, and the rename before the return.
func (s *Store) replace(data []byte, token uint64) error {
	if err := writeAtomically(s.layer, s.path, data); err != nil {
		return err
	}
	// From here on the new checkpoint may survive, durable or not.
	s.token = token
	if err := s.layer.SyncDir(filepath.Dir(s.path)); err != nil || !s.backup {
		return err
	}
	// The backup comes last, so that it is never newer than the checkpoint. A crash may leave the one before.
	return writeAtomically(OS{}, s.backupPath(), data)
}

// writeAtomically renames a new, synced file over path.
func writeAtomically(layer Layer, path string, data []byte) error {
	temporary := temporaryPath(path)
	// After a failed sync, the kernel may drop the unwritten pages and let a second sync succeed, so each save starts a
	// new file.
	if err := layer.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err := writeSynced(layer, temporary, data)
	if err == nil {
		err = layer.Rename(temporary, path)
	}
	if err != nil {
		_ = layer.Remove(temporary) // frees the space on a full disk
	}
	return err
}

func writeSynced(layer Layer, path string, data []byte) error {
	f, err := layer.Create(path)
	if err != nil {
		return err
	}
	if _, err := f.Write(data); err != nil {
		return errors.Join(err, f.Close())
	}
	if err := f.Sync(); err != nil {
		return errors.Join(err, f.Close())
	}
	return f.Close()
}

// Remove deletes the checkpoint and its backup, whatever they hold, and returns nil only once that is durable. A
// missing file is not an error. Fencing tokens restart.
func (s *Store) Remove(ctx context.Context) error {
	const op = "removing checkpoint"
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(ctx, op); err != nil {
		return err
	}
	for _, path := range []string{s.backupPath(), s.path} {
		if err := s.layer.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return s.failed(op, err)
		}
	}
	s.known, s.token = true, 0
	if err := s.layer.SyncDir(filepath.Dir(s.path)); err != nil {
		return s.failed(op, err)
	}
	return nil
}

// Close releases the lock.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	if err := s.lock.Close(); err != nil {
		return s.failed("closing checkpoint", err)
	}
	return nil
}

func (s *Store) usable(ctx context.Context, op string) error {
	if s.closed {
		return &checkpoint.Error{Op: op, Path: s.path, Err: checkpoint.ErrClosed}
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%s %s: %w", op, s.path, context.Cause(ctx))
	}
	return nil
}

func (s *Store) read() (*checkpoint.Checkpoint, error) {
	const op = "loading checkpoint"
	data, err := s.layer.ReadFile(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = s.explainMissing()
	}
	if err != nil {
		return nil, s.failed(op, err)
	}
	c, err := checkpoint.Unmarshal(data, s.name)
	// Other JSON may be another relay's or a newer version's, and must not be overwritten.
	var refused *checkpoint.Error
	if errors.As(err, &refused) && (errors.Is(err, checkpoint.ErrDamaged) || !json.Valid(data)) {
		_ = s.adviseRestore(refused)
	}
	if err != nil {
		return nil, s.failed(op, err)
	}
	return c, nil
}

// learn records the result of a read.
func (s *Store) learn(c *checkpoint.Checkpoint, err error) {
	switch {
	case err == nil:
		s.known, s.token = true, c.FencingToken
	case errors.Is(err, checkpoint.ErrNotFound), errors.Is(err, checkpoint.ErrLost):
		s.known, s.token = true, 0
	default:
		s.known = false
	}
}

// failed returns err as a *checkpoint.Error for this file.
func (s *Store) failed(op string, err error) error {
	if known, ok := errors.AsType[*checkpoint.Error](err); ok {
		full := *known
		full.Op, full.Path = op, s.path
		return &full
	}
	return &checkpoint.Error{Op: op, Path: s.path, Err: err, Steps: problem.Hint(hint(err))}
}

// hint returns the remedy for an operating system error, or "".
func hint(err error) string {
	for _, one := range []struct {
		err  error
		hint string
	}{
		{syscall.ENOSPC, "the disk is full, so free some space; the previous checkpoint is intact"},
		{syscall.EDQUOT, "the disk quota is used up, so free some space; the previous checkpoint is intact"},
		{syscall.EROFS, "the file system is read-only: set checkpoint.path to a writable location"},
		{syscall.EBUSY, "if the checkpoint file itself is a mount point, mount its directory instead, " +
			"because each save replaces the file"},
		{syscall.EISDIR, "checkpoint.path is a directory: set it to a file in that directory"},
		{syscall.ENOTDIR, "correct checkpoint.path, because a part of the path is not a directory"},
		{fs.ErrPermission, "let the relay's user write to the directory, because each save creates a new file there"},
		{fs.ErrNotExist, "create the directory and let the relay's user write to it"},
		{syscall.EINVAL, "the file system cannot sync directories: keep the checkpoint on a local disk"},
		{syscall.ENOLCK, "the file system has no locks: keep the checkpoint on a local disk"},
		{syscall.EIO,
			"the disk is failing, so check the kernel's log; the previous checkpoint is intact if it can still be read"},
	} {
		if errors.Is(err, one.err) {
			return one.hint
		}
	}
	return ""
}
