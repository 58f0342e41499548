package binlog

import (
	"context"
	"strconv"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
)

// A server that was reset or restored can assign a GTID again, and the Reader would take the new transaction for one
// that it has read. The Reader normally detects that by its sample, which is the last transaction read and its commit
// time (see resume_reuse.go). But there is no sample after a first start, a skip or `checkpoint set`.
//
// For such a position, the Reader records the time on the server's clock instead. For example, the server had executed
// the position A:1-100 at 12:00. If a later connect finds that A:95 committed at 12:30, then A:95-100 were reused.
// Reader.acceptServer calls recordPositionTime, and reusedGTIDs calls reusedSincePositionTime. Both work on the
// Reader's current position, r.gtids.seen.

// positionTime records a time at which a server had already executed a whole position. It is stored with the
// checkpoint, as serverMemory.Timed. It applies only to the GTIDs that this server generated, because the commit times
// of replicated transactions come from another clock.
type positionTime struct {
	Position *gtid.Set `json:"position"`
	Server   string    `json:"server"`         // the UUID of the server whose clock was read
	Micros   int64     `json:"micros"`         // the time, in Unix microseconds
	File     string    `json:"file,omitempty"` // the binlog file that the server was writing at that time
	// Ended is a time at which the server had executed nothing beyond the position, or 0 if none is known. All unread
	// transactions committed after Ended, which gives the repair of a later gap its start time.
	Ended int64 `json:"ended,omitempty"`
}

// ReadClock stores the server's current time and binlog file in s, where ServersAfterMove uses them. Call it after the
// position has been determined, so that every transaction of the position committed before that time. If a query fails,
// the time stays unknown.
func (c *Conn) ReadClock(ctx context.Context, s *Server) {
	s.clockFile, _, _ = c.binlogEnd()
	now, _ := c.Query(ctx, queryTimeout, "SELECT CAST(@@timestamp * 1000000 AS SIGNED)")
	s.clock, _ = strconv.ParseInt(now, 10, 64)
}

// newPositionTime returns the positionTime for a position that s has executed, using the time from ReadClock. It
// returns nil if that time is unknown, or if all GTIDs of the position are from other servers. It also returns nil for
// a position of file offsets, which already includes its file's creation time to reveal a reset.
func (s *Server) newPositionTime(position *gtid.Set) *positionTime {
	if s == nil || s.clock == 0 || position.Kind() == gtid.KindFile {
		return nil
	}
	if hasOnlyForeignGTIDs := !position.IsEmpty() && len(s.newestOwnRanges(position, position)) == 0; hasOnlyForeignGTIDs {
		return nil
	}
	return &positionTime{Position: position.Clone(), Server: s.UUID.String(), Micros: s.clock, File: s.clockFile}
}

// newestOwnRanges looks at the GTIDs that s generated and that are in both a and b. To examine a single set, callers
// pass it twice. It returns the range with the highest numbers for each sequence, which is a combination of UUID and
// tag.
func (s *Server) newestOwnRanges(a, b *gtid.Set) map[gtidSequence]gtid.Range {
	ranges := map[gtidSequence]gtid.Range{}
	for g := range gtid.Intersect(a, b).Ranges() {
		if s.generates(g.UUID) {
			ranges[gtidSequence{g.UUID, g.Tag}] = g
		}
	}
	return ranges
}

// isFor reports whether t was recorded for exactly this position. It returns false if t is nil.
func (t *positionTime) isFor(position *gtid.Set) bool {
	return t != nil && t.Position != nil && t.Position.Equal(position)
}

// wasTakenOn reports whether t was read from the clock of s.
func (t *positionTime) wasTakenOn(s *Server) bool {
	server, err := gtid.ParseUUID(t.Server)
	return err == nil && s.generates(server)
}

// recordPositionTime records a positionTime if the Reader has no sample. It is called after the position has been
// verified on s. If a positionTime from s exists already, it keeps its time and file, and only Ended may be added.
func (r *Reader) recordPositionTime(ctx context.Context, c *Conn, s *Server) {
	m, seen := &r.servers, r.gtids.seen
	timed := m.Timed.isFor(seen) && m.Timed.wasTakenOn(s)
	complete := timed && m.Timed.Ended != 0
	if r.gtids.hasSample() || complete {
		return
	}

	c.ReadClock(ctx, s)
	t := s.newPositionTime(seen)
	if t == nil {
		return
	}
	if timed {
		t.Micros, t.File = m.Timed.Micros, m.Timed.File
	}

	// The clock was read before this query, so if the server has nothing beyond the position now, it had nothing then.
	if executed, err := c.Executed(ctx, queryTimeout); err == nil && seen.ContainsSet(executed) {
		t.Ended = s.clock
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.Timed = t
}

// reusedSincePositionTime returns the GTIDs of the position that committed after the recorded time, and so were reused.
// The result is empty if no time was recorded for this position on this server, and on a Galera cluster.
func (r *Reader) reusedSincePositionTime(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report,
) (*gtid.Set, error) {
	reused, t := new(gtid.Set), r.servers.Timed
	if !t.isFor(r.gtids.seen) || !t.wasTakenOn(s) || report.Galera() {
		return reused, nil
	}

	// Search the server's own GTIDs that are in the position and still in its binlog. The probe reads commit times from
	// the binlog, and first is 0 if none is later than the recorded time.
	for _, gtids := range s.newestOwnRanges(t.Position, gtid.Minus(s.Executed, s.Purged)) {
		probe := commitTimeProbe{ctx: ctx, login: c.Login(), server: s, gtids: gtids, onlyInRange: true}
		first, err := probe.firstCommittedAfter(t.Micros)
		if err != nil {
			return reused, err
		}
		gtids.First = first
		if first != 0 {
			reused.AddRange(gtids)
		}
	}
	return reused, nil
}
