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

// A reset or a restore reuses GTIDs, so they alone do not prove that a file has what the server has purged. A file that
// the server wrote must also lead to the next one, and the file that closes the gap must lead up to the server's own.
// Any other file must agree with the server on a transaction that both have, or reach the time of the next file.

// fileScan is what the GTID events of a file show.
type fileScan struct {
	gtids      gtid.Set       // for MariaDB, with all lower numbers
	unfinished gtid.GTID      // the transaction that the last event leaves unfinished, or zero
	end        binlogfile.End // zero unless the scan has reached it
	// firstUnpurged is the first transaction that the server still had, if MySQL 8.0 or later gave it a commit time.
	firstUnpurged  Place
	hasCommitTimes bool             // its transactions have commit times
	sequenceJumps  int              // how often MariaDB leaves out numbers of a domain
	newestByDomain map[uint32]int64 // by domain
	latestCommit   uint32           // the latest time of a transaction that the server has executed
}

// scan reads the GTIDs of a file, or only the first. It stops at any damage, which a Reader will report.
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
	if !onlyFirst { // MariaDB leaves one in the file when it crashes, and uses its GTID again
		result.gtids.Remove(result.unfinished)
	}
	return result, nil
}

func (a *archive) scanEvent(scan *fileScan, ev *wire.Event) {
	var head event.GTID
	var err error
	switch ev.Type {
	case event.TypeMariaDBGTID:
		if head.GTID, err = a.groupID(ev); err == nil {
			scan.addSequenceNumber(head.GTID)
			scan.gtids.AddRange(gtid.Range{UUID: head.GTID.UUID, First: 1, Last: head.GTID.Number})
		}
	case event.TypeGTID, event.TypeGTIDTagged:
		if head, err = event.ParseGTID(ev.Type, ev.Body, nil); err == nil {
			scan.gtids.Add(head.GTID)
		}
	case event.TypeXID, event.TypeXAPrepare, event.TypeTransactionPayload, event.TypeQuery, event.TypeQueryCompressed,
		event.TypeIncident:
		scan.unfinished = gtid.GTID{}
		return
	default:
		return
	}
	scan.unfinished = head.GTID
	if err != nil || !a.server.Executed.Contains(head.GTID) {
		return
	}
	scan.hasCommitTimes = head.OriginalCommit != 0
	scan.latestCommit = max(scan.latestCommit, uint32(commitTimeOf(&head, ev.Timestamp)/1e6))
	if scan.firstUnpurged.Micros == 0 && !a.purged.Contains(head.GTID) {
		scan.firstUnpurged = Place{Last: head.GTID, Micros: int64(head.OriginalCommit)}
	}
}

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

// ensureScanned sets f.contents.
func (a *archive) ensureScanned(ctx context.Context, f *archivedFile) (err error) {
	if f.contents == nil {
		f.contents, err = a.scan(ctx, f, false)
	}
	return err
}

// looksLikeOwnFile reports whether a file has the server's server_id and the name of one of its binlogs.
func (a *archive) looksLikeOwnFile(f *archivedFile) bool {
	base, _ := binlogfile.SplitName(a.oldest.Name)
	return f.Err == nil && f.ServerID == a.oldest.ServerID && f.Number != 0 && strings.HasSuffix(f.Base, base)
}

// chooseNextFile returns the file to read next, or nil. It prefers the server's own, since a replica may have filtered rows.
func (a *archive) chooseNextFile(ctx context.Context, g *gtidState) (*archivedFile, error) {
	switch f, err := a.nextVerifiedFile(ctx, g, true); {
	case err != nil, f != nil && f.unproved == nil:
		return f, err
	case f != nil:
		f.unproved = nil // another server's file may take its place
	}
	return a.nextVerifiedFile(ctx, g, false)
}

