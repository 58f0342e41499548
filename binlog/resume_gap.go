package binlog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
)

// Place is a reader's coordinates in one server's binlog. The zero value means unknown.
type Place struct {
	Server   gtid.UUID
	File     string
	Position uint64 // byte offset, between two events
	// Last is the last transaction read, and Micros its commit time, which distinguishes it from another transaction
	// with the same GTID. Micros is 0 if unknown.
	Last   gtid.GTID
	Micros int64
}

// eventsPerQuery is the page size of SHOW BINLOG EVENTS. It is small because each event may hold a statement.
const eventsPerQuery = 20

// firstUnreadFile scans the binlog from the Reader's last coordinates on this server to the first unread transaction.
// It returns that transaction's file, or "" if there is none. This reveals what a dump would silently skip:
//
//   - Transactions without GTIDs, in a file that has nothing else for the Reader. They are an error.
//   - Transactions that the next file's PREVIOUS_GTIDS lacks, after a rotation during XA PREPARE or XA COMMIT (8.0.33
//     and 9.7.4). A dump starts at the last file whose PREVIOUS_GTIDS the Reader has in full, which is then one file
//     too late. See checkFirstFile.
func (r *Reader) firstUnreadFile(ctx context.Context, c *Conn, s *Server) (string, error) {
	location := r.gtids.location
	if location.File == "" || location.Server != s.UUID {
		return "", nil
	}
	for file, pos := location.File, location.Position; file != ""; file, pos = c.fileAfter(ctx, file), wire.FileStart {
		empty := pos <= wire.FileStart
		for e, err := range c.events(ctx, file, pos) {
			if mysqlconn.Refused(err) {
				return "", nil // the file is gone or has no event at this offset, so nothing can be checked
			}
			if err != nil {
				return "", err
			}
			empty = false
			switch typ, info := e[2], e[5]; {
			case strings.HasPrefix(typ, "Anonymous"):
				return "", &SourceError{
					Reason: ReasonGTIDMode, Hint: hintAnonymous, At: file + ":" + e[1], Missing: r.unreadThroughFile(ctx, c, file),
					Detail: fmt.Sprintf("the binlog of the server at %s holds a transaction without GTID at %s:%s, "+
						"which MySQL does not send to a client that reads by GTID", s.Address, file, e[1]),
				}
			case strings.HasPrefix(typ, "Gtid"):
				if g, ok := parseGTIDNext(info); ok && !r.gtids.seen.Contains(g) {
					return file, nil
				}
			}
		}
		if empty {
			break
		}
	}
	return "", nil
}

// events yields the events of a file from an offset, as rows of SHOW BINLOG EVENTS. An error ends them.
func (c *Conn) events(ctx context.Context, file string, from uint64) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		for pos := strconv.FormatUint(max(from, wire.FileStart), 10); ; {
			query := fmt.Sprintf("SHOW BINLOG EVENTS IN %s FROM %s LIMIT %d", quoteFileName(file), pos, eventsPerQuery)
			rows, err := c.Rows(ctx, lookupTimeout, mysqlsession.Unlimited(c.GetServerVersion(), query))
			if err != nil {
				yield(nil, fmt.Errorf("reading the binlog after %s:%s: %w", file, pos, err))
				return
			}
			for _, e := range rows {
				pos = e[4]
				if !yield(e, nil) {
					return
				}
			}
			if len(rows) < eventsPerQuery {
				return
			}
		}
	}
}

// unreadThroughFile returns the unread transactions up to the end of a file; nil if there are none or they are unknown. A
// dump refuses a file that has a transaction without a GTID, so it can continue only if it needs nothing from there.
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

// These patterns extract the file from the text of error 1236.
var (
	anonymousErrorPattern  = regexp.MustCompile(`anonymous transaction.* at file (?:.*[/\\])?([^/\\]+), position (\d+)`)
	unreadableErrorPattern = regexp.MustCompile(`the last event read from '(?:[^']*[/\\])?([^'/\\]+)'`)
)

