package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/support/quote"
)

// maxReportedFiles is the number of unusable files that a halt names.
const maxReportedFiles = 4

// findGapOrArchivedFile returns the error for the purged transactions that read lacks and Login.BinlogDir cannot supply next. If
// the directory has the next ones, it returns their file instead. Both are nil if nothing is missing.
func (r *Reader) findGapOrArchivedFile(
	ctx context.Context, c *Conn, s *Server, read *gtid.Set,
) (*archivedFile, *SourceError, error) {
	purged, a := PurgedGap(s, read), &r.archive
	if purged == nil || c.login().BinlogDir == "" {
		return nil, purged, nil
	}
	kind := c.positionKind(s)
	if _, byOffset := r.flavor.(*fileFlavor); byOffset {
		kind = gtid.KindFile
	}
	a.noSample = !r.gtids.hasSample()
	if err := a.refresh(ctx, c, s, kind, read.Origin()); binlogfile.Inaccessible(err) {
		return nil, nil, inaccessibleArchiveError(purged, err)
	} else if err != nil {
		return nil, nil, err
	}
	state := gtidState{seen: read, location: r.gtids.location}
	if f, err := a.chooseNextFile(ctx, &state); binlogfile.Inaccessible(err) {
		return nil, nil, inaccessibleArchiveError(purged, err)
	} else if f != nil || err != nil {
		return f, nil, err
	}
	for _, f := range a.files {
		if binlogfile.Inaccessible(f.Err) {
			return nil, nil, inaccessibleArchiveError(purged, f.Err)
		}
	}
	gap, after := purged.Missing, a.firstFileAfterGap(read)
	if after != nil {
		gap = gtid.Intersect(gap, a.positionBefore(after, s))
	}
	if state.location.Server != s.UUID {
		state.location.File = ""
	}
	e := purgedError(s, read, gap, a.describeMissingFiles(&state, after))
	copyFiles := "copy intact binlog files into " + quote.Terminal(c.login().BinlogDir) +
		"; the relay then continues by itself"
	_ = e.advise(gapRemedy(copyFiles, gap), e.Advice()[1:])
	return nil, e, nil
}

// inaccessibleArchiveError returns a halt without Missing. No skip or policy applies to it, since the rows may be there.
func inaccessibleArchiveError(purged *SourceError, err error) *SourceError {
	return &SourceError{
		Reason: ReasonPurged, Retry: true,
		Detail: purged.Detail + "; source.binlog_dir cannot be read: " + quote.Terminal(err.Error()),
		Hint:   "give the relay's user read access to the directory and its files, or remove source.binlog_dir and restart",
	}
}

// positionBefore returns the purged transactions that precede a file.
func (a *archive) positionBefore(f *archivedFile, s *Server) *gtid.Set {
	if a.kind != gtid.KindFile {
		return f.needs.Clone()
	}
	at, err := offsetOf(serverBinlogName(s, f.Number), wire.FileStart)
	if err != nil { // the number is beyond those of the server
		return s.Purged.Clone()
	}
	return wire.BytesBefore(at)
}

// serverBinlogName returns the name of a binlog of a server that is read by offset.
func serverBinlogName(s *Server, number uint64) string { return binlogName(s.binlog.first.Tag, number) }

func binlogName(base string, number uint64) string { return fmt.Sprintf("%s.%06d", base, number) }

// firstFileAfterGap returns the oldest usable file that cannot be read yet because of a hole before it, or nil.
func (a *archive) firstFileAfterGap(read *gtid.Set) *archivedFile {
	number := resumeNumber(read)
	for _, f := range slices.Backward(a.files) {
		hasLaterNumber := a.kind == gtid.KindFile && f.Number > number
		if f.usable() && (hasLaterNumber || !read.ContainsSet(f.needs)) {
			return f
		}
	}
	return nil
}

// describeMissingFiles names the files that keep the position from reaching after, which is nil for the server's oldest binlog.
func (a *archive) describeMissingFiles(g *gtidState, after *archivedFile) string {
	// reached is the newest file that the position has entered.
	reached := a.find(func(f *archivedFile) bool {
		if a.kind == gtid.KindFile {
			return f.usable() && f.Number == resumeNumber(g.seen)
		}
		return f.usable() && g.seen.ContainsSet(f.needs) && (f.end != nil || f.problem != nil)
	})
	base, first := binlogfile.SplitName(g.location.File)
	if at, ok := resumeOffset(g.seen); ok {
		base, first = at.Tag, resumeNumber(g.seen)
	}
	if reached != nil {
		base, first = reached.Base, reached.Number
		if reached.end != nil && first != 0 {
			first++
		}
	}

	last := first
	sameServer := func(id uint32) bool { return reached == nil || id == reached.ServerID }
	if after != nil && after.Number > 1 && sameServer(after.ServerID) {
		base, first = after.Base, cmp.Or(first, after.Number-1)
		last = max(first, after.Number-1)
	} else if after == nil && a.oldest.Number > first && sameServer(a.oldest.ServerID) {
		last = a.oldest.Number - 1
	}

	notes := a.describeUnusableFiles(first)
	present := func(f *archivedFile) bool { return f.Number == first && (!f.usable() || f.end == nil) }
	switch {
	case len(a.files) == 0:
		notes = []string{"there is no binlog (subdirectories are not searched)"}
	case first == 0 || a.find(present) != nil:
	case last > first:
		notes = slices.Insert(notes, 0, binlogName(base, first)+" to "+binlogName(base, last)+" are missing")
	default:
		notes = slices.Insert(notes, 0, binlogName(base, first)+" is missing")
	}
	if len(notes) == 0 {
		notes = []string{"no file has them"}
	}
	return quote.Terminal("in source.binlog_dir, " + strings.Join(notes, "; "))
}

// describeUnusableFiles describes the files that could not be read to their end, those from a number on first.
func (a *archive) describeUnusableFiles(from uint64) (notes []string) {
	files := slices.Clone(a.files)
	slices.SortStableFunc(files, func(f, g *archivedFile) int { return cmp.Compare(f.Number-from, g.Number-from) })
	for _, f := range files {
		err := cmp.Or(f.Err, f.foreign, f.problem)
		if err == nil {
			continue
		}
		note := f.Name + " " + err.Error()
		if a.kind == gtid.KindFile && errors.Is(f.problem, binlogfile.ErrCutOff) {
			note += " (if the server crashed there and the file was copied after that, nothing is missing, " +
				"but only GTIDs could prove it)"
		}
		notes = append(notes, note)
	}
	if more := len(notes) - maxReportedFiles; more > 0 {
		notes = append(notes[:maxReportedFiles], fmt.Sprintf("%d more files are unusable", more))
	}
	return notes
}
