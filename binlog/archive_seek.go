package binlog

import (
	"context"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// A first position at earliest or at a time may lie in binlogs that the server has purged, if the archive has copies of
// them. This file finds the archived file at whose head such a start begins. It looks mainly at the files' headers, so
// it cannot promise that the files are complete. A Reader finds that out, and halts at a missing file.
//
// For example, the archive has the files 3, 5 and 6, and the server's oldest binlog is 7. archiveEarliest returns the
// head of 3, from which a Reader halts at the missing 4. oldestContiguous returns 5.

// fileHead is the head of a file, as a place to start reading.
type fileHead struct {
	position *gtid.Set
	created  uint32 // seconds since 1970
	first    bool   // the file is the very first binlog, so nothing before it was purged
	// anonymousUntil is the last second of the transactions without GTIDs that a start at this head skips, or 0.
	anonymousUntil uint32
}

func (h *fileHead) begunBefore(t time.Time) bool { return int64(h.created) < t.Unix() }

// archiveBefore lists Login.BinlogDir, and keeps only the usable files that precede the oldest binlog of s. The files
// whose headers cannot be read are returned separately.
func (c *Conn) archiveBefore(ctx context.Context, s *Server) (a *archive, unreadable []*archivedFile, err error) {
	a = new(archive)
	if c.Login().BinlogDir == "" || s.Purged.IsEmpty() {
		return a, nil, nil
	}
	if err = a.refresh(ctx, c, s, c.positionKind(s), gtid.Origin{}); binlogfile.Inaccessible(err) {
		return nil, nil, &SourceError{
			Reason: ReasonPurged, Retry: true, Err: err, Detail: "source.binlog_dir cannot be read",
			Steps: problem.Hint("give the relay's user read access to the directory, or remove source.binlog_dir and restart"),
		}
	} else if err != nil {
		return nil, nil, err
	}
	// A file that begins after all the purged transactions which the archive can supply adds nothing to the server's
	// binlog. The server's own earlier files are kept even then, because they show how far back in time the binlog is
	// complete.
	archived := gtid.Minus(s.Purged, a.unarchived)
	a.files = slices.DeleteFunc(a.files, func(f *archivedFile) bool {
		if f.Err != nil {
			unreadable = append(unreadable, f)
		}
		if !f.usable() {
			return true
		}
		followsAllPurged := a.positionBefore(f, s).ContainsSet(archived)
		return followsAllPurged && !a.precedesServer(f)
	})
	return a, unreadable, nil
}

// archiveHeadBefore returns the head of the archived file at which a search for t starts, or nil if the archive adds
// nothing to the server's binlog. It takes the first of these that exists:
//  1. The newest file that was begun before t.
//  2. The very first binlog, unless t is zero. Nothing precedes that file, so it is early enough for any time.
//  3. The oldest file from which the files lead to the server's binlog without a hole.
func (c *Conn) archiveHeadBefore(ctx context.Context, s *Server, t time.Time) (*fileHead, error) {
	a, _, err := c.archiveBefore(ctx, s)
	if err != nil {
		return nil, err
	}
	if f := a.find(func(f *archivedFile) bool { return int64(f.precededUntil()) < t.Unix() }); f != nil {
		return a.headOf(ctx, f, s), nil
	}
	first, err := a.oldestContiguous(ctx)
	start := a.headOf(ctx, first, s)
	reachesFirstBinlog := start != nil && start.first
	if err == nil && !t.IsZero() && len(a.files) > 0 && !reachesFirstBinlog {
		if oldest := a.headOf(ctx, a.files[len(a.files)-1], s); oldest.first {
			return oldest, nil // files are missing after it, and the scan's error will say which
		}
	}
	return start, err
}

// archiveEarliest returns the head of the oldest archived file, even if files are missing after it, or nil if there is
// none. It fails if an unreadable file has a lower number, because the start would silently leave out that file's rows.
func (c *Conn) archiveEarliest(ctx context.Context, s *Server) (*fileHead, error) {
	a, unreadable, err := c.archiveBefore(ctx, s)
	if err != nil {
		return nil, err
	}
	var first *archivedFile
	number := a.oldest.Number
	if len(a.files) > 0 {
		first = a.files[len(a.files)-1]
		number = first.Number
	}
	for _, f := range unreadable {
		if f.Number < number {
			return nil, &SourceError{
				Reason: ReasonPurged, Retry: true, Err: f.Err,
				Detail: "source.start: earliest would leave out " + quote.Terminal(f.Name) + " in source.binlog_dir",
				Steps: problem.Hint(
					"replace the file with a copy that the relay can read, or remove the file to start without its rows"),
			}
		}
	}
	return a.headOf(ctx, first, s), nil
}

// headOf returns the head of f, or nil if f is nil.
func (a *archive) headOf(ctx context.Context, f *archivedFile, s *Server) *fileHead {
	if f == nil {
		return nil
	}
	start := &fileHead{position: a.positionBefore(f, s), created: f.precededUntil()}
	start.anonymousUntil = a.anonymousUntil(ctx, f)
	if a.kind == gtid.KindFile {
		start.first = f.Number == 1
		// An offset is valid in only one binlog, so the position must identify the server and the file.
		start.position.AddRange(gtid.Origin{Server: s.UUID, File: uint32(f.Number), Created: f.Created}.Range())
	} else {
		// No file has these transactions, so a position without them would halt at a gap that cannot be filled.
		start.position.AddSet(a.unarchived)
		start.first = start.position.IsEmpty()
	}
	return start
}

// precedesServer reports whether the server itself wrote the file before its oldest one.
func (a *archive) precedesServer(f *archivedFile) bool {
	return a.precedesByNumber(f) && f.Created <= a.oldest.Created
}

// oldestContiguous returns the oldest of the files that lead to the server's binlog without a hole, or nil. It walks
// back from the server's oldest binlog. Where one server's files begin, it continues with those of another server, such
// as a former primary, if they reach that far.
func (a *archive) oldestContiguous(ctx context.Context) (first *archivedFile, err error) {
	for at := a.serverOldestFile(); ; at = first {
		earlier := func(f *archivedFile) bool { return f.ServerID == at.ServerID && f.Number < at.Number }
		// Prefer the same server's file with the preceding number.
		before := a.find(func(f *archivedFile) bool {
			return follows(at.File, f.File) && (first == nil || f.count <= first.count)
		})
		// If that server has older files but not the preceding one, there is a hole. If it has none, another server's files
		// may continue the chain. File offsets cannot be compared between servers.
		if before == nil && a.kind != gtid.KindFile && a.find(earlier) == nil {
			if before, err = a.findPredecessor(ctx, at); err != nil {
				return nil, err
			}
		}
		if before == nil {
			return first, nil
		}
		first = before
	}
}

// findPredecessor returns a file of any server that starts before next and has all the transactions from its own head
// up to next, or nil. That takes a scan of the file, so only each server's last file before next is tried.
func (a *archive) findPredecessor(ctx context.Context, next *archivedFile) (*archivedFile, error) {
	last := map[uint32]uint64{} // the highest count of each server_id
	for _, f := range a.files {
		startsBeforeNext := next.File == &a.oldest || f.count < next.count
		superseded := f.count < last[f.ServerID] // a.files is sorted newest first
		if !startsBeforeNext || superseded {
			continue
		}
		last[f.ServerID] = f.count
		if err := a.ensureScanned(ctx, f); err != nil {
			return nil, err
		}
		between := gtid.Minus(gtid.Minus(next.needs, a.unarchived), f.needs)
		if f.contents.gtids.ContainsSet(between) {
			return f, nil
		}
	}
	return nil, nil
}

// precededUntil returns the last second in which a transaction before the file may have committed. That is the file's
// creation time, unless a backup was restored later.
func (f *archivedFile) precededUntil() uint32 { return max(f.Created, f.backupUntil) }
