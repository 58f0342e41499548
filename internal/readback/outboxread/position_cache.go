package outboxread

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
)

// PositionCache remembers the last result of Binlog.PositionAt, which finds the binlog position for a time. That search
// is slow, because it scans a binlog file. The fix command needs the same position more than once, because it repairs
// rows and then verifies the same rows with another Reader.
//
// The cache does not notice when the binlog is purged, so it must not outlive one command. The Readers that share it
// must not run concurrently. The zero value is an empty cache.
type PositionCache struct {
	address  string    // the server that was searched
	at       time.Time // the time that was searched for
	position *gtid.Set
}

// AttachTo wraps r.Binlog.PositionAt, so that r uses the cached position and stores new results in c.
func (c *PositionCache) AttachTo(r *Reader) {
	if r.Binlog == nil {
		return
	}

	find := r.Binlog.PositionAt
	r.Binlog.PositionAt = func(ctx context.Context, t time.Time) (*gtid.Set, error) {
		// The zero time asks for the oldest position. Every purge changes that position, so it is always looked up again.
		if t.IsZero() || !t.Equal(c.at) || c.address != r.Login.Address {
			position, err := find(ctx, t)
			if err != nil {
				return nil, err
			}
			*c = PositionCache{r.Login.Address, t, position}
		}
		return c.position.Clone(), nil
	}
}