// nextVerifiedFile is next, without the files that are seen not to lead to the server.
func (a *archive) nextVerifiedFile(ctx context.Context, g *gtidState, onlyOwn bool) (*archivedFile, error) {
	for {
		f := a.next(g, onlyOwn)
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

// checkFile reads a file before its rows are taken, and compares it with the server.
func (a *archive) checkFile(ctx context.Context, f *archivedFile, read *gtid.Set) error {
	if !f.usable() || f.stale { // a stale file can supply only a restored backup
		return nil
	}
	if err := a.ensureScanned(ctx, f); err != nil {
		return err
	}
	supplied := gtid.Minus(gtid.Intersect(&f.contents.gtids, a.logged), read)
	if supplied.IsEmpty() {
		return nil
	}
	own, generated := a.looksLikeOwnFile(f), len(a.server.newestOwnRanges(supplied, supplied)) > 0
	if own && (f.MariaDB || generated) { // two servers may share a server_id
		if err := a.checkOwnFileChain(ctx, f, read); err != nil || !f.usable() || f.unproved != nil {
			return err
		}
	} else if compared, err := a.compareUnpurgedCommit(ctx, f); compared || err != nil {
		return err
	}
	have := read.Clone()
	have.AddSet(&f.contents.gtids)
	next := a.latestSuccessor(f, have)
	if next == nil { // a hole halts the Reader
		return nil
	}
	// A former primary's file may end before the next begins. If they overlap, checkCommitTime compares precise times.
	overlaps := !next.needs.ContainsSet(gtid.Intersect(&f.contents.gtids, a.server.Executed))
	overlapIsComparedLater := f.contents.hasCommitTimes && next.File != &a.oldest
	isOtherServers := !own && !generated
	if isOtherServers && (!overlaps || overlapIsComparedLater) {
		return nil
	}
	return a.checkLeadsTo(ctx, f, next, have)
}

func (a *archive) serverOldestFile() *archivedFile {
	return &archivedFile{File: &a.oldest, needs: a.purged}
}

// latestSuccessor returns the file that was begun last of those that can be read after f, or nil. If f closes the gap, that
// is the server's oldest.
func (a *archive) latestSuccessor(f *archivedFile, have *gtid.Set) (next *archivedFile) {
	if have.ContainsSet(a.purged) {
		return a.serverOldestFile()
	}
	for _, g := range a.files {
		if g.usable() && have.ContainsSet(g.needs) && g.Created > cmp.Or(next, f).Created {
			next = g
		}
	}
	return next
}

// checkLeadsTo sets f.unproved unless f and the files that follow it lead to next or to the server, or have a
// transaction from after next was begun. Otherwise there may have been a reset in between.
func (a *archive) checkLeadsTo(ctx context.Context, f, next *archivedFile, have *gtid.Set) error {
	for at := f; ; {
		if err := a.ensureScanned(ctx, at); err != nil {
			return err
		}
		have.AddSet(&at.contents.gtids)
		leads := func(g *archivedFile) bool {
			return g.Err == nil && follows(g.File, at.File) && leadsTo(at.contents.end, g.Created) &&
				have.ContainsSet(g.needs)
		}
		if at.contents.latestCommit >= next.Created || leads(next) || leads(a.serverOldestFile()) {
			return nil
		}
		after := a.find(leads)
		if after == nil {
			f.unproved = unverifiedFileLoss(f, at, next)
			return nil
		}
		at = after
	}
}

// compareUnpurgedCommit sets f.problem if the server has another transaction under a GTID of the file. It reports whether there was
// one to compare.
func (a *archive) compareUnpurgedCommit(ctx context.Context, f *archivedFile) (bool, error) {
	kept := f.contents.firstUnpurged
	if kept.Micros == 0 || a.purged.Contains(kept.Last) {
		return false, nil
	}
	probe := commitTimeProbe{ctx: ctx, login: a.login, server: a.server, gtids: single(kept.Last)}
	micros, err := probe.commitTime(kept.Last.Number)
	if err == nil && micros != 0 && micros != kept.Micros {
		f.problem = foreignBecause("its transaction %s committed at %s, but the server's at %s",
			kept.Last, microsText(kept.Micros), microsText(micros))
	}
	return micros != 0, err
}

// checkOwnFileChain sets f.foreign if one of the server's files does not lead to the later ones. It sets f.unproved if only a
// missing file could show that, although no GTID is missing.
func (a *archive) checkOwnFileChain(ctx context.Context, f *archivedFile, read *gtid.Set) error {
	have := read.Clone()
	for at := f; ; {
		if err := a.ensureScanned(ctx, at); err != nil {
			return err
		}
		have.AddSet(&at.contents.gtids)
		next, mismatch := a.findSuccessor(at)
		f.foreign = mismatch
		if mismatch != nil || !have.ContainsSet(next.needs) { // a hole halts the Reader
			return nil
		}
		if !follows(next.File, at.File) {
			f.unproved = unverifiedFileLoss(f, at, next)
			return nil
		}
		at = next
		if at.File == &a.oldest || !have.ContainsSet(a.purged) {
			return nil
		}
	}
}

// checkLastOwnFile marks the files from f on as foreign if they end in one that does not lead to the server's oldest. Only
// MariaDB needs this: two of its servers with the same server_id have the same GTIDs.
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
	for _, g := range a.files {
		if g.usable() && a.precedesByNumber(g) && g.Number >= f.Number {
			g.foreign = mismatch
		}
	}
	return nil
}

func (a *archive) precedesByNumber(f *archivedFile) bool {
	return f.ServerID == a.oldest.ServerID && f.Number < a.oldest.Number
}

// findSuccessor returns the next file after a scanned one, which may be the server's oldest, or why it leads to no copy of that.
func (a *archive) findSuccessor(f *archivedFile) (next *archivedFile, mismatch error) {
	later := []*archivedFile{a.serverOldestFile()}
	for _, g := range a.files {
		older := g.Created < f.Created && !leadsTo(f.contents.end, g.Created) // that is the one from before a reset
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

// checkPrecedes returns why a scanned file cannot precede a later one of the same server, or nil.
func (a *archive) checkPrecedes(f *archivedFile, later *binlogfile.File) error {
	end := f.contents.end
	if follows(later, f.File) && end != (binlogfile.End{}) {
		if err := a.checkEnd(f, end, later); err != nil {
			return err
		}
		if end.Next != "" && a.kind == gtid.KindMySQL { // its last GTID may be unlisted; see firstUnreadFile
			return nil
		}
	}
	unlisted := gtid.Minus(gtid.Intersect(&f.contents.gtids, a.generated), later.Before)
	unlisted.Subtract(gtid.Minus(a.purged, a.logged))
	if !unlisted.IsEmpty() {
		return foreignBecause("%s has %s, which do not precede %s", f.Name, unlisted, later.Name)
	}
	return nil
}

// unverifiedFileLoss describes the rows that f would replace if it were from before a reset. The files end at last.
func unverifiedFileLoss(f, last, next *archivedFile) *loss.Loss {
	return &loss.Loss{
		Reason: loss.Purged, From: time.Unix(int64(f.Created), 0), To: time.Unix(int64(next.Created)+1, 0),
		Detail: quote.Terminal(fmt.Sprintf("in source.binlog_dir, no file leads from %s to %s, so the first may be "+
			"from before a reset that reused its GTIDs", last.Name, next.Name)),
	}
}

// unverifiedLossBefore returns the possible loss if a position has passed a file that may not be of the server's history.
func (a *archive) unverifiedLossBefore(position *gtid.Set) *loss.Loss {
	f := a.find(func(f *archivedFile) bool {
		return f.unproved != nil && position.ContainsSet(gtid.Intersect(&f.contents.gtids, a.purged))
	})
	if f == nil {
		return nil
	}
	return f.unproved
}
