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
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// When a server has purged transactions that the Reader has not read (a gap), the Reader can read them from backups of
// the binlog files in Login.BinlogDir. At each connect, findGapOrArchivedFile returns either the file to read next, or
// a halt that tells the operator which files are missing or unusable.
//
// The halt covers only the transactions up to the next usable file. For example, if the Reader needs binlog.000005 to
// binlog.000009 and only the first of them is missing, skipping the halt discards only the rows of binlog.000005.
//
// With GTIDs, the position decides which file comes next, so that file can come from another server. With file offsets,
// the next file is the one with the first unread byte.

// maxReportedFiles is the maximum number of unusable files that a halt lists.
const maxReportedFiles = 4

// findGapOrArchivedFile checks whether the server has purged transactions that are not in the position read. At most
// one result is set:
//   - None, if there is no gap.
//   - The file, if the archive has the next of those transactions.
//   - The halt, if no file has them or no archive is configured. Its field Missing has the transactions that a skip
//     would discard. The halt has Retry set, so the operator only has to supply the files.
//   - The error, if the check itself failed.
func (r *Reader) findGapOrArchivedFile(
	ctx context.Context, c *Conn, s *Server, read *gtid.Set,
) (*archivedFile, *SourceError, error) {
	// purged is the halt for the whole gap, regardless of the archive, or nil if there is no gap.
	purged, a := PurgedGap(s, read), &r.archive
	if purged == nil || c.Login().BinlogDir == "" {
		return nil, purged, nil
	}

	// Bring the list of files up to date, in the Reader's mode. noSample tells the archive that the commit time of the
	// last transaction read is unknown, so that time cannot reveal a file from before a reset.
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

	// Look for a file that continues from read. location has the server and the file in which the Reader stopped.
	state := gtidState{seen: read, location: r.gtids.location}
	if f, err := a.chooseNextFile(ctx, &state); binlogfile.Inaccessible(err) {
		return nil, nil, inaccessibleArchiveError(purged, err)
	} else if f != nil || err != nil {
		return f, nil, err
	}

	// No file continues from read. A file that cannot be opened might, so the gap must not be skipped in that case.
	for _, f := range a.files {
		if binlogfile.Inaccessible(f.Err) {
			return nil, nil, inaccessibleArchiveError(purged, f.Err)
		}
	}

	// Limit the gap to the transactions before the next usable file. Without such a file, the whole gap remains.
	gap, after := purged.Missing, a.firstFileAfterGap(read)
	if after != nil {
		gap = gtid.Intersect(gap, a.positionBefore(after, s))
	}

	if state.location.Server != s.UUID {
		state.location.File = "" // the name of another server's file does not show which file is missing
	}
	e := purgedError(s, read, gap, a.describeMissingFiles(&state, after))

	// purgedError always begins with one step that tells the operator to set up an archive. There is an archive already,
	// so replace that step and keep the others. advise changes e in place.
	copyFiles := "copy intact binlog files into " + quote.Terminal(c.Login().BinlogDir) +
		"; the relay then continues by itself"
	_ = e.advise(gapRemedy(copyFiles, gap), e.Advice()[1:])
	return nil, e, nil
}

// inaccessibleArchiveError returns the halt for an archive that cannot be read. The halt has no Missing, so neither a
// skip nor source.on_gap applies to it: the rows may well be in the archive.
func inaccessibleArchiveError(purged *SourceError, err error) *SourceError {
	return &SourceError{
		Reason: ReasonPurged, Retry: true,
		Detail: purged.Detail + "; source.binlog_dir cannot be read: " + quote.Terminal(err.Error()),
		Steps: problem.Hint(
			"give the relay's user read access to the directory and its files, or remove source.binlog_dir and restart"),
	}
}

// positionBefore returns the transactions that precede a usable file. With GTIDs, those are the file's needs. With file
// offsets, they are all bytes of the earlier binlogs, purged or not, so the caller intersects the result with the gap.
func (a *archive) positionBefore(f *archivedFile, s *Server) *gtid.Set {
	if a.kind != gtid.KindFile {
		return f.needs.Clone()
	}
	at, err := offsetOf(serverBinlogName(s, f.Number), wire.FileStart)
	if err != nil { // the file's number is too large for a position, so the gap cannot be narrowed
		return s.Purged.Clone()
	}
	return wire.BytesBefore(at)
}

