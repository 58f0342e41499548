package binlog

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
)

// This file keeps a new dump from silently leaving out transactions, and explains why a server refuses to send one.
//
// With MySQL GTIDs, the server chooses the file at which a dump starts. It can choose too late a file, and then leaves
// out unread transactions without any error. The Reader prevents that as follows:
//  1. Before each dump, startDump stores the result of firstUnreadFile in gtidState.unreadFile.
//  2. If the dump starts in a later file, checkFirstFile moves that name to gtidState.startFile and ends the dump.
//  3. The next startDump requests the dump with positionForFile(startFile), and clears both fields.
//  4. That dump repeats transactions that were already read. skipResentEvent ignores their events.
//
// With MariaDB and with file offsets, the Reader chooses the file itself, so steps 1 to 3 are not needed. It may still
// start before its position, and then needs step 4 too.

// Place holds a reader's coordinates in one server's binlog. The zero value means that they are unknown.
type Place struct {
	Server   gtid.UUID
	File     string
	Position uint64 // byte offset, between two events
	// Last is the last transaction read. Micros is its commit time in Unix microseconds, or 0 if that is unknown. Together
	// they are called the sample. If a server has another time for that GTID, the server has reused the GTID.
	Last   gtid.GTID
	Micros int64
}

// firstUnreadFile scans the binlog from the Reader's last coordinates to the first unread transaction, and returns the
// file of that transaction. It returns "" if there is none, or if the Reader has no usable coordinates on this server.
// The scan reveals two kinds of transactions that a dump would silently skip:
//
//   - A transaction without a GTID, in a file that has no unread GTID. firstUnreadFile returns a halt for it.
//   - The last transactions of a file that was rotated during XA PREPARE or XA COMMIT (seen in MySQL 8.0.33 and 9.7.4).
//     Each file begins with PREVIOUS_GTIDS, the set of all transactions in earlier files, and after such a rotation
//     that set can be incomplete. A dump starts at the newest file whose PREVIOUS_GTIDS the Reader has read in full,
//     which is then one file too late. checkFirstFile detects this.
func (r *Reader) firstUnreadFile(ctx context.Context, c *Conn, s *Server) (string, error) {
	location := r.gtids.location
	if location.File == "" || location.Server != s.UUID {
		return "", nil
	}

	pos := location.Position
	for file := location.File; file != ""; file = c.fileAfter(ctx, file) {
		// fileAfter may guess a name, so the loop must notice a file that does not exist. A real file has header events, so a
		// read from its start that yields nothing shows that. A read from a later offset may simply be at the file's end.
		empty := pos <= wire.FileStart
		for e, err := range c.events(ctx, file, pos) {
			if mysqlconn.Refused(err) {
				return "", nil // the file is gone or has no event at this offset, so nothing can be checked
			}
			if err != nil {
				return "", err
			}
			empty = false
			switch typ, info := e[eventType], e[eventInfo]; {
			case strings.HasPrefix(typ, "Anonymous"):
				return "", &SourceError{
					Reason: ReasonGTIDMode, Steps: problem.Hint(hintAnonymous), At: file + ":" + e[eventOffset],
					Missing: r.unreadThroughFile(ctx, c, file),
					Detail: fmt.Sprintf("the binlog of the server at %s holds a transaction without GTID at %s:%s, "+
						"which MySQL does not send to a client that reads by GTID", s.Address, file, e[eventOffset]),
				}
			case strings.HasPrefix(typ, "Gtid"):
				if g, ok := parseGTIDNext(info); ok && !r.gtids.seen.Contains(g) {
					return file, nil
				}
			}
		}

		if empty {
			break // there are no further files, even if fileAfter guesses more names
		}
		pos = wire.FileStart
	}
	return "", nil
}

// unreadThroughFile returns all unread transactions up to the end of a file. An operator must skip all of them to get
// past a file that the server refuses to send, because the dump avoids the file only if the Reader needs nothing from
// it. The result is nil if there are none or they cannot be determined. They are derived from the position at the start
// of the next file (positionBefore), so the result is also nil for the server's newest file.
func (r *Reader) unreadThroughFile(ctx context.Context, c *Conn, file string) *gtid.Set {
	next := c.fileAfter(ctx, file)
	if next == "" {
		return nil
	}

	previous, err := c.positionBefore(ctx, r.gtids.seen.Kind(), next)
	if err != nil || r.gtids.seen.ContainsSet(previous) {
		return nil
	}
	return gtid.Minus(previous, r.gtids.seen)
}

