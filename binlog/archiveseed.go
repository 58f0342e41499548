package binlog

import (
	"cmp"
	"context"
	"slices"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
)

// noteSeeds places the files of any server that was seeded from a backup. Their heads do not list its transactions, so
// only the numbers at which the files begin show it.
func (a *archive) noteSeeds(ctx context.Context) error {
	if a.kind == gtid.KindFile {
		return nil
	}
	files := slices.DeleteFunc(slices.Clone(a.files), func(f *archivedFile) bool { return !f.usable() })
	slices.SortFunc(files, func(f, g *archivedFile) int {
		return cmp.Or(cmp.Compare(f.ServerID, g.ServerID), cmp.Compare(g.Number, f.Number))
	})
	var later *archivedFile
	var seed *gtid.Set
	for _, f := range files {
		start, err := a.start(ctx, f)
		if err != nil {
			return err
		}
		if start.IsEmpty() && later != nil && later.Before.IsEmpty() && later.ServerID == f.ServerID {
			f.seeded = later.seeded // nothing was logged between their heads
		} else {
			seed, err = a.seedOf(ctx, f)
			if err != nil {
				return err
			}
			f.seeded = 0
			if f.Before.IsEmpty() && !seed.IsEmpty() {
				f.seeded = max(f.replicated.latest, 1) - 1 // so that a start in that second is accepted
			}
		}
		f.count += gtid.Minus(seed, f.needs).Count()
		f.needs.AddSet(seed)
		later = f
	}
	return nil
}

// seedOf returns the purged transactions that precede the first ones that a file's server has logged. The caller has
// called start.
func (a *archive) seedOf(ctx context.Context, f *archivedFile) (*gtid.Set, error) {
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
		return a.purgedInDomainBefore(f.replicated.open), nil
	case a.purgedBelow(&f.replicated.gtids).IsEmpty():
		return new(gtid.Set), nil
	}
	if err := a.scanAll(ctx, f); err != nil { // a parallel replica may have logged a lower number later
		return nil, err
	}
	return a.purgedBelow(&f.contents.gtids), nil
}

// firstReplicated scans a server's first file past its own setup, such as accounts. It returns f.opening unless the
// first transaction of another server follows numbers that the file lacks.
func (a *archive) firstReplicated(ctx context.Context, f *archivedFile) (*fileScan, error) {
	result, scan := f.opening, new(fileScan)
	var own gtid.GTID
	read := 0
	_, err := f.walk(ctx, func(ev *wire.Event) bool {
		a.noteEvent(scan, ev)
		id := scan.open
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
	var last gtidSource
	for g := range set.Ranges() {
		source := gtidSource{g.UUID, g.Tag}
		if source != last && g.First > 1 && g.UUID.String() != a.group {
			below.AddRange(gtid.Range{UUID: g.UUID, Tag: g.Tag, First: 1, Last: g.First - 1})
		}
		last = source
	}
	return gtid.Intersect(below, a.purged)
}

// purgedInDomainBefore returns the purged transactions that lead up to a GTID of MariaDB. They are its own server's,
// unless another's end right before it.
func (a *archive) purgedInDomainBefore(id gtid.GTID) *gtid.Set {
	for g := range a.purged.Ranges() {
		if domainOf(g.UUID) == domainOf(id.UUID) && g.Last+1 == id.Number {
			return setOf(g)
		}
	}
	return a.purgedBelow(setOf(single(id)))
}

// begun returns the last second in which a transaction before the file may have committed.
func (f *archivedFile) begun() uint32 { return max(f.Created, f.seeded) }
