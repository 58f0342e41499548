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
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/support/loss"
	"outbox-relay/internal/support/quote"
)

// A reset or a restore reuses GTIDs, so they alone do not prove that a file has what the server has purged. A file that
// the server wrote must also lead to the next one, and the file that closes the gap must lead up to the server's own.
// Any other file must agree with the server on a transaction that both have.

// fileScan is what the GTID events of a file show.
type fileScan struct {
	gtids gtid.Set       // for MariaDB, with all lower numbers
	end   binlogfile.End // zero unless the scan has reached it
	// kept is the first transaction that the server still had, if MySQL 8.0 or later gave it a commit time.
	kept Place
}

// scan reads the GTIDs of a file, or only the first. It stops at any damage, which a Reader will report.
func (a *archive) scan(ctx context.Context, f *archivedFile, onlyFirst bool) (*fileScan, error) {
	result := new(fileScan)
	err := f.Read(func(r *binlogfile.Reader) error {
		stream := &archiveStream{ctx: ctx, file: r}
		pk := stream.packets(make([]byte, probeBuffer), func() {})
		for ev := new(raw); (!onlyFirst || result.gtids.IsEmpty()) && pk.next(ev) == nil && ev.skip() == nil; {
			a.noteEvent(result, ev)
		}
		result.end = r.End
		return stream.err
	})
	if binlogfile.Inaccessible(err) {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return result, nil
}

func (a *archive) noteEvent(scan *fileScan, ev *raw) {
	switch ev.Type {
	case event.TypeMariaDBGTID:
		if id, err := a.groupID(ev); err == nil {
			scan.gtids.AddRange(gtid.Range{UUID: id.UUID, First: 1, Last: id.Number})
		}
	case event.TypeGTID, event.TypeGTIDTagged:
		head, err := event.ParseGTID(ev.Type, ev.Body, nil)
		if err != nil {
			return
		}
		scan.gtids.Add(head.GTID)
		if scan.kept.Micros == 0 && !a.purged.Contains(head.GTID) && a.server.Executed.Contains(head.GTID) {
			scan.kept = Place{Last: head.GTID, Micros: int64(head.OriginalCommit)}
		}
	}
}

// scanAll sets f.contents.
func (a *archive) scanAll(ctx context.Context, f *archivedFile) (err error) {
	if f.contents == nil {
		f.contents, err = a.scan(ctx, f, false)
	}
	return err
}

// namedAsOwn reports whether a file has the server's server_id and the name of one of its binlogs.
func (a *archive) namedAsOwn(f *archivedFile) bool {
	base, _ := binlogfile.SplitName(a.oldest.Name)
	return f.Err == nil && f.ServerID == a.oldest.ServerID && f.Number != 0 && strings.HasSuffix(f.Base, base)
}

// choose is next, without the files that are seen not to lead to the server.
func (a *archive) choose(ctx context.Context, g *gtidState) (*archivedFile, error) {
	for {
		f := a.next(g)
		if f == nil || a.kind == gtid.KindFile || a.oldest.Number <= 1 {
			return f, nil
		}
		if err := a.checkLast(ctx, f); err != nil {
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
	own := a.namedAsOwn(f)
	if !f.usable() || f.stale || !own && f.MariaDB { // a stale file can supply only a restored backup
		return nil
	}
	if err := a.scanAll(ctx, f); err != nil {
		return err
	}
	switch supplied := gtid.Minus(intersection(&f.contents.gtids, a.logged), read); {
	case supplied.IsEmpty():
		return nil
	case own && (f.MariaDB || !intersection(supplied, a.generated).IsEmpty()): // two servers may share a server_id
		return a.checkLinks(ctx, f, read)
	}
	return a.checkKept(ctx, f)
}

// checkKept sets f.problem if the server has another transaction under a GTID of the file.
func (a *archive) checkKept(ctx context.Context, f *archivedFile) error {
	kept := f.contents.kept
	if kept.Micros == 0 || a.purged.Contains(kept.Last) {
		return nil
	}
	probe := commitProbe{ctx: ctx, login: a.login, server: a.server, span: single(kept.Last)}
	micros, err := probe.commitTime(kept.Last.Number)
	if err == nil && micros != 0 && micros != kept.Micros {
		f.problem = foreignBecause("its transaction %s committed at %s, but the server's at %s",
			kept.Last, microsText(kept.Micros), microsText(micros))
	}
	return err
}

// checkLinks sets f.foreign if one of the server's files does not lead to the later ones. It sets f.unproved if only a
// missing file could show that, although no GTID is missing.
func (a *archive) checkLinks(ctx context.Context, f *archivedFile, read *gtid.Set) error {
	have := read.Clone()
	for at := f; ; {
		if err := a.scanAll(ctx, at); err != nil {
			return err
		}
		have.AddSet(&at.contents.gtids)
		next, refuted := a.link(at)
		if f.foreign = refuted; refuted != nil || !have.ContainsSet(next.needs) { // a hole halts the Reader
			return nil
		}
		if !follows(next.File, at.File) {
			f.unproved = unprovedLoss(f, at, next)
			return nil
		}
		if at = next; at.File == &a.oldest || !have.ContainsSet(a.purged) {
			return nil
		}
	}
}

// checkLast marks the files from f on as foreign if they end in one that does not lead to the server's oldest. Only
// MariaDB needs this: two of its servers with the same server_id have the same GTIDs.
func (a *archive) checkLast(ctx context.Context, f *archivedFile) error {
	if a.kind != gtid.KindMariaDB || !a.precedesByNumber(f) {
		return nil
	}
	var refuted error
	for _, last := range a.files {
		if last.Err != nil || !follows(&a.oldest, last.File) {
			continue
		}
		if err := a.scanAll(ctx, last); err != nil {
			return err
		}
		if refuted = a.contradiction(last, &a.oldest); refuted == nil {
			return nil
		}
	}
	for _, g := range a.files {
		if g.usable() && a.precedesByNumber(g) && g.Number >= f.Number {
			g.foreign = refuted
		}
	}
	return nil
}

func (a *archive) precedesByNumber(f *archivedFile) bool {
	return f.ServerID == a.oldest.ServerID && f.Number < a.oldest.Number
}

// link returns the next file after a scanned one, which may be the server's oldest, or why it leads to no copy of that.
func (a *archive) link(f *archivedFile) (next *archivedFile, refuted error) {
	later := []*archivedFile{{File: &a.oldest, needs: a.purged}}
	for _, g := range a.files {
		older := g.Created < f.Created && !leadsTo(f.contents.end, g.Created) // that is the one from before a reset
		if a.namedAsOwn(g) && g.usable() && a.precedesByNumber(g) && g.Number > f.Number && !older {
			later = append(later, g)
		}
	}
	number := slices.MinFunc(later, func(g, h *archivedFile) int { return cmp.Compare(g.Number, h.Number) }).Number
	for _, g := range later {
		if g.Number != number {
			continue
		}
		if refuted = a.contradiction(f, g.File); refuted == nil {
			return g, nil
		}
	}
	return nil, refuted
}

// contradiction returns why a scanned file cannot precede a later one of the same server, or nil.
func (a *archive) contradiction(f *archivedFile, later *binlogfile.File) error {
	end := f.contents.end
	if follows(later, f.File) && end != (binlogfile.End{}) {
		if err := a.checkEnd(f, end, later); err != nil {
			return err
		}
		if end.Next != "" && a.kind == gtid.KindMySQL { // its last GTID may be unlisted; see firstUnreadFile
			return nil
		}
	}
	unlisted := gtid.Minus(intersection(&f.contents.gtids, a.generated), later.Before)
	if unlisted.Subtract(gtid.Minus(a.purged, a.logged)); !unlisted.IsEmpty() {
		return foreignBecause("%s has %s, which do not precede %s", f.Name, unlisted, later.Name)
	}
	return nil
}

// unprovedLoss describes the rows that f would replace if it were from before a reset. The files end at last.
func unprovedLoss(f, last, next *archivedFile) *loss.Loss {
	return &loss.Loss{
		Reason: loss.Purged, From: time.Unix(int64(f.Created), 0), To: time.Unix(int64(next.Created)+1, 0),
		Detail: quote.Terminal(fmt.Sprintf("in source.binlog_dir, no file leads from %s to %s, so the first may be "+
			"from before a reset that reused its GTIDs", last.Name, next.Name)),
	}
}

// passedUnproved returns an error if a position has passed a file that may not be of the server's history.
func (a *archive) passedUnproved(position *gtid.Set) error {
	f := a.find(func(f *archivedFile) bool {
		return f.unproved != nil && position.ContainsSet(intersection(&f.contents.gtids, a.purged))
	})
	if f == nil {
		return nil
	}
	return &SourceError{
		Reason: ReasonPurged, Retry: true, Detail: f.unproved.Detail,
		Hint: "copy the missing files there; source.start: snapshot publishes the rows that are still in the tables",
	}
}
