package binlog

import (
	"context"
	"math"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/problem/loss"
)

// A reset normally shows in the commit time of a transaction of the position. If the position is empty, or the server
// has purged all of it, only the binlog files are left to show it: their numbers have started again. Reading can go
// on from the position, but the transactions that were unread at the reset are gone.

// detectBinlogReset returns the possible loss of such a reset, or nil. A failure only leaves it unknown.
func (r *Reader) detectBinlogReset(ctx context.Context, c *Conn, s *Server, report *servercheck.Report) *loss.Loss {
	location, timed := r.gtids.location, r.servers.Timed
	var wasReset bool
	switch {
	case report.Galera(): // a state transfer starts the binlog again
	case timed.isFor(r.gtids.seen) && timed.wasTakenOn(s) && s.Purged.ContainsSet(r.gtids.seen):
		// This is newer than a sample: after a reset, the checkpoint keeps the old one until a transaction is read.
		wasReset = c.binlogFileWasReplaced(ctx, s, timed.File, 0, time.UnixMicro(timed.Micros))
	case r.gtids.hasSample():
		ownSampleWasPurged := location.Server == s.UUID && s.generates(location.Last.UUID) && s.Purged.Contains(location.Last)
		wasReset = ownSampleWasPurged &&
			(c.binlogFileWasReplaced(ctx, s, location.File, location.Position, time.Time{}) || r.fileStartsWithUnreadGTID(ctx, c))
	}
	if !wasReset {
		return nil
	}
	l := rewrittenLoss(s)
	l.From = r.lastCommit()
	return l
}

// binlogFileWasReplaced reports whether the server's binlog is not the one that had reached an offset of a file. If the time is not
// zero, the file existed by then.
func (c *Conn) binlogFileWasReplaced(ctx context.Context, s *Server, name string, offset uint64, existedAt time.Time) bool {
	files, err := c.listedBinlogs(ctx)
	if err != nil || name == "" {
		return false
	}
	for _, f := range files {
		if f.name != name {
			continue
		}
		if existedAt.IsZero() {
			return uint64(f.size) < offset || c.isInsideTransaction(ctx, s, name, offset)
		}
		created, err := c.fileCreated(ctx, s, name)
		return err == nil && int64(created) > existedAt.Unix()
	}
	newest := files[len(files)-1].name
	sameBase := strings.TrimRight(newest, "0123456789") == strings.TrimRight(name, "0123456789")
	return sameBase && binlogNumber(newest) < binlogNumber(name)
}

// isInsideTransaction reports whether an offset is known not to lie between transactions, as in a new file of the same
// name that has grown past it.
func (c *Conn) isInsideTransaction(ctx context.Context, s *Server, name string, offset uint64) bool {
	if offset <= wire.FileStart || offset > math.MaxUint32 {
		return false
	}
	between, _, err := c.inspectOffset(ctx, s, name, offset)
	return err == nil && !between
}

// fileStartsWithUnreadGTID reports whether the file of the Reader's coordinates begins with a MySQL transaction that lies
// before them and was not read. With rows of one size, the offset alone would fit a new file too.
func (r *Reader) fileStartsWithUnreadGTID(ctx context.Context, c *Conn) bool {
	location := r.gtids.location
	if location.File == "" {
		return false
	}
	rows, err := c.Rows(ctx, lookupTimeout, "SHOW BINLOG EVENTS IN "+quoteFileName(location.File)+" LIMIT 3")
	if err != nil || len(rows) < 3 { // the format description, the previous GTIDs, and the first GTID
		return false
	}
	at, err := strconv.ParseUint(rows[2][1], 10, 64)
	first, ok := parseGTIDNext(rows[2][5])
	return err == nil && ok && at < location.Position && !r.gtids.seen.Contains(first)
}

// seemsResetOrRestored reports whether a server that lacks another's transactions seems to have been reset or restored, rather than
// promoted before they reached it: they were read from it, or it has been a primary, now lacks all of the other's, and
// cannot show that it still has its own.
func (r *Reader) seemsResetOrRestored(ctx context.Context, c *Conn, s *Server, read, missing *gtid.Set) bool {
	if location := r.gtids.location; location.Server == s.UUID && location.File != "" {
		return true
	}
	for g := range missing.Ranges() {
		if g.First == 1 {
			return !r.ownTransactionsAreIntact(ctx, c, s, read)
		}
	}
	return false
}

// ownTransactionsAreIntact reports whether the transactions that s generated and that were read are still the original ones, as after
// a fail-back. Reused GTIDs would have committed after the sample. A failure counts as no.
func (r *Reader) ownTransactionsAreIntact(ctx context.Context, c *Conn, s *Server, read *gtid.Set) bool {
	sample := r.gtids.location
	for _, gtids := range s.newestOwnRanges(read, read) {
		last := gtid.GTID{UUID: gtids.UUID, Tag: gtids.Tag, Number: gtids.Last}
		if !r.gtids.hasSample() || s.Purged.Contains(last) {
			return false
		}
		probe := commitTimeProbe{ctx: ctx, login: c.login(), server: s, gtids: gtids, onlyInRange: true}
		micros, err := probe.commitTime(gtids.Last)
		timeUnknown := err != nil || micros == 0
		committedAfterSample := micros >= sample.Micros && last != sample.Last
		if timeUnknown || committedAfterSample {
			return false
		}
	}
	return true
}

// continueAfterReset records what detectBinlogReset has found.
func (r *Reader) continueAfterReset(l *loss.Loss) {
	r.lose(l)
	r.servers.beforeReset = l.From
	// These belong to the old binlog, so every reconnect would find the reset again.
	r.gtids.location.File = ""
	r.gtids.location.Position = 0
	r.gtids.location.Micros = 0
	r.servers.mu.Lock()
	defer r.servers.mu.Unlock()
	r.servers.Timed = nil // so that the position is timed again, in the new binlog
}
