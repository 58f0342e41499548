package app

import (
	"context"
	"errors"

	"outbox-relay/binlog"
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
