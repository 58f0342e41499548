package binlog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// Matching GTIDs do not prove that an archived file has the transactions that the server has purged, because a server
// assigns GTIDs again after a reset or a restore. A file from before the reset would supply old rows in place of the
// missing ones. So chooseNextFile verifies each file before the Reader takes its rows:
//   - An own file, which the server wrote, must be linked to the next file. If binlog.000007 ends with a rotation at
//     12:00:00, then binlog.000008 must have been created at that time. A file closes the gap if no purged transaction
//     is unread after it. From that file, the links must continue up to the server's oldest binlog.
//   - Another server's file must agree with the server on the commit time of a transaction that both have, or extend to
//     the time at which the next file was created.
//
// A file that fails is rejected, and is not read. A file that is neither confirmed nor refuted is unverified, and is
// read with a possible loss. MariaDB also needs checkLastOwnFile. With file offsets there are no GTIDs, so the files
// are checked while they are read instead.

// fileScan is the result of reading a file's GTID events, without its rows.
type fileScan struct {
	gtids      gtid.Set       // the file's transactions; for MariaDB, also all lower sequence numbers
	unfinished gtid.GTID      // the transaction that is incomplete where the scan ended, or zero
	end        binlogfile.End // the rotation or shutdown that closes the file; zero if the scan did not reach one
	// firstUnpurged is the file's first transaction that the server has not purged, with its commit time. Its Micros is 0
	// if there is none with a commit time, which only MySQL 8.0 and later log.
	firstUnpurged  Place
	hasCommitTimes bool             // the transactions have original commit times
	sequenceJumps  int              // how often the sequence numbers of a MariaDB domain leave out a number
	newestByDomain map[uint32]int64 // the highest sequence number of each MariaDB domain
	latestCommit   uint32           // the latest commit time, in Unix seconds, among those that the server executed
}

// wholeFile and firstGTIDOnly say how far scan reads.
const wholeFile, firstGTIDOnly = false, true

// scan reads the GTIDs of a file, or only its first GTID if onlyFirst is set. Damage ends the scan without an error,
// because the Reader reports the damage when it reads the file.
func (a *archive) scan(ctx context.Context, f *archivedFile, onlyFirst bool) (*fileScan, error) {
	result := new(fileScan)
	end, err := f.walk(ctx, func(ev *wire.Event) bool {
		a.scanEvent(result, ev)
		return !onlyFirst || result.gtids.IsEmpty()
	})
	if err != nil {
		return nil, err
	}
	result.end = end

	// A MariaDB crash can leave an incomplete transaction at the end of a file. The server rolls it back and uses its GTID
	// again, so the file does not count as having that GTID.
	if !onlyFirst {
		result.gtids.Remove(result.unfinished)
	}
	return result, nil
}

// scanEvent adds one event of a file to scan.
func (a *archive) scanEvent(scan *fileScan, ev *wire.Event) {
	var head event.GTID
	var err error
	switch ev.Type {
	case event.TypeMariaDBGTID:
		if head.GTID, err = a.txID(ev); err == nil {
			scan.addSequenceNumber(head.GTID)
			scan.gtids.AddRange(gtid.Range{UUID: head.GTID.UUID, First: 1, Last: head.GTID.Number})
		}
	case event.TypeGTID, event.TypeGTIDTagged:
		if head, err = event.ParseGTID(ev.Type, ev.Body, nil); err == nil {
			scan.gtids.Add(head.GTID)
		}
	case event.TypeXID, event.TypeXAPrepare, event.TypeTransactionPayload, event.TypeQuery, event.TypeQueryCompressed,
		event.TypeIncident:
		scan.unfinished = gtid.GTID{} // each of these events can be the last of a transaction
		return
	default:
		return
	}

	scan.unfinished = head.GTID
	// Commit times are collected only from transactions that the server has executed too. A former primary's file may have
	// others, which say nothing about the server's history.
	if err != nil || !a.server.Executed.Contains(head.GTID) {
		return
	}
	scan.hasCommitTimes = head.OriginalCommit != 0
	scan.latestCommit = max(scan.latestCommit, uint32(commitTimeOf(&head, ev.Timestamp)/1e6))
	if scan.firstUnpurged.Micros == 0 && !a.purged.Contains(head.GTID) {
		scan.firstUnpurged = Place{Last: head.GTID, Micros: int64(head.OriginalCommit)}
	}
}

