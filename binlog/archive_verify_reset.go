package binlog

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/binlogfile"
)

// This file handles two events in a server's past that make the GTIDs in archived files misleading. archive.refresh
// calls its functions after it has listed the files.
//   - After a reset, the server numbers its files and GTIDs from 1 again, so an older file can have other transactions
//     under the GTIDs that the Reader needs. markFilesBeforeReset finds such files, for MySQL GTIDs only.
//   - After a restore from a data backup, the server's files do not list the backup's transactions as preceding them,
//     so the Reader could read the files too early. accountForRestoredBackup corrects the order for the server being
//     read, and placeRestoredFiles for any server that has files in the archive.

// errBeforeReset is the reason for rejecting a file whose GTIDs the server has reused.
var errBeforeReset = foreignBecause("it is from before a reset, after which the server used its GTIDs again")

// startingGTIDs returns the GTIDs that show where in the history a file starts. Those are the transactions that its
// header lists as preceding it (Before), or the file's first transaction if that list is empty. The result is empty if
// the scan finds no transaction either. It belongs to f, so the caller must not change it.
func (a *archive) startingGTIDs(ctx context.Context, f *archivedFile) (_ *gtid.Set, err error) {
	if !f.Before.IsEmpty() {
		return f.Before, nil
	}
	if f.opening == nil {
		if f.opening, err = a.scan(ctx, f, firstGTIDOnly); err != nil {
			return nil, err
		}
	}
	return &f.opening.gtids, nil
}

// markFilesBeforeReset sets beforeReset on the files that a MySQL server wrote before a reset. A reset keeps the
// server's UUID, so it shows only in a file that does not fit the server's current files. For example, an archived
// binlog.000040 that is older than the server's binlog.000003 must be from before a reset, if the server has not
// reached number 40.
//
// The function finds the newest file that must be from before a reset, and marks that file and the older ones. It also
// stores in a.reissued the GTIDs that the server has used since the reset and has purged.
//
// A marked file remains usable, because it may hold the transactions of a data backup that was restored after the
// reset. It is rejected here only if its header lists a GTID of a.reissued. Otherwise, reading the file fails with
// errBeforeReset at the first such GTID (archive_read.go).
func (a *archive) markFilesBeforeReset(ctx context.Context) error {
	base, _ := binlogfile.SplitName(a.oldest.Name)

	// earlier collects the files that have the server's server_id and file name, and are older than a.oldest. Another
	// server may have the same server_id, so own collects only those that start with GTIDs of this server. Only a file in
	// own can show that there was a reset, but any file in earlier can then be marked.
	var earlier, own []*archivedFile
	var last *archivedFile       // of the own files numbered below a.oldest, the one that most transactions precede
	begun := map[uint64]uint32{} // for each file number, the creation time of the newest own file
	for _, f := range a.files {
		f.beforeReset = false
		matchesServer := f.Err == nil && f.ServerID == a.oldest.ServerID && strings.HasSuffix(f.Base, base)
		if !matchesServer || f.Created >= a.oldest.Created {
			continue
		}
		earlier = append(earlier, f)
		if start, err := a.startingGTIDs(ctx, f); err != nil {
			return err
		} else if gtid.Intersect(start, a.generated).IsEmpty() {
			continue
		}
		own = append(own, f)
		begun[f.Number] = max(begun[f.Number], f.Created)
		if f.Number < a.oldest.Number && (last == nil || f.count >= last.count) {
			last = f
		}
	}

	// The Reader normally recognizes a file from before a reset by the commit time of the last transaction that it read.
	// If it has no such time (noSample), scan the last file, so that contradictsServer can check that file's end.
	if a.noSample && last != nil {
		if err := a.ensureScanned(ctx, last); err != nil {
			return err
		}
	}

	// Find the newest file that must be from before a reset: a newer file has its number, or it contradicts the server.
	var cutoff uint32 // the creation time of that file, or 0
	for _, f := range own {
		numberWasReused := f.Number != 0 && f.Created < begun[f.Number]
		if numberWasReused || a.contradictsServer(f) {
			cutoff = max(cutoff, f.Created)
		}
	}
	a.reissued = nil
	if cutoff == 0 {
		return nil
	}

	// a.logged holds the transactions of the binlogs that the server has purged. It wrote those binlogs after the reset,
	// so a file from before the reset has other transactions under the same GTIDs, if this server generated them.
	a.reissued = gtid.Intersect(a.logged, a.generated)
	for _, f := range earlier {
		// A file is from before the reset if it is no newer than the file that was just found. So is a file that is older
		// than a.oldest without having a lower number, because the numbers only grow between resets. If its header lists a
		// reused GTID, the file continues the old history and is rejected.
		f.beforeReset = f.Created <= cutoff || f.Number >= a.oldest.Number
		if f.beforeReset && !gtid.Intersect(f.Before, a.reissued).IsEmpty() {
			f.foreign = errBeforeReset
		}
	}
	return nil
}

