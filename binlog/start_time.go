package binlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
)

// This file finds the position at a time. The binlog has no index by time, so a binary search over the creation times
// of its files picks a file, and a scan from the head of that file finds the transaction. Two things could make the
// result too late, and so skip rows. A file's creation time can be misleading (see seek), and the binlog may not reach
// back to the time at all (see headReaching).

// PositionAt returns the position before the first transaction that committed at t or later. It usually reads up to
// one binlog file. If that time is purged, the error is a *SourceError.
func (c *Conn) PositionAt(ctx context.Context, s *Server, t time.Time) (*gtid.Set, error) {
	const noSlack = 0
	return c.seek(ctx, s, t, noSlack, func(at scanPoint) bool { return at.open && committedSince(at.commitMicros, t) })
}

// committedSince reports whether a commit time is t or later. Some servers log whole seconds, so a time without a
// fraction also counts if it is the second of t.
func committedSince(micros int64, t time.Time) bool {
	return micros >= t.UnixMicro() || micros == t.Unix()*1e6
}

// seek returns the position before the first transaction for which reached is true, which is expected at the time t.
// The scan that finds the transaction starts at least slack before t, if the binlog goes back that far.
//
// A file's creation time is when the statement began that filled the file before, which can be long before that
// statement's commit. So a scan proves nothing until it has passed a transaction that is too early. For example:
//  1. A statement runs from 11:50 to 12:05 and fills binlog.000007, so binlog.000008 is dated 11:50.
//  2. A search for 12:00 starts in binlog.000008. Its first transaction committed at 12:06, so the scan passes none.
//  3. The search goes back to binlog.000007. It passes the transactions before 12:00, and stops at the next one.
func (c *Conn) seek(
	ctx context.Context, s *Server, t time.Time, slack time.Duration, reached func(scanPoint) bool,
) (*gtid.Set, error) {
	passedOne := false // the latest scan has passed a transaction
	scan := func(head *fileHead) (*gtid.Set, error) {
		passedOne = false
		return c.scanAfter(ctx, s, head.position, func(at scanPoint) bool {
			stop := reached(at)
			passedOne = passedOne || at.open && !stop
			return stop
		})
	}

	head, err := c.headReaching(ctx, s, t)
	if err != nil {
		return nil, err
	}
	position, err := scan(head)
	if err != nil {
		return nil, err
	}

	limit, withSlack := t, t.Add(-slack) // head was requested for a file that was begun before limit
	for {
		atOldestFile := !head.begunBefore(limit) // there was no such file, so the search cannot go back any further
		startedEarlyEnough := passedOne && head.begunBefore(withSlack)
		if atOldestFile || startedEarlyEnough {
			return position, nil
		}

		limit = withSlack
		if !passedOne {
			limit = time.Unix(int64(head.created), 0) // go back by one file
		}
		var earlier *gtid.Set
		if head, err = c.headBefore(ctx, s, limit); err == nil {
			earlier, err = scan(head)
		}
		switch {
		case errors.As(err, new(*SourceError)): // nothing earlier can be read
			return position, nil
		case err != nil:
			return nil, err
		case !earlier.ContainsSet(position): // without an earlier file, the search may have started after a hole
			position = earlier
		}
	}
}

// headReaching is headBefore for a start that must miss nothing since t. It returns a *SourceError if a transaction
// from before the head may have committed at t or later: one that is purged, came with a backup, or has no GTID.
func (c *Conn) headReaching(ctx context.Context, s *Server, t time.Time) (*fileHead, error) {
	backup, err := c.restoredBackup(ctx, s)
	if err != nil {
		return nil, err
	}

	for before := t; ; {
		head, err := c.headBefore(ctx, s, before)
		if err != nil {
			return nil, err
		}

		// The head is early enough if nothing precedes it, or if all that precedes it committed before t.
		complete := backup.completeAfter(head)
		nothingPrecedes := head.first && !backup.precedes(head)
		earlyEnough := nothingPrecedes || complete.Unix() < t.Unix()
		skipsAnonymous := int64(head.anonymousUntil) >= t.Unix()
		if earlyEnough && !skipsAnonymous {
			return head, nil
		}

		// An earlier file does not help if it has no GTIDs, or if this one is already the oldest.
		if skipsAnonymous || !head.begunBefore(before) {
			reach := "reaches back"
			if skipsAnonymous {
				reach = "has GTIDs only back"
			}
			return nil, &SourceError{
				Reason: ReasonPurged, Retry: true,
				Detail: fmt.Sprintf("the binlog of the server at %s %s to %s, not to %s", s.Address, reach,
					complete.Add(time.Second).UTC().Format(time.RFC3339), t.UTC().Format(time.RFC3339)),
				Steps: problem.Hint(
					"copy any purged binlog files into source.binlog_dir; otherwise use that time or a later one, " +
						"or use source.start: snapshot, which publishes the rows that are still in the tables"),
			}
		}
		before = time.Unix(int64(head.created), 0) // the archive may have the files of the backup's server
	}
}