// addSequenceNumber updates newestByDomain and sequenceJumps for a MariaDB transaction.
func (s *fileScan) addSequenceNumber(id gtid.GTID) {
	if s.newestByDomain == nil {
		s.newestByDomain = map[uint32]int64{}
	}

	domain := domainOf(id.UUID)
	if last := s.newestByDomain[domain]; last != 0 && last+1 < id.Number {
		s.sequenceJumps++
	}
	s.newestByDomain[domain] = max(s.newestByDomain[domain], id.Number)
}

// ensureScanned scans the whole file into f.contents, unless that has been done.
func (a *archive) ensureScanned(ctx context.Context, f *archivedFile) (err error) {
	if f.contents == nil {
		f.contents, err = a.scan(ctx, f, wholeFile)
	}
	return err
}

// looksLikeOwnFile reports whether the server seems to have written a file: the file has the server's server_id, and is
// named like the server's binlogs, possibly with a prefix.
func (a *archive) looksLikeOwnFile(f *archivedFile) bool {
	base, _ := binlogfile.SplitName(a.oldest.Name)
	return f.Err == nil && f.ServerID == a.oldest.ServerID && f.Number != 0 && strings.HasSuffix(f.Base, base)
}

// ownFilesOnly and anyFile say which files nextVerifiedFile considers.
const ownFilesOnly, anyFile = true, false

// chooseNextFile returns the file to read next from the position in g, or nil if there is none. It prefers the server's
// own files, because a replica may have filtered out rows.
func (a *archive) chooseNextFile(ctx context.Context, g *gtidState) (*archivedFile, error) {
	// Search only the server's own files first, and take the result if it was fully verified. Otherwise search all files.
	switch f, err := a.nextVerifiedFile(ctx, g, ownFilesOnly); {
	case err != nil, f != nil && f.unverifiedLoss == nil:
		return f, err
	case f != nil:
		// The server's own file could not be verified, and another server's file may do better. If the second search chooses
		// the same file, it sets unverifiedLoss again.
		f.unverifiedLoss = nil
	}
	return a.nextVerifiedFile(ctx, g, anyFile)
}

// nextVerifiedFile returns the first file proposed by a.next that is still usable after the checks, or nil. a.next
// proposes an unread file that can be read from the position in g. With onlyOwn, it considers only the files that the
// server seems to have written. A file that fails a check becomes unusable, so a.next does not propose it again.
func (a *archive) nextVerifiedFile(ctx context.Context, g *gtidState, onlyOwn bool) (*archivedFile, error) {
	for {
		f := a.next(g, onlyOwn)
		// With file offsets (KindFile) instead of GTIDs, files are checked while they are read. If the server still has its
		// file number 1, it has no earlier file that could be linked to that one.
		if f == nil || a.kind == gtid.KindFile || a.oldest.Number <= 1 {
			return f, nil
		}

		if err := a.checkLastOwnFile(ctx, f); err != nil {
			return nil, err
		}
		if err := a.checkFile(ctx, f, g.seen); err != nil {
			return nil, err
		}
		if f.usable() {
			return f, nil
		}
	}
}

