package binlog

import (
	"context"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/support/quote"
)

// fileHead is the head of a file, as a place to start reading.
type fileHead struct {
	position *gtid.Set
	created  uint32 // seconds since 1970
	first    bool   // no binlog precedes it
	// anonymousUntil is the last second of the transactions without GTIDs that reading from here passes, or 0.
	anonymousUntil uint32
}

func (h *fileHead) begunBefore(t time.Time) bool { return int64(h.created) < t.Unix() }

// archiveBefore returns Login.BinlogDir with only the files that precede the binlog of s, and the unreadable ones.
func (c *Conn) archiveBefore(ctx context.Context, s *Server) (a *archive, unreadable []*archivedFile, err error) {
	a = new(archive)
	if c.login().BinlogDir == "" || s.Purged.IsEmpty() {
		return a, nil, nil
	}
	if err = a.refresh(ctx, c, s, c.positionKind(s), gtid.Origin{}); binlogfile.Inaccessible(err) {
		return nil, nil, &SourceError{
			Reason: ReasonPurged, Retry: true, Err: err, Detail: "source.binlog_dir cannot be read",
			Hint: "give the relay's user read access to the directory, or remove source.binlog_dir and restart",
		}
	} else if err != nil {
		return nil, nil, err
	}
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

// archiveHeadBefore returns the newest file of Login.BinlogDir that was begun before t, or that no binlog precedes. If
// there is none, and for the zero time, it returns the first of the files that lead to the server's binlog without a
// missing number. It returns nil if the directory adds nothing to the server's binlog. Only reading proves that the
// files are complete.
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
			return oldest, nil // reading from it names the missing file
		}
	}
	return start, err
}

// archiveEarliest returns the oldest file of Login.BinlogDir, whatever is missing after it, or nil. It returns an error
// if an earlier one cannot be read.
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
				Hint:   "replace the file with a copy that the relay can read, or remove the file to start without its rows",
			}
		}
	}
	return a.headOf(ctx, first, s), nil
}

// headOf returns the head of a file, or nil for none.
func (a *archive) headOf(ctx context.Context, f *archivedFile, s *Server) *fileHead {
	if f == nil {
		return nil
	}
	start := &fileHead{position: a.positionBefore(f, s), created: f.precededUntil(), anonymousUntil: a.anonymousUntil(ctx, f)}
	if a.kind == gtid.KindFile {
		start.first = f.Number == 1
		start.position.AddRange(gtid.Origin{Server: s.UUID, File: uint32(f.Number), Created: f.Created}.Range())
	} else {
		start.position.AddSet(a.unarchived)
		start.first = start.position.IsEmpty()
	}
	return start
}

// precedesServer reports whether the server itself wrote the file before its oldest one.
func (a *archive) precedesServer(f *archivedFile) bool {
	return a.precedesByNumber(f) && f.Created <= a.oldest.Created
}

// oldestContiguous returns the oldest of the files that lead to the server's binlog without a hole, or nil. It walks back
// from the server's oldest binlog. Where one server's files begin, it continues with those of another server, such as a
// former primary, if they reach that far.
func (a *archive) oldestContiguous(ctx context.Context) (first *archivedFile, err error) {
	for at := a.serverOldestFile(); ; at = first {
		earlier := func(f *archivedFile) bool { return f.ServerID == at.ServerID && f.Number < at.Number }
		before := a.find(func(f *archivedFile) bool {
			return follows(at.File, f.File) && (first == nil || f.count <= first.count)
		})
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

// findPredecessor returns a file that starts before next and has all the transactions up to it, or nil. It reads only the last
// such file of each server.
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

// precededUntil returns the last second in which a transaction before the file may have committed.
func (f *archivedFile) precededUntil() uint32 { return max(f.Created, f.backupUntil) }
