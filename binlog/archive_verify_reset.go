package binlog

import (
	"context"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/binlogfile"
)

var errBeforeReset = foreignBecause("it is from before a reset, after which the server used its GTIDs again")

// startingGTIDs returns the transactions before a file or, if there are none, its first one.
func (a *archive) startingGTIDs(ctx context.Context, f *archivedFile) (_ *gtid.Set, err error) {
	if !f.Before.IsEmpty() {
		return f.Before, nil
	}
	if f.opening == nil {
		if f.opening, err = a.scan(ctx, f, true); err != nil {
			return nil, err
		}
	}
	return &f.opening.gtids, nil
}

// markFilesBeforeReset finds the files from before a reset. A reset keeps the server's UUID, so it shows only where a file does
// not fit the server's own. Such files still hold the transactions of a restored backup.
func (a *archive) markFilesBeforeReset(ctx context.Context) error {
	base, _ := binlogfile.SplitName(a.oldest.Name)
	var earlier, own []*archivedFile
	var last *archivedFile       // of the own files before the server's, the one that starts furthest on
	begun := map[uint64]uint32{} // for each number, when its newest file was begun
	for _, f := range a.files {
		f.stale = false
		matchesServer := f.Err == nil && f.ServerID == a.oldest.ServerID && strings.HasSuffix(f.Base, base)
		if !matchesServer || f.Created >= a.oldest.Created {
			continue
		}
		earlier = append(earlier, f)
		if start, err := a.startingGTIDs(ctx, f); err != nil {
			return err
		} else if gtid.Intersect(start, a.generated).IsEmpty() { // another server may have the same server_id
			continue
		}
		own, begun[f.Number] = append(own, f), max(begun[f.Number], f.Created)
		if f.Number < a.oldest.Number && (last == nil || f.count >= last.count) {
			last = f
		}
	}
	if a.noSample && last != nil {
		if err := a.ensureScanned(ctx, last); err != nil {
			return err
		}
	}
	var before uint32 // the reset came after this time
	for _, f := range own {
		numberWasReused := f.Number != 0 && f.Created < begun[f.Number]
		if numberWasReused || a.contradictsServer(f) {
			before = max(before, f.Created)
		}
	}
	a.reissued = nil
	if before == 0 {
		return nil
	}
	a.reissued = gtid.Intersect(a.logged, a.generated)
	for _, f := range earlier {
		f.stale = f.Created <= before || f.Number >= a.oldest.Number
		if f.stale && !gtid.Intersect(f.Before, a.reissued).IsEmpty() {
			f.foreign = errBeforeReset
		}
	}
	return nil
}

// contradictsServer reports whether a file that was begun before the server's oldest cannot have led to that one.
func (a *archive) contradictsServer(f *archivedFile) bool {
	if f.Number >= a.oldest.Number {
		return f.Number == a.oldest.Number || f.Number > a.newest
	}
	return f.contents != nil && a.checkPrecedes(f, &a.oldest) != nil
}

// accountForRestoredBackup places the transactions of a backup that the server was restored from. Its own files follow them without
// listing them. The files of the server that the backup was taken from may hold them.
func (a *archive) accountForRestoredBackup(ctx context.Context, s *Server) error {
	restored := new(gtid.Set)
	for g := range a.unarchived.Ranges() {
		if a.kind == gtid.KindMySQL || a.kind == gtid.KindMariaDB && g.First == 1 { // not what MariaDB left out later
			restored.AddRange(g)
		}
	}
	if restored.IsEmpty() {
		return nil
	}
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
	for f, start := range starts {
		listsBackup := !gtid.Intersect(start, restored).IsEmpty()
		mayBeOtherServers := f.ServerID != a.oldest.ServerID || backupOrigins[f.ServerID]
		if listsBackup || start.IsEmpty() && mayBeOtherServers {
			continue
		}
		newest := newestBySequence(start)
		for g := range restored.Ranges() {
			if n, listed := newest[gtidSequence{g.UUID, g.Tag}]; !listed || n > g.Last {
				f.needs.AddRange(g)
			}
		}
		f.count = f.needs.Count()
	}
	return nil
}