// checkFile scans a file and verifies it, given that the Reader has read the transactions in read. It records the
// result in f, and returns an error only if a check could not be run. The steps are:
//  1. A file that supplies no unread transaction of a.logged needs no check.
//  2. A file that the server wrote must fit the server's next file (checkOwnFileChain). Any other file is accepted or
//     rejected by a commit time, if the server still has one of its transactions (compareUnpurgedCommit).
//  3. An own file that has passed step 2, or another file with no commit time to compare, must also lead to the latest
//     file that could be read after it (checkLeadsTo). Otherwise a reset may lie between the two files.
func (a *archive) checkFile(ctx context.Context, f *archivedFile, read *gtid.Set) error {
	// A file that is already known to be from before a reset needs no check. It is used only for the transactions of a
	// data backup from which the server was restored.
	if !f.usable() || f.beforeReset {
		return nil
	}

	if err := a.ensureScanned(ctx, f); err != nil {
		return err
	}
	// a.logged holds the purged transactions that were once in the server's own binlogs. Only those can be verified.
	// supplied is the part of them that f has and that is still unread.
	supplied := gtid.Minus(gtid.Intersect(&f.contents.gtids, a.logged), read)
	if supplied.IsEmpty() {
		return nil
	}

	// Two MySQL servers may share a server_id, so a file counts as the server's own only if it also supplies GTIDs that
	// the server generated. newestOwnRanges serves only to test that. MariaDB's GTIDs have no UUID, so the test would add
	// nothing there (see checkLastOwnFile).
	own, generated := a.looksLikeOwnFile(f), len(a.server.newestOwnRanges(supplied, supplied)) > 0
	if own && (f.MariaDB || generated) {
		if err := a.checkOwnFileChain(ctx, f, read); err != nil || !f.usable() || f.unverifiedLoss != nil {
			return err
		}
	} else if compared, err := a.compareUnpurgedCommit(ctx, f); compared || err != nil {
		return err
	}

	// Check that the file connects to the latest file that could be read after it. If there is none, transactions are
	// missing after f and the Reader will halt there anyway.
	have := read.Clone()
	have.AddSet(&f.contents.gtids)
	next := a.latestSuccessor(f, have)
	if next == nil {
		return nil
	}

	// Two kinds of file from another server need no such connection. A former primary's file may simply end before the
	// next file begins. And if the two files have transactions in common, the Reader compares their exact commit times
	// when it reads the next file (see checkCommitTime). That requires commit times in f, and a next file that is in the
	// archive and not on the server. The files overlap if f has a transaction of the server that does not precede next.
	overlaps := !next.needs.ContainsSet(gtid.Intersect(&f.contents.gtids, a.server.Executed))
	overlapIsComparedLater := f.contents.hasCommitTimes && next.File != &a.oldest
	isOtherServers := !own && !generated
	if isOtherServers && (!overlaps || overlapIsComparedLater) {
		return nil
	}
	return a.checkLeadsTo(ctx, f, next, have)
}

// serverOldestFile returns the server's oldest binlog as an archivedFile, so that it can end a chain of files.
func (a *archive) serverOldestFile() *archivedFile {
	return &archivedFile{File: &a.oldest, needs: a.purged}
}

// latestSuccessor returns the most recently created file that could be read after f, or nil if none is newer than f.
// have holds the transactions that will have been read by the end of f. If have includes everything that the server has
// purged, the result is the server's oldest binlog.
func (a *archive) latestSuccessor(f *archivedFile, have *gtid.Set) (next *archivedFile) {
	if have.ContainsSet(a.purged) {
		return a.serverOldestFile()
	}
	for _, g := range a.files {
		// g can be read after f if nothing that precedes g is missing. It must also be newer than the best file so far, which
		// is f at first.
		if g.usable() && have.ContainsSet(g.needs) && g.Created > cmp.Or(next, f).Created {
			next = g
		}
	}
	return next
}

// checkLeadsTo checks that no reset can lie between f and next. It follows the consecutively numbered files from f on,
// and succeeds when one of them leads directly to next or to the server's oldest binlog, or has a transaction that
// committed after next was created. If the files end before that, it sets f.unverifiedLoss. It adds the transactions of
// the visited files to have.
func (a *archive) checkLeadsTo(ctx context.Context, f, next *archivedFile, have *gtid.Set) error {
	for at := f; ; {
		if err := a.ensureScanned(ctx, at); err != nil {
			return err
		}
		have.AddSet(&at.contents.gtids)

		// leads reports whether g directly follows the file at: g is readable, its number and its creation time fit, and
		// nothing that precedes g is missing.
		leads := func(g *archivedFile) bool {
			return g.Err == nil && follows(g.File, at.File) && leadsTo(at.contents.end, g.Created) &&
				have.ContainsSet(g.needs)
		}
		// If the chain has a commit from the time at which next was created, or later, then it covers the whole time up to
		// next, and leaves no room for a reset.
		if at.contents.latestCommit >= next.Created || leads(next) || leads(a.serverOldestFile()) {
			return nil
		}

		after := a.find(leads)
		if after == nil {
			f.unverifiedLoss = unverifiedFileLoss(f, at, next)
			return nil
		}
		at = after
	}
}

