package binlog

import (
	"context"
	"strconv"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/servercheck"
)

// positionTime stands in for the sample of a position that no transaction was read up to, as after a first start, a
// skip or checkpoint set. The server had executed the whole position at that time. If one of those GTIDs committed
// later, it has been reused. Only the server's own GTIDs are compared, because the others have another clock's times.
type positionTime struct {
	Position *gtid.Set `json:"position"`
	Server   string    `json:"server"`
	Micros   int64     `json:"micros"`
	File     string    `json:"file,omitempty"` // the binlog that was being written
	// Ended is a time at which the server had executed nothing but the position, or 0.
	Ended int64 `json:"ended,omitempty"`
}

// ReadClock notes the server's time in s, for ServersAfterMove. Call it after the position is known. A failure only
// leaves the time unknown.
func (c *Conn) ReadClock(ctx context.Context, s *Server) {
	s.clockFile, _, _ = c.binlogEnd()
	now, _ := c.Query(ctx, queryTimeout, "SELECT CAST(@@timestamp * 1000000 AS SIGNED)")
	s.clock, _ = strconv.ParseInt(now, 10, 64)
}

// newPositionTime returns the time of a position that s has executed, or nil if it could prove nothing. File offsets need none,
// because they name the file's creation time.
func (s *Server) newPositionTime(position *gtid.Set) *positionTime {
	if s == nil || s.clock == 0 || position.Kind() == gtid.KindFile {
		return nil
	}
	if hasOnlyForeignGTIDs := !position.IsEmpty() && len(s.newestOwnRanges(position, position)) == 0; hasOnlyForeignGTIDs {
		return nil
	}
	return &positionTime{Position: position.Clone(), Server: s.UUID.String(), Micros: s.clock, File: s.clockFile}
}

// newestOwnRanges returns the newest range of each sequence that s generates, among the GTIDs that are in both sets.
func (s *Server) newestOwnRanges(a, b *gtid.Set) map[gtidSequence]gtid.Range {
	ranges := map[gtidSequence]gtid.Range{}
	for g := range gtid.Intersect(a, b).Ranges() {
		if s.generates(g.UUID) {
			ranges[gtidSequence{g.UUID, g.Tag}] = g
		}
	}
	return ranges
}

// isFor reports whether t belongs to the position. t may be nil.
func (t *positionTime) isFor(position *gtid.Set) bool {
	return t != nil && t.Position != nil && t.Position.Equal(position)
}

// wasTakenOn reports whether t was read from the clock of s.
func (t *positionTime) wasTakenOn(s *Server) bool {
	server, err := gtid.ParseUUID(t.Server)
	return err == nil && s.generates(server)
}

// recordPositionTime records the time of a position without a sample, once s has been accepted for it.
func (r *Reader) recordPositionTime(ctx context.Context, c *Conn, s *Server) {
	m, seen := &r.servers, r.gtids.seen
	timed := m.Timed.isFor(seen) && m.Timed.wasTakenOn(s)
	if r.gtids.hasSample() || timed && m.Timed.Ended != 0 {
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
	if executed, err := c.Executed(ctx, queryTimeout); err == nil && seen.ContainsSet(executed) {
		t.Ended = s.clock
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Timed = t
}

// reusedSincePositionTime returns the GTIDs of a position without a sample that committed after the position's time.
func (r *Reader) reusedSincePositionTime(
	ctx context.Context, c *Conn, s *Server, report *servercheck.Report,
) (*gtid.Set, error) {
	reused, t := new(gtid.Set), r.servers.Timed
	if !t.isFor(r.gtids.seen) || !t.wasTakenOn(s) || report.Galera() {
		return reused, nil
	}
	for _, gtids := range s.newestOwnRanges(t.Position, gtid.Minus(s.Executed, s.Purged)) {
		probe := commitTimeProbe{ctx: ctx, login: c.login(), server: s, gtids: gtids, onlyInRange: true}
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
