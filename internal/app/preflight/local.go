package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// local checks the checkpoint and the spool.
func (p *plan) local(ctx context.Context) []Item {
	s := &section{area: "checkpoint", part: checks.Checkpoint}
	p.checkpoint(s)
	p.probe(ctx, s)
	p.newTables(s)
	if p.CheckpointPath != "" {
		p.file(s)
	}
	if p.Polling != nil {
		return s.items
	}
	sp := &section{area: "spool", part: checks.Spool}
	p.spool(sp)
	return slices.Concat(s.items, sp.items, tolerate(p.archive(ctx))) // the position fails if it needs the archive
}

// file checks the location of a checkpoint file.
func (p *plan) file(s *section) {
	dir := filepath.Dir(p.CheckpointPath)
	if writable(s, "directory", dir, "checkpoint.path") {
		if name, volatile := volatileFileSystem(dir); volatile && p.Polling == nil {
			s.add(Warning, "file system", "%s is on %s, which is emptied at a reboot, so the checkpoint would be lost", dir,
				name).
				do("put checkpoint.path on a disk")
		}
		if info, err := os.Lstat(p.CheckpointPath); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			s.add(Warning, "file", "%s is a symbolic link, which the first save replaces with a file", p.CheckpointPath).
				do("set checkpoint.path to the file it points to")
		}
	}
}

// setPosition is the command that stores a position.
const setPosition = "outbox-relay checkpoint set <position>"

var takeAlong = problem.Run(problem.Fix,
	"if this relay has run before, run checkpoint move on the host where it ran, or store its position with", setPosition)

func (p *plan) checkpoint(s *section) {
	c, err := p.ReadCheckpoint()
	place := cmp.Or(p.CheckpointPlace, p.CheckpointPath)
	var fault *checkpoint.Error
	switch {
	case err == nil:
		p.stored = c
		s.add(OK, "position", "%s, saved %s ago by %s", place, quote.Span(p.Now().Sub(c.Time)), c.Instance)
		beganThere := c.Origin != "" && c.Origin == p.Origin
		if start, err := gtid.ParseSet(p.Start); err == nil && p.Start != "" && !beganThere && !start.ContainsSet(c.GTIDSet) {
			s.add(Warning, "source.start",
				"source.start is ignored, because a checkpoint exists; the checkpoint has already passed transactions that "+
					"come after source.start").
				advise(problem.Run(problem.Publish,
					"to publish the rows after source.start, for example after a trial run on other topics, stop the "+
						"relay and run",
					"outbox-relay checkpoint set "+quote.Shell(p.Start)), problem.Do("otherwise remove source.start"))
		}
	case errors.Is(err, checkpoint.ErrNotFound) && p.Polling != nil && p.Start != "":
		s.add(Warning, "position", "source.start does not apply to poll mode, which publishes every pending row").
			do("remove source.start, and mark the rows that must not be published")
	case errors.Is(err, checkpoint.ErrNotFound) && p.Polling != nil:
		s.add(OK, "position", "poll mode needs no position; %s will store only pauses and skips", place)
	case errors.Is(err, checkpoint.ErrNotFound) && p.Start == "":
		s.add(Failed, checks.Position, "there is no checkpoint at %s and source.start is not set", place).
			advise(takeAlong, problem.Do("otherwise set source.start to latest, earliest, snapshot, a position or a time"))
	case errors.Is(err, checkpoint.ErrNotFound) && p.CheckpointPath == "": // it stays behind in a move
		s.add(OK, "position", "there is no checkpoint yet at %s, so the first run starts at %s", place,
			p.Start).advise(takeAlong)
	case errors.Is(err, checkpoint.ErrNotFound):
		s.add(OK, "position", "there is no checkpoint yet at %s, so the first run starts at %s", place, p.Start)
	case errors.As(err, &fault):
		p.damaged = true
		s.add(Failed, checks.Position, "%v", err).with(storeEffect(err)).advise(fault.Advice()...)
	default:
		p.damaged = true
		found := problem.From("", err)
		s.add(Failed, checks.Position, "%s", found.What).advise(found.Steps...)
	}
}