// These patterns extract the file name from the text of MySQL's error 1236, with which the server ends a dump.
var (
	anonymousErrorPattern  = regexp.MustCompile(`anonymous transaction.* at file (?:.*[/\\])?([^/\\]+), position (\d+)`)
	unreadableErrorPattern = regexp.MustCompile(`the last event read from '(?:[^']*[/\\])?([^'/\\]+)'`)
)

// explainRefusal takes the error with which a server refused to send the rest of a file, and runs at the next connect
// to that server. It returns a copy that says what an operator would have to skip to continue. It sets Missing and At
// for a transaction without a GTID (an anonymous transaction), and only Missing for an event that the server cannot
// read. Any other refusal is copied unchanged. refusal.Err must be the server's error.
func (r *Reader) explainRefusal(ctx context.Context, c *Conn, refusal *SourceError) error {
	e := *refusal
	if at := anonymousErrorPattern.FindStringSubmatch(e.Err.Error()); at != nil {
		e.At, e.Missing = at[1]+":"+at[2], r.unreadThroughFile(ctx, c, at[1])
		// A Reader that uses file offsets does not need GTIDs. The server sends it the transaction once gtid_mode permits
		// that, so nothing has to be skipped.
		if r.gtids.seen.Kind() == gtid.KindFile {
			e.Retry = true
			_ = e.advise(problem.Steps{
				problem.Run(problem.Fix, "let the relay catch up with", "SET GLOBAL gtid_mode = ON_PERMISSIVE;"),
				problem.Do("once the relay has caught up, set gtid_mode to ON again"),
			})
		}
	} else if at := unreadableErrorPattern.FindStringSubmatch(e.Err.Error()); at != nil &&
		e.Reason == ReasonServerRefused {
		e.Missing = r.unreadThroughFile(ctx, c, at[1])
	}
	return &e
}

// explainRemovedFiles handles a server whose oldest binlogs were removed from the disk without PURGE BINARY LOGS. Such
// a server still lists the files, with size 0, but cannot open them. If err can have that cause, the result is a halt
// that explains it. Otherwise the result is err.
//
// The halt has no Missing, so it cannot be skipped. Only the operator knows whether the files are gone for good, and
// confirms that by purging them.
func (c *Conn) explainRemovedFiles(ctx context.Context, err error) error {
	// A removed file causes one of two errors: the one with which the server ends a dump (codeSourceFatal), or "no such
	// file" from a query. If the error already has a more specific reason than a purge or a refusal, keep that reason.
	sent, ok := errors.AsType[*wire.ServerError](err)
	endedDump := ok && sent.Code == codeSourceFatal
	if !endedDump && !mysqlconn.HasCode(err, codeNoFile) {
		return err
	}
	if e, ok := errors.AsType[*SourceError](err); ok && e.Reason != ReasonPurged && e.Reason != ReasonServerRefused {
		return err
	}

	// firstOnDisk is the first file that is still on the disk. It is 0 if no file was removed, and -1 if no such file is
	// listed.
	files, _ := c.binlogs(ctx)
	firstOnDisk := slices.IndexFunc(files, func(f binlogFile) bool { return f.size > 0 })
	if firstOnDisk <= 0 {
		return err
	}

	return &SourceError{
		Reason: ReasonPurged, Retry: true,
		Detail: fmt.Sprintf("the server at %s lists binlogs before %s, but cannot open them",
			c.Login().At(), files[firstOnDisk].name),
		Steps: problem.Steps{
			problem.Do("put the binlog files back"),
			problem.Run(problem.Fix, "if they were deleted, or copied to source.binlog_dir, remove them from that server's "+
				"list, after which the relay either continues or reports which transactions are missing",
				"PURGE BINARY LOGS TO "+quoteFileName(files[firstOnDisk].name)+";"),
		},
	}
}

// parseGTIDNext parses the GTID in `SET @@SESSION.GTID_NEXT= '…'`.
func parseGTIDNext(info string) (gtid.GTID, bool) {
	_, rest, _ := strings.Cut(info, "'")
	text, _, ok := strings.Cut(rest, "'")
	if !ok {
		return gtid.GTID{}, false
	}
	g, err := gtid.Parse(text)
	return g, err == nil
}

