package app

import (
	"context"
	"errors"
	"sync/atomic"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
)

var errOtherServer = errors.New("the checkpoint's position belongs to another server")

// Distance asks server, or without one, the configured server to which the place belongs. After a failover or a purge,
// and for a first checkpoint, no server has that place. The binlog that the relay needs expires all the same, so
// Distance then returns only the retention of the first server that responds.
func (s *binlogSource) Distance(ctx context.Context, server mysqlconn.Login, at binlog.Place) (binlog.Kept, error) {
	if server.Address != "" {
		return binlog.Distance(ctx, server, at.File, at.Position)
	}

	var kept binlog.Kept
	var retentions []servercheck.Retention
	err := setup.OnSource(ctx, s.cfg, func(c *binlog.Conn) error {
		if retention, err := servercheck.ReadRetention(servercheck.On(c.Conn)); err == nil {
			retentions = append(retentions, retention)
		}

		found, err := c.Server(c.Login().Address)
		if err != nil {
			return err
		}
		if found.UUID != at.Server {
			return errOtherServer
		}
		kept, err = c.Kept(ctx, c.Login(), at.File, at.Position)
		return err
	})
	if err != nil && len(retentions) > 0 {
		return binlog.Kept{Before: -1, Retention: retentions[0].Age}, nil
	}
	return kept, err
}

// purgeWatch implements relay.Retention.Purged. It is safe for concurrent use.
type purgeWatch struct {
	// lastIntact is the last GTID set, as a string, that was read from the binlog backup without finding a gap. That set
	// is not read again.
	lastIntact atomic.Value
}

func (w *purgeWatch) Purged(ctx context.Context, l mysqlconn.Login, from *gtid.Set) (*gtid.Set, error) {
	s, err := binlog.Inspect(ctx, l)
	if err != nil {
		return nil, err
	}
	if l.BinlogDir != "" && !from.ContainsSet(s.Purged) {
		if gone, err := w.unarchived(ctx, l, s, from); err == nil {
			return gone, nil
		}
	}
	return s.Purged, nil
}

// unarchived returns the purged transactions that are missing from the binlog backup. The headers of the files reveal a
// missing file, but only reading reveals a truncated or damaged one. Files that cannot be read before ctx ends are
// assumed to be intact.
func (w *purgeWatch) unarchived(
	ctx context.Context, l mysqlconn.Login, s *binlog.Server, from *gtid.Set,
) (*gtid.Set, error) {
	o := binlog.StartOptions{Login: l, Addresses: []string{l.At()}, Start: config.StartEarliest, AfterHoles: true}
	gone, err := binlog.FirstPosition(ctx, o)
	needed := gtid.Minus(s.Purged, from).String()
	if err != nil || w.lastIntact.Load() == needed {
		return gone, err
	}

	c, err := mysqlconn.Dial(ctx, l)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	err = (&binlog.Conn{Conn: c}).CanResume(ctx, s, binlog.Options{Start: from})
	if err == nil || ctx.Err() != nil {
		w.lastIntact.Store(needed)
	} else if hole, ok := errors.AsType[*binlog.SourceError](err); ok && hole.Missing != nil {
		gone.AddSet(hole.Missing)
	}
	return gone, nil
}
