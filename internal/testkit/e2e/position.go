package e2e

import (
	"context"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Executed returns the position of the end of the server's binlog. It is empty if the binlog is off.
func (s *Site) Executed(ctx context.Context) (*gtid.Set, error) {
	m := s.o.MySQL
	if m.NoBinlog() {
		return &gtid.Set{}, nil
	}
	if !m.MariaDB() && !m.NoGTIDs() {
		var set string
		if err := s.DB.QueryRowContext(ctx, "SELECT @@global.gtid_executed").Scan(&set); err != nil {
			return nil, err
		}
		return gtid.ParseSet(set)
	}
	server, err := binlog.Inspect(ctx, mysqlconn.Login{Address: m.Addr(), User: "root", FilePositions: true})
	if err != nil {
		return nil, err
	}
	return server.Executed, nil
}