// serverBinlogName returns the server's name for the binlog with this number. It works only if the server is read by
// file offset instead of by GTID.
func serverBinlogName(s *Server, number uint64) string { return binlogName(s.binlog.first.Tag, number) }

func binlogName(base string, number uint64) string { return fmt.Sprintf("%s.%06d", base, number) }

// firstFileAfterGap returns the oldest usable file that cannot be read yet, because transactions before it are missing
// from read. It returns nil if there is no such file.
func (a *archive) firstFileAfterGap(read *gtid.Set) *archivedFile {
	// With file offsets, number is the file in which reading must continue.
	number := resumeNumber(read)
	for _, f := range slices.Backward(a.files) {
		hasLaterNumber := a.kind == gtid.KindFile && f.Number > number
		if f.usable() && (hasLaterNumber || !read.ContainsSet(f.needs)) {
			return f
		}
	}
	return nil
}

// describeMissingFiles returns the part of a halt's text that lists the missing and the unusable files. The gap lies
// between the position g.seen and the file after. If after is nil, the gap ends at the server's oldest binlog. The file
// numbers that are worked out here affect only the text, and never what a skip discards.
func (a *archive) describeMissingFiles(g *gtidState, after *archivedFile) string {
	// reached is the newest file in which the Reader has read or must continue, or nil. With GTIDs, the Reader has reached
	// a file if it has read everything before the file, and has then finished the file or failed in it.
	reached := a.find(func(f *archivedFile) bool {
		if a.kind == gtid.KindFile {
			return f.usable() && f.Number == resumeNumber(g.seen)
		}
		return f.usable() && g.seen.ContainsSet(f.needs) && (f.end != nil || f.problem != nil)
	})

	// Find the base name and the number of the first file that is needed. first is 0 if the number is unknown. There are
	// three sources, and each overrides the previous one:
	//  1. The file in which the Reader stopped.
	//  2. With file offsets, the file that has the first unread byte.
	//  3. reached, or the file after reached if reached was read to its end.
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

	// Find the number of the last file that is needed. That is the file just before after or, if after is nil, just before
	// the server's oldest binlog (a.oldest). If first is still unknown, only the file just before after is named. File
	// numbers of different servers cannot be compared, so last stays at first if another server wrote reached.
	last := first
	sameServer := func(id uint32) bool { return reached == nil || id == reached.ServerID }
	if after != nil && after.Number > 1 && sameServer(after.ServerID) {
		base, first = after.Base, cmp.Or(first, after.Number-1)
		last = max(first, after.Number-1)
	} else if after == nil && a.oldest.Number > first && sameServer(a.oldest.ServerID) {
		last = a.oldest.Number - 1
	}

	notes := a.describeUnusableFiles(first)
	// present matches a copy of the first needed file that is unusable or was not read to its end. The operator must then
	// be told what is wrong with that file, which the notes do, and not that it is missing.
	present := func(f *archivedFile) bool { return f.Number == first && (!f.usable() || f.end == nil) }
	switch {
	case len(a.files) == 0:
		notes = []string{"there is no binlog (subdirectories are not searched)"}
	case first == 0 || a.find(present) != nil:
		// No file can be named as missing: its number is unknown, or it is present but could not be read to its end.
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

// describeUnusableFiles returns a note for each file that cannot be used or could not be read to its end, up to
// maxReportedFiles. The files with the number from or higher come first, because the Reader needs them next.
func (a *archive) describeUnusableFiles(from uint64) (notes []string) {
	files := slices.Clone(a.files)
	// The subtraction is unsigned, so numbers below from wrap around and sort last.
	slices.SortStableFunc(files, func(f, g *archivedFile) int { return cmp.Compare(f.Number-from, g.Number-from) })

	for _, f := range files {
		// A file can have several errors. Report the one that arises first when the file is opened and read.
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
