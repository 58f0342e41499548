package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
)

// The archive is a directory with copies of binlog files (Login.BinlogDir), from which the Reader takes the
// transactions that the server has purged. The directory may mix the files of several servers, duplicates, and files
// from before a reset, so their names prove little. This file orders the files by the transactions that precede each
// one, and proposes the next file to read. archive_verify.go then checks that the proposed file belongs to the server's
// history.

// archive is the directory Login.BinlogDir as it relates to one server. It chooses the file to read next.
type archive struct {
	files []*archivedFile // newest first
	last  *archivedFile   // the file that was read last, or nil

	// These describe the server at the last refresh.
	login   mysqlconn.Login
	server  *Server
	kind    gtid.Kind // of the Reader's position
	purged  *gtid.Set
	logged  *gtid.Set       // what precedes its oldest binlog; unlike purged, without a restored backup
	oldest  binlogfile.File // its oldest binlog
	rotated bool            // the server began that binlog by a rotation, and not at a start
	newest  uint64          // the number of its newest binlog
	group   string          // its replication group
	// generated holds all GTIDs with the server's UUID, including those that the server has not used yet.
	generated *gtid.Set
	// reissued holds the purged transactions that the server has generated since a reset which the files show, or is nil.
	reissued *gtid.Set
	// unarchived holds the purged transactions that are not in logged, so they came with a data backup. It leaves out
	// those that an archived file is seen to hold.
	unarchived *gtid.Set

	noSample bool // the position has no commit time that would reveal a file from before a reset
}

// archivedFile is one file of the archive, with the results of reading it. These results are kept until the file
// changes, but each refresh computes the fields needs, count and foreign again. If File.Err is set, only the file's
// name can be relied on, and the field needs may be nil.
type archivedFile struct {
	*binlogfile.File

	needs       *gtid.Set // the purged transactions that precede the file, which the Reader must have first
	count       uint64    // the size of needs, or with file offsets the file's number; files are sorted by it
	backupUntil uint32    // if the file is the first after a restore, the last second that the backup may cover
	foreign     error     // why the file does not fit the server's other files, or nil
	beforeReset bool      // the server wrote it before a reset, so its reused GTIDs must not be read
	// unverifiedLoss is set if nothing shows that it leads to the server, and no hole would halt the Reader after it.
	unverifiedLoss *loss.Loss

	trusted bool            // it is known to continue the position's history
	end     *binlogfile.End // set once it was read to its closing event
	problem error           // why it was not read to the end, or nil; errForeign if a commit time differs
	// unlogged are the numbers that MariaDB is seen to have left out of the file, or nil. They count as purged.
	unlogged *gtid.Set

	replicated        *fileScan // see firstReplicated
	opening, contents *fileScan // scans up to its first transaction, and to its end; nil until they are needed
}

var errForeign = errors.New("is from another history")

func foreignBecause(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errForeign, fmt.Sprintf(format, args...))
}

// usable reports whether the file may belong to the server's history. A file that is merely cut off is still usable.
func (f *archivedFile) usable() bool {
	return f.Err == nil && f.foreign == nil && !errors.Is(f.problem, errForeign)
}

func (f *archivedFile) unread() bool { return f.usable() && f.end == nil && f.problem == nil }

// follows reports whether the file has the number after that of another file of the same server.
func follows(f, earlier *binlogfile.File) bool {
	return f.ServerID == earlier.ServerID && earlier.Number != 0 && f.Number == earlier.Number+1
}

// leadsTo reports whether a file with that end can have been followed by a file that was created at that time. After a
// rotation, the next file is created within a second. After a shutdown, it can be created at any time from a minute
// earlier, because the clock may have been corrected.
func leadsTo(end binlogfile.End, created uint32) bool {
	if end.Next == "" {
		return int64(created) >= int64(end.Time)-60
	}
	return created == end.Time || created == end.Time+1
}

