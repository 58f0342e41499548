package binlog

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
)

// rewindSlack is how long before its time a rewind starts to look at every transaction. Commit times are not ordered:
// they are those of the first server, and a clock can be set back.
const rewindSlack = time.Hour

// PositionBefore is PositionAt for a rewind, which may start early but not late. Every transaction after the position
// is read again, so it precedes the first one that committed at t or later by any clock: that of its first server,
// that of s, or this host's. It usually reads an hour of the binlog and two more files.
func (c *Conn) PositionBefore(ctx context.Context, s *Server, t time.Time) (*gtid.Set, error) {
	asked := time.Now()
	c.ReadClock(ctx, s)
	if s.clock != 0 {
		t = t.Add(min(time.UnixMicro(s.clock).Sub(asked), 0))
	}
	position, err := c.seek(ctx, s, t, rewindSlack, func(at scanPoint) bool {
		micros := max(at.commitMicros, at.immediateMicros)
		return at.open && (micros >= t.UnixMicro() || micros == t.Unix()*1e6) // some servers log whole seconds
	})
	if err != nil || !position.ContainsSet(s.Purged) {
		return position, err
	}
	oldest, kept, err := c.lastFile(ctx, func(file string) (bool, error) {
		created, err := c.fileCreated(ctx, s, file)
		return int64(created) < t.Unix(), err
	})
	if err != nil || kept {
		return position, err
	}
	return c.scanFrom(ctx, s, oldest, func(scanPoint) bool { return true }) // it logged all of them since t
}
