package outboxread

import (
	"context"
	"time"

	"outbox-relay/binlog/gtid"
)

// PositionCache keeps the last result of Binlog.PositionAt, which scans a binlog file. It is for the Readers of one
// command, one after the other: it does not notice a purge. The zero value is ready.
type PositionCache struct {
	address  string
	at       time.Time
	position *gtid.Set
}

// AttachTo makes r use l, and keep its own results there.
func (c *PositionCache) AttachTo(r *Reader) {
	if r.Binlog == nil {
		return
	}

	find := r.Binlog.PositionAt
	r.Binlog.PositionAt = func(ctx context.Context, t time.Time) (*gtid.Set, error) {
		if t.IsZero() || !t.Equal(c.at) || c.address != r.Login.Address { // each purge moves the oldest position
			position, err := find(ctx, t)
			if err != nil {
				return nil, err
			}
			*c = PositionCache{r.Login.Address, t, position}
		}
		return c.position.Clone(), nil
	}
}