// contradictsServer reports whether f, which was created before a.oldest, cannot be a predecessor of a.oldest. That is
// so if f has the same number, or a number that the server has not reached. A file with a lower number is checked only
// if it has been scanned. checkPrecedes then tests that a.logged has the GTIDs that the server generated in f and, if
// the numbers are consecutive, that the closing event of f fits the creation of a.oldest.
func (a *archive) contradictsServer(f *archivedFile) bool {
	if f.Number >= a.oldest.Number {
		return f.Number == a.oldest.Number || f.Number > a.newest
	}
	return f.contents != nil && a.checkPrecedes(f, &a.oldest) != nil
}

// accountForRestoredBackup handles a server that was restored from a data backup. The backup's transactions count as
// purged, but were never in this server's binlogs. They may be in archived files of the server that the backup was
// taken from, and must be read first. So they are added to the needs of each file that was written after the restore.
//
// For example, server B was restored from a backup with the transactions A:1-100. An archived file of B that starts at
// B:1 gets A:1-100 as its needs. An archived file of A that starts after A:50 keeps its needs, because that file holds
// a part of the backup.
func (a *archive) accountForRestoredBackup(ctx context.Context, s *Server) error {
	// a.unarchived starts as the purged transactions that the header of a.oldest does not list. On MariaDB, only ranges
	// that start at 1 are from a backup. The others are sequence numbers that the server left out later.
	restored := new(gtid.Set)
	for g := range a.unarchived.Ranges() {
		if a.kind == gtid.KindMySQL || a.kind == gtid.KindMariaDB && g.First == 1 {
			restored.AddRange(g)
		}
	}
	if restored.IsEmpty() {
		return nil
	}

	// Find the servers whose files start among the backup's transactions. The archive can supply those ranges, so they are
	// removed from a.unarchived. What remains there is in no known file, so a seek in the archive does not look for it.
	// starts has each usable file's starting GTIDs, without those that the server s has not executed.
	starts := map[*archivedFile]*gtid.Set{}
	backupOrigins := map[uint32]bool{} // by server_id
	for _, f := range a.files {
		if !f.usable() {
			continue
		}
		start, err := a.startingGTIDs(ctx, f)
		if err != nil {
			return err
		}
		starts[f] = gtid.Intersect(start, s.Executed)
		for g := range restored.Ranges() {
			if !gtid.Intersect(starts[f], setOf(g)).IsEmpty() {
				backupOrigins[f.ServerID] = true
				a.unarchived.Subtract(setOf(g))
			}
		}
	}

	// Add the backup's transactions to the needs of the files that come after them.
	for f, start := range starts {
		listsBackup := !gtid.Intersect(start, restored).IsEmpty()
		mayBeOtherServers := f.ServerID != a.oldest.ServerID || backupOrigins[f.ServerID]
		// A file that starts among the backup's transactions needs no correction. Nor is a file corrected if its start is
		// unknown and the server that the backup came from may have written it. Such a file may hold a part of the backup,
		// and would then have to be read before itself.
		if listsBackup || start.IsEmpty() && mayBeOtherServers {
			continue
		}

		// The file comes after a restored range, unless it starts at an earlier number of the same GTID sequence. A sequence
		// is the GTIDs with one UUID and tag. For example, a file that starts at A:20 does not need A:50-100.
		newest := newestBySequence(start)
		for g := range restored.Ranges() {
			// n is the highest number of that sequence at the file's start.
			if n, listed := newest[gtidSequence{g.UUID, g.Tag}]; !listed || n > g.Last {
				f.needs.AddRange(g)
			}
		}
		f.count = f.needs.Count() // the files are sorted by count
	}
	return nil
}