// refresh lists the directory and compares the heads of its files with s, whose sets are aligned with the position.
func (a *archive) refresh(ctx context.Context, c *Conn, s *Server, kind gtid.Kind, origin gtid.Origin) error {
	known := map[*binlogfile.File]*archivedFile{}
	var earlier []*binlogfile.File
	for _, f := range a.files {
		known[f.File] = f
		earlier = append(earlier, f.File)
	}
	listed, err := binlogfile.List(ctx, c.Login().BinlogDir, earlier)
	if err != nil {
		return err
	}
	a.login, a.server = c.Login(), s
	a.kind = kind
	a.purged, a.generated = s.Purged, generatedBy(s.UUID)
	a.files = nil
	if kind == gtid.KindMySQL {
		a.group, _ = c.Query(ctx, queryTimeout, "SELECT @@global.group_replication_group_name") // only with the plugin
	}
	if err := a.readOldest(ctx, c, s); err != nil {
		return err
	}
	formerID := a.oldest.ServerID // server_id may have been changed since the position's file
	for _, f := range listed {
		if f.Err == nil && f.Number == uint64(origin.File) && f.Created == origin.Created {
			formerID = f.ServerID
		}
	}
	for _, file := range listed {
		f := cmp.Or(known[file], &archivedFile{File: file})
		a.files = append(a.files, f)
		if f.Err != nil {
			continue
		}
		f.unverifiedLoss = nil
		f.needs = gtid.Intersect(f.Before, s.Purged)
		f.count = f.needs.Count()
		if f.unlogged != nil {
			f.needs.AddSet(f.unlogged)
		}
		switch {
		case f.MariaDB != c.MariaDB():
			f.foreign = foreignBecause("MySQL and MariaDB cannot share one")
		case kind == gtid.KindFile:
			f.count = f.Number
			f.foreign = a.checkName(f, origin, formerID)
		default:
			f.foreign = checkBefore(f, s)
		}
	}
	logged, err := c.positionBefore(ctx, kind, a.oldest.Name)
	if err != nil {
		return err
	}
	a.logged, a.oldest.Before = logged, logged
	a.unarchived = gtid.Minus(s.Purged, logged)
	if kind == gtid.KindMySQL {
		if err := a.markFilesBeforeReset(ctx); err != nil {
			return err
		}
	}
	if err := a.accountForRestoredBackup(ctx, s); err != nil {
		return err
	}
	if err := a.placeRestoredFiles(ctx); err != nil {
		return err
	}
	slices.SortStableFunc(a.files, func(f, g *archivedFile) int {
		return cmp.Or(cmp.Compare(g.count, f.count), cmp.Compare(g.Created, f.Created), cmp.Compare(g.Number, f.Number))
	})
	return nil
}

// readOldest reads the head of the server's oldest binlog, apart from its GTIDs.
func (a *archive) readOldest(ctx context.Context, c *Conn, s *Server) error {
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return err
	}
	name := files[0].name
	a.oldest = binlogfile.File{Name: name, Number: binlogNumber(name)}
	a.newest = binlogNumber(files[len(files)-1].name)
	b, err := c.readFileHeader(ctx, s, name)
	a.oldest.ServerID, a.oldest.Created, a.rotated = b.serverID, b.created, b.rotated
	return err
}

// checkName returns why a file cannot be the one of its number in a position of file offsets, or nil.
func (a *archive) checkName(f *archivedFile, origin gtid.Origin, formerID uint32) error {
	switch {
	case f.Number == 0:
		return errors.New("has no binlog number in its name")
	case f.ServerID != a.oldest.ServerID && f.ServerID != formerID:
		return foreignBecause("server_id %d wrote it", f.ServerID)
	case f.Number == uint64(origin.File) && f.Created != origin.Created:
		return foreignBecause("the file that the relay read was begun at %s", secondsText(origin.Created))
	}
	return nil
}

// checkBefore returns why the transactions before a file cannot be those of the server, or nil. It is not enough that
// the server is missing some of them, because a former primary or a replica may have transactions of its own.
func checkBefore(f *archivedFile, s *Server) error {
	unknown := gtid.Minus(gtid.Minus(f.Before, s.Executed), s.Purged)
	if s.deleted != nil {
		unknown.Subtract(s.deleted)
	}
	sharesNothing := !unknown.IsEmpty() && unknown.Equal(f.Before)
	serverLacksItsOwn := len(s.newestOwnRanges(unknown, unknown)) > 0
	if sharesNothing || serverLacksItsOwn {
		return foreignBecause("it follows %s, which the server has not executed", unknown)
	}
	return nil
}

func secondsText(seconds uint32) string { return microsText(int64(seconds) * 1e6) }

func microsText(micros int64) string { return time.UnixMicro(micros).UTC().Format(time.RFC3339Nano) }

func (a *archive) find(match func(*archivedFile) bool) *archivedFile {
	if i := slices.IndexFunc(a.files, match); i >= 0 {
		return a.files[i]
	}
	return nil
}

// next returns an unread file whose needs are all in the position, or nil. With onlyOwn, the server must have written
// it.
func (a *archive) next(g *gtidState, onlyOwn bool) *archivedFile {
	if a.kind == gtid.KindFile {
		return a.nextByNumber(g.seen)
	}
	ready := func(f *archivedFile) bool {
		return f.usable() && (!onlyOwn || a.looksLikeOwnFile(f)) && g.seen.ContainsSet(f.needs)
	}

	// Continue with the successor of the last file if possible, because the link between the two proves its history.
	if last := a.last; last != nil && last.end != nil && last.trusted {
		if f := a.successor(last, func(f *archivedFile) bool { return follows(f.File, last.File) && ready(f) }); f != nil {
			return f
		}
	}

	// Otherwise consider only each server's newest ready file. Its older files have nothing that is still needed.
	var newest []*archivedFile // of each server, with their copies
	for _, f := range a.files {
		superseded := func(n *archivedFile) bool {
			return n.ServerID == f.ServerID && n.Number > f.Number && n.Created >= f.Created
		}
		if slices.ContainsFunc(newest, superseded) || !ready(f) {
			continue
		}
		newest = append(newest, f)
		if !f.unread() {
			continue
		}
		if start := a.backToPlace(f, g, ready); start != nil {
			return start
		}
	}
	return nil
}