// errDumpSkipped ends a dump that started too late. The Reader reconnects, and the next dump starts at the file of the
// first unread transaction.
var errDumpSkipped = errors.New("the dump skipped unread transactions; requesting it again from an earlier file")

// checkFirstFile is called whenever a dump enters a file. It clears unreadFile, so only the dump's first file is
// checked. If that file comes after unreadFile, it sets the start of the next dump and returns errDumpSkipped.
func (r *Reader) checkFirstFile(file string) error {
	unread := r.gtids.unreadFile
	r.gtids.unreadFile = ""
	if unread == "" || binlogNumber(file) <= binlogNumber(unread) {
		return nil
	}

	r.gtids.startFile = unread
	return errDumpSkipped
}

// reportUnlistedFiles is called when a dump enters a file, and reports a possible loss if a file number was left out.
// The server sends only the files in its binlog index, and reports no error if an operator has removed entries from the
// index. A missing number does not halt the Reader, because it can be harmless: a server that finds an unrelated file
// with a higher number at startup continues after that number.
func (r *Reader) reportUnlistedFiles(file string) {
	number := binlogNumber(file)
	// nextFile is the number that should follow the previous file, and is 0 at the first file of a dump.
	if next := r.dump.nextFile; next != 0 && number > next {
		r.reportLoss(&loss.Loss{
			Reason: loss.Purged, From: r.lastCommit(),
			Detail: fmt.Sprintf("the server at %s does not list its binlog number %06d, and went on with %s",
				r.dump.server.Address, next, file),
		})
	}
	r.dump.nextFile = number + 1
}

// positionForFile returns the GTID set with which to request a dump that starts at file or earlier. The set has the
// transactions before the file that were read. It also has all purged transactions, because the server refuses a dump
// that would need one of them.
func (r *Reader) positionForFile(ctx context.Context, c *Conn, s *Server, file string) (*gtid.Set, error) {
	before, err := c.previousGTIDs(ctx, file)
	if err != nil {
		return nil, err
	}

	set := gtid.Intersect(before, r.gtids.seen)
	set.AddSet(s.Purged)
	return set, nil
}

// skipResentEvent skips an event of a transaction that the Reader has already read and has received again.
//
// The event is inspected only to find the end of the transaction. Without BEGIN or XA START, the transaction consists
// of a single statement or incident. A payload event contains a whole compressed transaction, so it always ends the
// transaction.
func (r *Reader) skipResentEvent(ev *wire.Event) error {
	g := &r.current
	switch ev.Type {
	case event.TypeXID, event.TypeXAPrepare, event.TypeTransactionPayload:
		if err := ev.Skip(); err != nil {
			return err
		}
		r.endResentTx()
		return nil
	case event.TypeIncident:
		if !g.begun {
			r.endResentTx()
		}
	case event.TypeQuery, event.TypeQueryCompressed:
		q, err := r.parseQuery(ev)
		if err != nil {
			return err
		}
		switch event.Classify(q.Text) {
		case event.StatementBegin:
			g.begun = true
		case event.StatementCommit, event.StatementRollback:
			r.endResentTx()
		case event.StatementXA:
			x, err := event.ParseXAStatement(q.Text)
			if err != nil {
				return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
			}
			switch x.Verb {
			case event.XAStart:
				g.begun = true
			case event.XACommit, event.XARollback:
				r.endResentTx()
			}
		default:
			if !g.begun {
				r.endResentTx()
			}
		}
		return nil
	}
	return ev.Skip()
}

// endResentTx ends a transaction that was received again. It does not reset the Reader's count of failures, because
// every connection might fail right after the same resent transaction.
func (r *Reader) endResentTx() {
	// With file offsets or on MariaDB, a transaction covers more numbers than its GTID (see flavor.extraNumbers). If an
	// operator has skipped the transaction, the position has only the GTID, and the other numbers would look unread
	// forever.
	if g := &r.current; g.hasExtraNumbers {
		r.addWithoutRows(setOf(single(g.gtid), r.flavor.extraNumbers()))
	} else if !r.gtids.seen.Contains(g.gtid) {
		r.addWithoutRows(setOf(single(g.gtid)))
	}

	r.current.open, r.current.resent = false, false
	r.current.maps = r.current.maps[:0]
}