// probe checks the privileges to save the checkpoint. A store that cannot be reached or read is already reported.
func (p *plan) probe(ctx context.Context, s *section) {
	if p.ProbeCheckpoint == nil || p.damaged {
		return
	}
	const name = "rights"
	err := p.ProbeCheckpoint(ctx)
	var fault *checkpoint.Error
	switch {
	case err == nil:
		s.add(OK, name, "the checkpoint can be saved at %s", p.CheckpointPlace)
	case errors.As(err, &fault):
		s.add(Failed, name, "the checkpoint cannot be saved: %v", err).with(storeEffect(err)).
			advise(fault.Advice()...)
	default:
		s.add(Unknown, name, "%v", err)
	}
}

// newTables reports the tables that are new to the checkpoint and whose rules do not set from.
func (p *plan) newTables(s *section) {
	if p.stored == nil || p.Polling != nil {
		return
	}
	var rename string
	if !slices.ContainsFunc(p.Rules, func(r router.Rule) bool { return router.Watches(p.stored.Tables, r.Table) }) {
		rename = "the checkpoint lists none of these tables, so it may belong to another relay; if it does, change " +
			"name; otherwise "
	}
	said := map[router.TableName]bool{}
	for i, r := range p.Rules { // one rule of a table is enough
		if name, err := router.ParseTableName(r.Table); err == nil && p.FromLatest[i] {
			said[name] = true
		}
	}
	for i, r := range p.Rules {
		name, err := router.ParseTableName(r.Table)
		if err == nil && !router.Watches(p.stored.Tables, name.String()) && !said[name] {
			said[name] = true
			s.add(Failed, "new table", "table %s is new to this relay, whose checkpoint already exists", name).
				do(rename + fmt.Sprintf("set from on tables[%d]: snapshot publishes all of the table's rows; latest omits "+
					"the rows that were written before the checkpoint, for example while the table's name was misspelled", i) +
					checks.PatternRenameAdvice(name.IsPattern()))
		}
	}
}

func (p *plan) spool(s *section) {
	if !writable(s, "directory", p.SpoolDir, "limits.spool_dir") {
		return
	}
	if name, volatile := volatileFileSystem(p.SpoolDir); volatile {
		s.add(Warning, "file system", "%s is on %s, so large transactions would be held in memory", p.SpoolDir, name).
			do("set limits.spool_dir to a directory on a disk")
	}
	var st unix.Statfs_t
	if err := unix.Statfs(p.SpoolDir, &st); err != nil {
		s.add(Unknown, "space", "the free space of %s cannot be read: %v", p.SpoolDir, err)
		return
	}
	free := int64(st.Bavail) * int64(st.Bsize) //nolint:unconvert // the types differ between systems
	if free < p.SpoolLimit {
		s.add(Warning, "space", "%s has %s free, but limits.spool allows %s; a transaction that large would halt the relay",
			p.SpoolDir, quote.Bytes(free), quote.Bytes(p.SpoolLimit)).do("free some space, or lower limits.spool")
		return
	}
	s.add(OK, "space", "%s free, limits.spool allows %s", quote.Bytes(free), quote.Bytes(p.SpoolLimit))
}

// writable creates and removes a file, and adds an item with the result.
func writable(s *section, name, dir, key string) bool {
	f, err := os.CreateTemp(dir, ".outbox-relay-check-*")
	if err == nil {
		_, err = f.Write([]byte("x"))
		err = errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	switch {
	case err == nil:
		s.add(OK, name, "%s can be written", dir)
		return true
	case errors.Is(err, fs.ErrNotExist):
		s.add(Failed, name, "%s does not exist", dir).
			do("create it and let the relay's user write to it, or change "+key, mkdirCommand(dir))
	default:
		s.add(Failed, name, "%s cannot be written: %v", dir, cause(err)).
			do("let the relay's user write to it, or change " + key)
	}
	return false
}

func mkdirCommand(dir string) string {
	if strings.HasPrefix(dir, "-") {
		dir = "./" + dir
	}
	return "mkdir -p " + quote.Shell(dir)
}

// cause leaves out the name of the temporary file.
func cause(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}