// successor returns an unread file that matches and whose creation time fits the end of before, or nil. It marks that
// file as trusted, and rejects any matching file that it finds with another time.
func (a *archive) successor(before *archivedFile, match func(*archivedFile) bool) *archivedFile {
	for _, f := range a.files {
		switch {
		case !f.unread() || !match(f):
		case leadsTo(*before.end, f.Created):
			f.trusted = true
			return f
		default:
			f.problem = foreignBecause("it was begun at %s, but %s ended at %s",
				secondsText(f.Created), before.Name, secondsText(before.end.Time))
		}
	}
	return nil
}

// backToPlace steps back from f to the file in which the Reader stopped (g.location), as far as the archive has the
// files between. It returns f if no step is needed or possible, and nil if only a file of another history precedes.
//
// Reading that file again has two uses. It holds the last transaction read, whose commit time proves that the files
// belong to the position's history. And it may end with unread transactions that the header of f omits (see
// firstUnreadFile).
func (a *archive) backToPlace(f *archivedFile, g *gtidState, ready func(*archivedFile) bool) *archivedFile {
	_, number := binlogfile.SplitName(g.location.File)
	beginsAfterPlace := func(f *archivedFile) bool {
		listsSample := g.hasSample() && f.Before.Contains(g.location.Last)
		hasNextNumber := number != 0 && f.Number == number+1
		return listsSample || hasNextNumber
	}
	for beginsAfterPlace(f) {
		before := a.find(func(b *archivedFile) bool { return b.unread() && follows(f.File, b.File) && ready(b) })
		if before != nil {
			f = before
			continue
		}
		fitting := a.find(func(b *archivedFile) bool { return follows(f.File, b.File) && b.usable() })
		foreign := a.find(func(b *archivedFile) bool { return follows(f.File, b.File) && errors.Is(b.problem, errForeign) })
		if fitting == nil && foreign != nil {
			return nil
		}
		break
	}
	return f
}

// nextByNumber is next for a position of file offsets. Only a file's closing event shows that it is complete.
func (a *archive) nextByNumber(seen *gtid.Set) *archivedFile {
	number := resumeNumber(seen)
	if before := a.closed(number); before != nil {
		return a.successor(before, func(f *archivedFile) bool { return f.Number == number+1 })
	}
	return a.find(func(f *archivedFile) bool { return f.unread() && f.Number == number })
}

// closed returns the file of that number that was read to its closing event, or nil.
func (a *archive) closed(number uint64) *archivedFile {
	return a.find(func(f *archivedFile) bool { return f.usable() && f.end != nil && f.Number == number })
}

// resumeNumber returns the number of the file with the first unread byte of a position, or 1 if nothing was read.
func resumeNumber(position *gtid.Set) uint64 {
	at, ok := resumeOffset(position)
	if !ok {
		return 1
	}
	file, _ := at.Offset()
	return binlogNumber(file)
}

// finish records that a file was read to its closing event.
func (a *archive) finish(f *archivedFile, end binlogfile.End) {
	_, next := binlogfile.SplitName(end.Next)
	switch {
	case a.kind != gtid.KindFile:
	case end.Next != "" && next != f.Number+1:
		f.problem = foreignBecause("it is followed by number %d, so it was renamed", next)
	case f.Number+1 == a.oldest.Number:
		f.problem = a.checkEnd(f, end, &a.oldest)
	}
	if f.problem != nil {
		return
	}

	// The directory may hold copies of the file, which need not be read again.
	for _, same := range a.files {
		isCopy := same.unread() && f.Number != 0 && same.ServerID == f.ServerID && same.Number == f.Number &&
			same.Created == f.Created && same.Before.Equal(f.Before)
		if same == f || isCopy {
			same.end, same.trusted = &end, f.trusted
		}
	}
}

// checkEnd returns why a file with that end is not the one before next, or nil.
func (a *archive) checkEnd(f *archivedFile, end binlogfile.End, next *binlogfile.File) error {
	switch {
	case !leadsTo(end, next.Created):
		return foreignBecause("%s ended at %s, but %s was begun at %s",
			f.Name, secondsText(end.Time), next.Name, secondsText(next.Created))
	case end.Next == "" && next == &a.oldest && a.rotated:
		return foreignBecause("%s ended with a shutdown, but the server was running before it began %s", f.Name, next.Name)
	}
	return nil
}