// explainRefusal adds what would have to be skipped to a server's refusal to send the rest of a file.
func (r *Reader) explainRefusal(ctx context.Context, c *Conn, refusal *SourceError) error {
	e := *refusal
	if at := anonymousErrorPattern.FindStringSubmatch(e.Err.Error()); at != nil {
		e.At, e.Missing = at[1]+":"+at[2], r.unreadThroughFile(ctx, c, at[1])
		if r.gtids.seen.Kind() == gtid.KindFile {
			e.Retry = true
			_ = e.advise(problem.Steps{
				problem.Run(problem.Fix, "let the relay catch up with", "SET GLOBAL gtid_mode = ON_PERMISSIVE;"),
				problem.Do("once the relay has caught up, set gtid_mode to ON again"),
			})
		}
	} else if at := unreadableErrorPattern.FindStringSubmatch(e.Err.Error()); at != nil && e.Reason == ReasonServerRefused {
		e.Missing = r.unreadThroughFile(ctx, c, at[1])
	}
	return &e
}

// binlogFile is one of a server's binlogs.
type binlogFile struct {
	name string
	size int64 // bytes
}

// binlogs returns the server's binlog files, oldest first. It needs REPLICATION CLIENT.
func (c *Conn) binlogs(ctx context.Context) ([]binlogFile, error) {
	rows, err := c.Rows(ctx, lookupTimeout, "SHOW BINARY LOGS")
	if err != nil {
		return nil, fmt.Errorf("listing the binlog files: %w", err)
	}
	files := []binlogFile{}
	for _, row := range rows {
		size, err := strconv.ParseInt(row[1], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("size of binlog %s: %w", row[0], err)
		}
		files = append(files, binlogFile{row[0], size})
	}
	return files, nil
}

// explainRemovedFiles replaces the error of a server that cannot read a binlog with a halt, if its oldest files were removed
// without PURGE. Only the operator knows that they are gone for good, so nothing can be skipped until they are purged.
func (c *Conn) explainRemovedFiles(ctx context.Context, err error) error {
	sent, ok := errors.AsType[*wire.ServerError](err)
	if (!ok || sent.Code != codeSourceFatal) && !mysqlconn.HasCode(err, codeNoFile) {
		return err
	}
	if e, ok := errors.AsType[*SourceError](err); ok && e.Reason != ReasonPurged && e.Reason != ReasonServerRefused {
		return err
	}
	files, _ := c.binlogs(ctx)
	kept := slices.IndexFunc(files, func(f binlogFile) bool { return f.size > 0 })
	if kept <= 0 {
		return err
	}
	return &SourceError{
		Reason: ReasonPurged, Retry: true,
		Detail: fmt.Sprintf("the server at %s lists binlogs before %s, but cannot open them",
			c.login().At(), files[kept].name),
		Hint: "put the binlog files back; if they were deleted, or copied to source.binlog_dir, run PURGE BINARY LOGS TO " +
			quoteFileName(files[kept].name) +
			" on that server, after which the relay either continues or reports which transactions are missing",
	}
}