// compareUnpurgedCommit compares the commit time of a transaction that is both in the file and in the server's binlog.
// If the times differ, the GTID was reused, and it sets f.problem. It reports whether a comparison was possible.
func (a *archive) compareUnpurgedCommit(ctx context.Context, f *archivedFile) (bool, error) {
	unpurged := f.contents.firstUnpurged
	// There is nothing to compare if the file has no such transaction, or if the server has purged it since the scan.
	if unpurged.Micros == 0 || a.purged.Contains(unpurged.Last) {
		return false, nil
	}

	probe := commitTimeProbe{ctx: ctx, login: a.login, server: a.server, gtids: single(unpurged.Last)}
	micros, err := probe.commitTime(unpurged.Last.Number)
	if err == nil && micros != 0 && micros != unpurged.Micros {
		f.problem = foreignBecause("its transaction %s committed at %s, but the server's at %s",
			unpurged.Last, microsText(unpurged.Micros), microsText(micros))
	}
	return micros != 0, err
}

// checkOwnFileChain checks that the own file f is linked to the server's next file. If f closes the gap, it follows the
// links all the way to the server's oldest binlog. Unlike checkLeadsTo, it can reject f: it sets f.foreign if a link is
// contradicted. It sets f.unverifiedLoss if a file number is missing although no GTID is, because the link then cannot
// be checked. read is as in checkFile, and is not modified.
func (a *archive) checkOwnFileChain(ctx context.Context, f *archivedFile, read *gtid.Set) error {
	have := read.Clone()
	for at := f; ; {
		if err := a.ensureScanned(ctx, at); err != nil {
			return err
		}
		have.AddSet(&at.contents.gtids)

		next, mismatch := a.findSuccessor(at)
		f.foreign = mismatch
		// If GTIDs are missing before next, the Reader will halt there, so there is no need for a possible loss.
		if mismatch != nil || !have.ContainsSet(next.needs) {
			return nil
		}

		if !follows(next.File, at.File) {
			f.unverifiedLoss = unverifiedFileLoss(f, at, next)
			return nil
		}

		// Only the file that closes the gap needs more than one link. Earlier files, after which some purged transactions are
		// still unread, are followed by a file that is checked in turn.
		at = next
		if at.File == &a.oldest || !have.ContainsSet(a.purged) {
			return nil
		}
	}
}

// checkLastOwnFile checks the last link first: that between the server's oldest binlog and the archived file with the
// preceding number. If the archive has copies of that file and none fits, then f and the later files with its server_id
// are from another server, and are marked as foreign. Only MariaDB needs this check, because its GTIDs have no UUID, so
// two servers with the same server_id generate the same GTIDs.
func (a *archive) checkLastOwnFile(ctx context.Context, f *archivedFile) error {
	if a.kind != gtid.KindMariaDB || !a.precedesByNumber(f) {
		return nil
	}
	var mismatch error
	for _, last := range a.files {
		if last.Err != nil || !follows(&a.oldest, last.File) {
			continue
		}
		if err := a.ensureScanned(ctx, last); err != nil {
			return err
		}
		mismatch = a.checkPrecedes(last, &a.oldest)
		if mismatch == nil {
			return nil
		}
	}

	// mismatch is nil here if the archive has no file with that number.
	for _, g := range a.files {
		if g.usable() && a.precedesByNumber(g) && g.Number >= f.Number {
			g.foreign = mismatch
		}
	}
	return nil
}

// precedesByNumber reports whether a file has the server's server_id and a lower number than its oldest binlog.
func (a *archive) precedesByNumber(f *archivedFile) bool {
	return f.ServerID == a.oldest.ServerID && f.Number < a.oldest.Number
}

