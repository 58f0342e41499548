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

// A binlog reset (RESET MASTER, or RESET BINARY LOGS AND GTIDS) deletes all binlog files and numbers the new ones
// from 1 again. Transactions that the Reader had not yet read are gone. Usually the Reader notices a reset by its
// sample, which is the last transaction that it read: on the server, that GTID is missing or has another commit time.
//
// That check fails if the Reader's position is empty, or if the server lists the sample as purged. Suppose that the
// Reader stops at A:1-100, in binlog.000007. The server commits A:101-105 and is reset, and an operator sets
// gtid_purged to A:1-100. The server then has exactly the GTIDs of the position, so reading can continue, but five
// transactions were never read. Only the files reveal the reset: the newest one is now binlog.000001. At each connect,
// detectBinlogReset looks for such signs, so that the Reader reports a possible loss before it continues.
//
// The file also has seemsResetOrRestored, for a divergence: transactions that were read are missing from the server.

// detectBinlogReset returns a possible loss if the server's binlog files show that it was reset, and otherwise nil. It
// is called only if the GTIDs show neither a gap nor a divergence. If a query fails, the reset goes undetected; that is
// not an error.
func (r *Reader) detectBinlogReset(ctx context.Context, c *Conn, s *Server, report *servercheck.Report) *loss.Loss {
	location, timed := r.gtids.location, r.servers.Timed
	var wasReset bool
	switch {
	case report.Galera():
		// A Galera node restarts its binlog whenever it copies the state of another node, so new files mean nothing.
	case timed.isFor(r.gtids.seen) && timed.wasTakenOn(s) && s.Purged.ContainsSet(r.gtids.seen):
		// timed was recorded for this position on this server, and the server has purged the whole position. No transaction
		// is left to compare, so check whether the recorded file is still the same. This case comes before the sample because
		// timed is the more recent of the two: after a reset, the checkpoint keeps the sample from before the reset until
		// another transaction is read.
		wasReset = c.binlogFileWasReplaced(ctx, s, timed.File, 0, time.UnixMicro(timed.Micros))
	case r.gtids.hasSample():
		// If this server generated the sample and has purged it, check the file and offset at which the Reader stopped. They
		// are meaningful only if the Reader stopped on this server. A sample that is not purged needs no such check, because
		// its commit time is compared.
		ownSampleWasPurged := location.Server == s.UUID && s.generates(location.Last.UUID) && s.Purged.Contains(location.Last)
		wasReset = ownSampleWasPurged &&
			(c.binlogFileWasReplaced(ctx, s, location.File, location.Position, time.Time{}) ||
				r.fileStartsWithUnreadGTID(ctx, c))
	}
	if !wasReset {
		return nil
	}

	l := rewrittenLoss(s)
	l.From = r.lastCommit()
	return l
}

// binlogFileWasReplaced reports whether the binlog file that the Reader knew under name was deleted by a reset. The
// caller passes one of two facts about that file: a time at which it existed (existedAt), or, if existedAt is zero, an
// offset in it that lay between two transactions. A file of the same name that contradicts the fact is a new file.
func (c *Conn) binlogFileWasReplaced(
	ctx context.Context, s *Server, name string, offset uint64, existedAt time.Time,
) bool {
	// listedBinlogs fails if the list is empty, so files has a last element.
	files, err := c.listedBinlogs(ctx)
	if err != nil || name == "" {
		return false
	}

	for _, f := range files {
		if f.name != name {
			continue
		}
		// The file is new if it is too short for the offset, if the offset lies inside a transaction, or if it was created
		// after existedAt.
		if existedAt.IsZero() {
			return uint64(f.size) < offset || c.isInsideTransaction(ctx, s, name, offset)
		}
		created, err := c.fileCreated(ctx, s, name)
		return err == nil && int64(created) > existedAt.Unix()
	}

	// The server has no file of that name. After an ordinary purge, the remaining files have higher numbers. After a
	// reset, they have lower ones. Numbers can be compared only if the rest of the name is the same.
	newest := files[len(files)-1].name
	sameBase := strings.TrimRight(newest, "0123456789") == strings.TrimRight(name, "0123456789")
	return sameBase && binlogNumber(newest) < binlogNumber(name)
}

// isInsideTransaction reports whether an offset of a file is known to lie inside a transaction. The Reader saves only
// offsets between transactions, so such a file is not the one that the Reader read.
func (c *Conn) isInsideTransaction(ctx context.Context, s *Server, name string, offset uint64) bool {
	// The start of a file is valid in every file, and the server cannot be asked for an offset above 32 bits.
	if offset <= wire.FileStart || offset > math.MaxUint32 {
		return false
	}
	// between is also false for an offset in the middle of an event. An error means that the answer is unknown.
	between, _, err := c.inspectOffset(ctx, s, name, offset)
	return err == nil && !between
}