// fileAfter returns the binlog that follows a file, or "". If the files cannot be listed, for example without
// REPLICATION CLIENT, it returns the name that the next one would have.
func (c *Conn) fileAfter(ctx context.Context, file string) string {
	files, err := c.binlogs(ctx)
	if err != nil {
		return fmt.Sprintf("%s%06d", file[:strings.LastIndexByte(file, '.')+1], binlogNumber(file)+1)
	}
	for i, f := range files {
		if f.name == file && i+1 < len(files) {
			return files[i+1].name
		}
	}
	return ""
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

// quoteFileName returns a file name as an SQL string literal.
func quoteFileName(file string) string { return "'" + strings.ReplaceAll(file, "'", "''") + "'" }

// errDumpSkipped ends a dump that started after unread transactions. The next one starts at their file.
var errDumpSkipped = errors.New("the dump skipped unread transactions; requesting it again from an earlier file")

// checkFirstFile returns errDumpSkipped if a new dump starts in a file after that of the first unread transaction.
func (r *Reader) checkFirstFile(file string) error {
	unread := r.gtids.unreadFile
	r.gtids.unreadFile = ""
	if unread == "" || binlogNumber(file) <= binlogNumber(unread) {
		return nil
	}
	r.gtids.startFile = unread
	return errDumpSkipped
}

// reportUnlistedFiles is called when a dump enters a file. The server follows its index, and says nothing if an operator
// has taken files out of that. It is no halt, because a stray file also makes a starting server leave out numbers.
func (r *Reader) reportUnlistedFiles(file string) {
	number := binlogNumber(file)
	if next := r.dump.nextFile; next != 0 && number > next {
		r.lose(&loss.Loss{
			Reason: loss.Purged, From: r.lastCommit(),
			Detail: fmt.Sprintf("the server at %s does not list its binlog number %06d, and went on with %s",
				r.dump.server.Address, next, file),
		})
	}
	r.dump.nextFile = number + 1
}

// binlogNumber returns the number in a binlog file's name, which orders the files.
func binlogNumber(file string) uint64 {
	n, _ := strconv.ParseUint(file[strings.LastIndexByte(file, '.')+1:], 10, 64)
	return n
}

// positionForFile returns a set that makes a dump start at file or earlier: the part of its PREVIOUS_GTIDS that was
// read, plus what the server has purged.
func (r *Reader) positionForFile(ctx context.Context, c *Conn, s *Server, file string) (*gtid.Set, error) {
	set, err := c.previousGTIDs(ctx, file)
	if err != nil {
		return nil, err
	}
	set.Subtract(gtid.Minus(set, r.gtids.seen))
	set.AddSet(s.Purged)
	return set, nil
}

// previousGTIDs returns the transactions that a file lists as preceding it.
func (c *Conn) previousGTIDs(ctx context.Context, file string) (*gtid.Set, error) {
	rows, err := c.Rows(ctx, lookupTimeout, "SHOW BINLOG EVENTS IN "+quoteFileName(file)+" LIMIT 3")
	if err != nil {
		return nil, fmt.Errorf("reading the start of %s: %w", file, err)
	}
	for _, e := range rows {
		switch e[2] {
		case "Previous_gtids":
			return gtid.ParseSet(e[5])
		case "Gtid_list":
			return parseMariaDBState(e[5])
		}
	}
	return new(gtid.Set), nil
}

// skipResentEvent handles an event of a transaction that was already read, and is resent because the dump started early.
func (r *Reader) skipResentEvent(ev *wire.Event) error {
	g := &r.group
	switch ev.Type {
	case event.TypeXID, event.TypeXAPrepare, event.TypeTransactionPayload:
		if err := ev.Skip(); err != nil {
			return err
		}
		r.endResentGroup()
		return nil
	case event.TypeIncident:
		if !g.begun {
			r.endResentGroup()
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
			r.endResentGroup()
		case event.StatementXA:
			x, err := event.ParseXAStatement(q.Text)
			if err != nil {
				return fmt.Errorf("%w: %w", wire.ErrCorrupt, err)
			}
			switch x.Verb {
			case event.XAStart:
				g.begun = true
			case event.XACommit, event.XARollback:
				r.endResentGroup()
			}
		default:
			if !g.begun {
				r.endResentGroup()
			}
		}
		return nil
	}
	return ev.Skip()
}

// endResentGroup ends a resent group. That is not progress: every connection may fail right after it.
func (r *Reader) endResentGroup() {
	if g := &r.group; g.wide { // an operator's skip adds only the GTID
		r.pass(setOf(single(g.gtid), r.flavor.rest()))
	} else if !r.gtids.seen.Contains(g.gtid) {
		r.pass(setOf(single(g.gtid)))
	}
	r.group.open, r.group.known = false, false
	r.group.maps = r.group.maps[:0]
}