// placeRestoredFiles corrects needs and count for the files of any server that was restored from a backup. The headers
// of those files do not list the backup's transactions, so only the numbers at which the files begin reveal the backup.
// For example, if a replica's first file has an empty header and begins with A:101, then that file needs A:1-100.
func (a *archive) placeRestoredFiles(ctx context.Context) error {
	if a.kind == gtid.KindFile {
		return nil
	}
	files := slices.DeleteFunc(slices.Clone(a.files), func(f *archivedFile) bool { return !f.usable() })
	slices.SortFunc(files, func(f, g *archivedFile) int {
		return cmp.Or(cmp.Compare(f.ServerID, g.ServerID), cmp.Compare(g.Number, f.Number))
	})
	var later *archivedFile
	var backup *gtid.Set
	for _, f := range files {
		start, err := a.startingGTIDs(ctx, f)
		if err != nil {
			return err
		}
		// Each server's files are visited from the newest to the oldest. A file without transactions shows nothing itself, so
		// it takes over the backup of the file after it.
		if start.IsEmpty() && later != nil && later.Before.IsEmpty() && later.ServerID == f.ServerID {
			f.backupUntil = later.backupUntil // nothing was logged between their heads
		} else {
			backup, err = a.backupBefore(ctx, f)
			if err != nil {
				return err
			}
			f.backupUntil = 0
			if f.Before.IsEmpty() && !backup.IsEmpty() {
				f.backupUntil = max(f.replicated.latestCommit, 1) - 1 // so that a start in that second is accepted
			}
		}
		f.count += gtid.Minus(backup, f.needs).Count()
		f.needs.AddSet(backup)
		later = f
	}
	return nil
}

// backupBefore returns the purged transactions that precede the first ones that a file's server has logged. The caller
// must have called startingGTIDs, which sets f.opening.
func (a *archive) backupBefore(ctx context.Context, f *archivedFile) (*gtid.Set, error) {
	if !f.Before.IsEmpty() {
		return a.purgedBelow(f.Before), nil
	}
	if f.replicated == nil {
		first, err := a.firstReplicated(ctx, f)
		if err != nil {
			return nil, err
		}
		f.replicated = first
	}
	switch {
	case a.kind == gtid.KindMariaDB && !f.opening.gtids.IsEmpty():
		return a.purgedInDomainBefore(f.replicated.unfinished), nil
	case a.purgedBelow(&f.replicated.gtids).IsEmpty():
		return new(gtid.Set), nil
	}
	if err := a.ensureScanned(ctx, f); err != nil { // a parallel replica may have logged a lower number later
		return nil, err
	}
	return a.purgedBelow(&f.contents.gtids), nil
}

// firstReplicated scans a server's first file past the server's own setup, such as accounts, to the first transaction
// that it replicated. If the number of that transaction shows that earlier ones are not in the file, the result is that
// scan. Otherwise it is f.opening.
func (a *archive) firstReplicated(ctx context.Context, f *archivedFile) (*fileScan, error) {
	result, scan := f.opening, new(fileScan)
	var own gtid.GTID
	read := 0
	_, err := f.walk(ctx, func(ev *wire.Event) bool {
		a.scanEvent(scan, ev)
		id := scan.unfinished
		if id.Number == 0 || ev.ServerID == f.ServerID {
			own = cmp.Or(id, own)
			read += int(ev.Size)
			return read < setupBytes
		}
		continues := f.MariaDB && domainOf(id.UUID) == domainOf(own.UUID) && id.Number == own.Number+1
		if id.Number > 1 && !continues {
			result = scan
		}
		return false
	})
	return result, err
}

// purgedBelow returns the purged transactions below the lowest number that a set has of each server. It leaves out a
// replication group, whose members draw their numbers in blocks.
func (a *archive) purgedBelow(set *gtid.Set) *gtid.Set {
	below := new(gtid.Set)
	var last gtidSequence
	for g := range set.Ranges() {
		source := gtidSequence{g.UUID, g.Tag}
		if source != last && g.First > 1 && g.UUID.String() != a.group {
			below.AddRange(gtid.Range{UUID: g.UUID, Tag: g.Tag, First: 1, Last: g.First - 1})
		}
		last = source
	}
	return gtid.Intersect(below, a.purged)
}

// purgedInDomainBefore returns the purged transactions that lead up to a MariaDB GTID. If a purged range of the same
// domain ends right before id, that range is the result, whichever server generated it. Otherwise the result is the
// lower numbers of the server that generated id.
func (a *archive) purgedInDomainBefore(id gtid.GTID) *gtid.Set {
	for g := range a.purged.Ranges() {
		if domainOf(g.UUID) == domainOf(id.UUID) && g.Last+1 == id.Number {
			return setOf(g)
		}
	}
	return a.purgedBelow(setOf(single(id)))
}