// fileStartsWithUnreadGTID reports whether the file in which the Reader stopped begins with an unread MySQL transaction
// that lies before the Reader's offset. The Reader has read everything before that offset, so the file must be a new
// one with the same name. This check is needed when all transactions have the same size, because the old offset then
// lies between two transactions in the new file too.
func (r *Reader) fileStartsWithUnreadGTID(ctx context.Context, c *Conn) bool {
	location := r.gtids.location
	if location.File == "" {
		return false
	}

	// A file's first three events are its format description, its list of previous GTIDs, and its first GTID.
	rows, err := c.Rows(ctx, lookupTimeout, "SHOW BINLOG EVENTS IN "+quoteFileName(location.File)+" LIMIT 3")
	if err != nil || len(rows) < 3 {
		return false
	}
	at, err := strconv.ParseUint(rows[2][eventOffset], 10, 64)
	first, ok := parseGTIDNext(rows[2][eventInfo])
	return err == nil && ok && at < location.Position && !r.gtids.seen.Contains(first)
}

// seemsResetOrRestored guesses why the server is missing transactions that the Reader has read and that another server
// generated. read is the position, and missing is the part of it that the server does not have.
//
// It returns false if the server seems to be a replica that was promoted before those transactions reached it. Such a
// server still has its whole binlog. It returns true if the server seems to have been reset or restored. Such a server
// may also have lost transactions that the Reader never read, so the caller, findDivergence, adds a possible loss to
// the divergence. If the check of the server's own transactions fails, the result is true as well. In contrast,
// detectBinlogReset reports nothing when it is in doubt.
func (r *Reader) seemsResetOrRestored(ctx context.Context, c *Conn, s *Server, read, missing *gtid.Set) bool {
	// The Reader was last reading from this very server, so the server once had the transactions.
	if location := r.gtids.location; location.Server == s.UUID && location.File != "" {
		return true
	}

	// A missing range that starts at 1 means that the server has lost another server's transactions from the very first.
	// That points to a reset, unless the transactions that this server generated as a primary are unchanged.
	for g := range missing.Ranges() {
		if g.First == 1 {
			return !r.ownTransactionsAreIntact(ctx, c, s, read)
		}
	}
	return false
}

// ownTransactionsAreIntact reports whether the transactions in read that s generated are still the original ones, as
// when a former primary becomes the primary again. It returns true if read has none, and false if it cannot check them.
//
// It fetches the commit time of the newest such transaction for each combination of UUID and tag. The sample is the
// last transaction that was read, so an original transaction committed before the sample, or is the sample. A
// transaction that reuses the GTID committed after the sample.
func (r *Reader) ownTransactionsAreIntact(ctx context.Context, c *Conn, s *Server, read *gtid.Set) bool {
	sample := r.gtids.location
	// newestOwnRanges examines the intersection of two sets, so passing read twice examines all of read.
	for _, gtids := range s.newestOwnRanges(read, read) {
		last := gtid.GTID{UUID: gtids.UUID, Tag: gtids.Tag, Number: gtids.Last}
		// The comparison needs both commit times: that of the sample, and that of last in the server's binlog.
		if !r.gtids.hasSample() || s.Purged.Contains(last) {
			return false
		}

		probe := commitTimeProbe{ctx: ctx, login: c.Login(), server: s, gtids: gtids, onlyInRange: true}
		micros, err := probe.commitTime(gtids.Last)
		timeUnknown := err != nil || micros == 0
		committedAfterSample := micros >= sample.Micros && last != sample.Last
		if timeUnknown || committedAfterSample {
			return false
		}
	}
	return true
}

// continueAfterReset reports the possible loss l that detectBinlogReset returned, and prepares the Reader for the new
// binlog.
func (r *Reader) continueAfterReset(l *loss.Loss) {
	r.reportLoss(l)
	r.servers.beforeReset = l.From // if a gap is found later, its time range starts here

	// The file, the offset and the sample's time belong to the old binlog. If they were kept, every reconnect would report
	// the same reset again.
	r.gtids.location.File = ""
	r.gtids.location.Position = 0
	r.gtids.location.Micros = 0

	r.servers.mu.Lock()
	defer r.servers.mu.Unlock()
	r.servers.Timed = nil // recordPositionTime then records a time and a file of the new binlog
}
