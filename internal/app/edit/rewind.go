package edit

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
)

// Rewind is a position before the transactions that committed since a time.
type Rewind struct {
	Server *binlog.Server // on which it was found
	// Oldest is when that server's binlog begins. It can be after the time if the server has purged nothing.
	Oldest   time.Time
	position *gtid.Set
}

// FindRewind searches the server that ResolvePosition would choose.
func FindRewind(ctx context.Context, cfg *config.Config, t time.Time) (r Rewind, err error) {
	r.position, r.Server, err = findPosition(ctx, cfg, func(c *binlog.Conn, s *binlog.Server) (*gtid.Set, error) {
		position, err := c.PositionBefore(ctx, s, t)
		if err != nil {
			return nil, err
		}
		if r.Oldest, err = c.OldestBinlogTime(ctx, s); err != nil {
			return nil, err
		}
		return c.Resolve(ctx, s, position)
	})
	return r, err
}

// From returns the position that replaces that of old, which may be nil. It passes nothing that old has not passed.
func (r Rewind) From(old *checkpoint.Checkpoint) (*gtid.Set, error) {
	if old == nil {
		return r.position, nil
	}
	if old.GTIDSet.Kind() == gtid.KindFile && r.Server.GTIDMode == "ON" { // no GTID set precedes an offset
		return nil, errors.New("nothing was changed: the stored position is from before the switch to GTIDs; " +
			"run SET GLOBAL gtid_mode = ON_PERMISSIVE and repeat this with source.position: file")
	}
	if r.position.IsEmpty() {
		return r.position, nil
	}
	if old.Polling {
		return nil, errors.New("this relay has been polling, so it has no position to rewind")
	}
	from := old.GTIDSet
	both := gtid.Intersect(from, r.position)
	switch origin := from.Origin(); {
	case from.IsEmpty():
		return from, nil
	case both.IsEmpty(), origin.File != 0 && origin.Server != r.Server.UUID:
		return nil, errors.New("nothing was changed: the stored position is not from the binlog at " + r.Server.Address +
			", so it cannot be rewound there; outbox-relay check says how to move to that server")
	case from.ContainsSet(r.position):
		return r.position, nil // with its own origin
	}
	return both, nil
}
