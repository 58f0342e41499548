package binlog

import (
	"context"
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
)

// MariaDB's DELETE_DOMAIN_ID removes a domain whose transactions are all purged from the server's state. Older files
// still list it at their head, and its numbers may start again at 1. So the domain must leave the position, and its
// entries in those lists count only as evidence of what was purged.

// absentDomains returns the part of a set whose domains the state lacks.
func absentDomains(set, state *gtid.Set) *gtid.Set {
	absent, present := new(gtid.Set), newestByDomain(state)
	for g := range set.Ranges() {
		if _, found := present[domainOf(g.UUID)]; !found {
			absent.AddRange(g)
		}
	}
	return absent
}

// sameEntries returns the entries of a GTID list that are also entries of another, which may be nil.
func sameEntries(list, other *gtid.Set) *gtid.Set {
	same := new(gtid.Set)
	for g := range list.Ranges() {
		if entry := setOf(g); gtid.Intersect(generatedBy(g.UUID), other).Equal(entry) {
			same.AddSet(entry)
		}
	}
	return same
}

// withoutDeleted returns one of the server's GTID lists without the entries of deleted domains.
func (f *mariaDBFlavor) withoutDeleted(list *gtid.Set) *gtid.Set {
	return gtid.Minus(list, sameEntries(list, f.deleted))
}

// listBefore returns the transactions before a file, apart from those of deleted domains.
func (f *mariaDBFlavor) listBefore(ctx context.Context, c *Conn, file string) (*gtid.Set, error) {
	list, err := c.previousGTIDs(ctx, file)
	if err != nil {
		return nil, err
	}
	return f.withoutDeleted(list), nil
}

// alignDomains finds the entries of deleted domains. One that is in use again is known only from memory.
func (f *mariaDBFlavor) alignDomains(s *Server) error {
	f.deleted = new(gtid.Set)
	if server := f.reader.gtids.location.Server; server == s.UUID || server == (gtid.UUID{}) {
		f.deleted = sameEntries(s.Purged, f.reader.servers.deletedDomains())
	}
	s.Purged = gtid.Minus(s.Purged, f.deleted)
	if s.deleted != nil {
		f.deleted.AddSet(s.deleted)
	}
	// No position would do: one with these numbers is ahead of the server, and one without them has a gap.
	if ahead := gtid.Minus(s.Purged, s.Executed); !ahead.IsEmpty() && !f.reader.isScanner {
		halt := &SourceError{
			Reason: ReasonGTIDOrder, Retry: true,
			Detail: fmt.Sprintf("the sequence numbers of the server at %s went back: it will assign %s again, "+
				"which its oldest binlog lists as used", s.Address, ahead),
		}
		return halt.advise(problem.Steps{
			problem.Run(problem.Fix, "start a new binlog file with", "FLUSH BINARY LOGS;"),
			problem.Do("then purge the older binlog files"),
		}, stepsNewPosition.After("then "))
	}
	return nil
}

// deletedPart returns the part of the position that is in domains which s has deleted. It adds to s.Purged what the
// Reader had not read of such domains.
func (f *mariaDBFlavor) deletedPart(ctx context.Context, c *Conn, s *Server) (*gtid.Set, error) {
	seen, place := f.reader.gtids.seen, f.reader.gtids.location
	absent := absentDomains(seen, s.Executed)
	deleted := gtid.Intersect(absent, s.deleted)
	if s.deleted != nil {
		unread := gtid.Minus(gtid.Minus(s.deleted, seen), sameEntries(s.deleted, f.reader.servers.deletedDomains()))
		if place.Server != s.UUID || place.File == "" || binlogNumber(place.File) >= binlogNumber(s.oldestFile) {
			unread.Subtract(absentDomains(unread, seen)) // these ended before the position
		}
		s.Purged.AddSet(unread)
	}
	if deleted.Equal(absent) {
		return deleted, nil
	}
	// No file lists the domain any more. It was deleted, not lost, if the binlog still has the Reader's coordinates.
	intact, err := f.endsAtPlace(ctx, c, s, gtid.Minus(seen, absent))
	if intact {
		return absent, nil
	}
	return deleted, err
}

func (m *serverMemory) deletedDomains() *gtid.Set {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.Deleted
}

// setDeletedDomains takes ownership of the set.
func (m *serverMemory) setDeletedDomains(deleted *gtid.Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Deleted = deleted
	if deleted.IsEmpty() {
		m.Deleted = nil
	}
}