// findSuccessor returns the server's own file with the lowest number above that of f, which must have been scanned. The
// result may be the server's oldest binlog. Several files can have that number. If f cannot precede any of them,
// findSuccessor returns the reason as mismatch instead.
func (a *archive) findSuccessor(f *archivedFile) (next *archivedFile, mismatch error) {
	later := []*archivedFile{a.serverOldestFile()}
	for _, g := range a.files {
		// The candidates are the usable own files that are numbered between f and the server's oldest binlog. A candidate
		// that is older than f despite its higher number is from before a reset, and is left out. The exception is a file
		// whose creation fits the end of f (leadsTo), since the clock may have been corrected after a shutdown.
		older := g.Created < f.Created && !leadsTo(f.contents.end, g.Created)
		if a.looksLikeOwnFile(g) && g.usable() && a.precedesByNumber(g) && g.Number > f.Number && !older {
			later = append(later, g)
		}
	}

	number := slices.MinFunc(later, func(g, h *archivedFile) int { return cmp.Compare(g.Number, h.Number) }).Number
	for _, g := range later {
		if g.Number != number {
			continue
		}
		mismatch = a.checkPrecedes(f, g.File)
		if mismatch == nil {
			return g, nil
		}
	}
	return nil, mismatch
}

// checkPrecedes returns the reason why the scanned file f cannot precede a later file of the same server, or nil if it
// can.
func (a *archive) checkPrecedes(f *archivedFile, later *binlogfile.File) error {
	end := f.contents.end
	// If the numbers are consecutive, the event that closes f must fit the creation of the later file. checkEnd tests that
	// with leadsTo. It also rejects a shutdown before the server's oldest binlog if a rotation began that binlog. end is
	// zero if the scan found no closing event.
	if follows(later, f.File) && end != (binlogfile.End{}) {
		if err := a.checkEnd(f, end, later); err != nil {
			return err
		}
		// After a rotation (end.Next names the next file) on MySQL, the matching times are enough. The GTIDs are not
		// compared, because MySQL can leave the last GTIDs of f out of the next file's header (see firstUnreadFile).
		if end.Next != "" && a.kind == gtid.KindMySQL {
			return nil
		}
	}

	// The later file's header (Before) must list every GTID in f that the server generated. The exception is the GTIDs of
	// a restored data backup, which count as purged but are in no header.
	unlisted := gtid.Minus(gtid.Intersect(&f.contents.gtids, a.generated), later.Before)
	unlisted.Subtract(gtid.Minus(a.purged, a.logged))
	if !unlisted.IsEmpty() {
		return foreignBecause("%s has %s, which do not precede %s", f.Name, unlisted, later.Name)
	}
	return nil
}

// unverifiedFileLoss returns the possible loss for reading f without verification. If f is from before a reset, the
// real transactions between the creation of f and that of next are never read. Creation times are whole seconds, so the
// range includes all of the last second. last is the file at which the chain from f broke off.
func unverifiedFileLoss(f, last, next *archivedFile) *loss.Loss {
	return &loss.Loss{
		Reason: loss.Purged, From: time.Unix(int64(f.Created), 0), To: time.Unix(int64(next.Created)+1, 0),
		Detail: quote.Terminal(fmt.Sprintf("in source.binlog_dir, no file leads from %s to %s, so the first may be "+
			"from before a reset that reused its GTIDs", last.Name, next.Name)),
	}
}

// unverifiedLossBefore returns the possible loss of an unverified file whose purged transactions are all in position,
// or nil if there is no such file. Callers that have scanned the archive to find a position use it to learn whether
// that position relies on an unverified file.
func (a *archive) unverifiedLossBefore(position *gtid.Set) *loss.Loss {
	f := a.find(func(f *archivedFile) bool {
		return f.unverifiedLoss != nil && position.ContainsSet(gtid.Intersect(&f.contents.gtids, a.purged))
	})
	if f == nil {
		return nil
	}
	return f.unverifiedLoss
}