// headBefore returns the head of the newest file that was begun before t, on the server or in Login.BinlogDir. If there
// is none, it returns that of the oldest.
func (c *Conn) headBefore(ctx context.Context, s *Server, t time.Time) (*fileHead, error) {
	created := map[string]uint32{}
	file, found, err := c.newestFileWhere(ctx, func(file string) (_ bool, err error) {
		created[file], err = c.fileCreated(ctx, s, file)
		return int64(created[file]) < t.Unix(), err
	})
	if err != nil {
		return nil, err
	}

	// A position of file offsets always has purged bytes, because its numbers begin before binlog.000001. So there only
	// the file's number shows whether anything was purged.
	hasFirstFile := s.Purged.Kind() == gtid.KindFile && binlogNumber(file) <= 1
	purged := !s.Purged.IsEmpty() && !hasFirstFile
	// If all of the server's files are too new, the archive may have an older one.
	if !found && purged {
		if head, err := c.archiveHeadBefore(ctx, s, t); head != nil || err != nil {
			return head, err
		}
	}

	position, err := c.positionBefore(ctx, c.positionKind(s), file)
	if err != nil {
		return nil, err
	}
	position.AddSet(s.Purged)
	head := &fileHead{position: position, created: created[file], first: !found && !purged}
	head.anonymousUntil, err = c.anonymousUntil(ctx, s, position)
	return head, err
}

// OldestBinlogTime returns when the server's oldest binlog file was begun, rounded down to a second. The files
// of Login.BinlogDir count if they lead up to the server's. After a restore it is the second before the first write.
// Files from before a switch to GTIDs do not count.
func (c *Conn) OldestBinlogTime(ctx context.Context, s *Server) (time.Time, error) {
	backup, err := c.restoredBackup(ctx, s)
	if err != nil {
		return time.Time{}, err
	}
	if start, _ := c.archiveHeadBefore(ctx, s, time.Time{}); start != nil { // whatever needs the files reports an error
		return backup.completeAfter(start), nil
	}
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return time.Time{}, err
	}
	head := &fileHead{position: s.Purged}
	if head.created, err = c.fileCreated(ctx, s, files[0].name); err == nil {
		head.anonymousUntil, err = c.anonymousUntil(ctx, s, head.position)
	}
	return backup.completeAfter(head), err
}

// rewindSlack is how long before its time a rewind starts to look at every transaction. Commit times are not ordered:
// they are those of the first server, and a clock can be set back.
const rewindSlack = time.Hour

// PositionBefore is PositionAt for a rewind, which may start early but not late. Every transaction after the position
// is read again, so it precedes the first one that committed at t or later by any clock: that of its first server,
// that of s, or this host's. It usually reads an hour of the binlog and two more files.
func (c *Conn) PositionBefore(ctx context.Context, s *Server, t time.Time) (*gtid.Set, error) {
	// t is by this host's clock. If the server's clock is behind, its commit times are too, so t moves back by as much.
	asked := time.Now()
	c.ReadClock(ctx, s)
	if s.clock != 0 {
		t = t.Add(min(time.UnixMicro(s.clock).Sub(asked), 0))
	}

	position, err := c.seek(ctx, s, t, rewindSlack, func(at scanPoint) bool {
		return at.open && committedSince(max(at.commitMicros, at.immediateMicros), t)
	})
	if err != nil || !position.ContainsSet(s.Purged) {
		return position, err
	}

	// If even the oldest file was begun at t or later, the server has logged all its transactions since t, whatever their
	// commit times say. The rewind then starts at the head of that file.
	oldest, found, err := c.newestFileWhere(ctx, func(file string) (bool, error) {
		created, err := c.fileCreated(ctx, s, file)
		return int64(created) < t.Unix(), err
	})
	if err != nil || found {
		return position, err
	}
	return c.scanFrom(ctx, s, oldest, func(scanPoint) bool { return true })
}
