package binlog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/mysql/servercheck"
)

// Kept describes the binlog retention headroom of a position.
type Kept struct {
	// Before is the number of binlog bytes before the position, which can be purged without losing it.
	Before int64
	// Oldest is set if the position is in the oldest of several files, so that the next purge removes it.
	Oldest bool
	// Purged is set if the server has purged binlogs before.
	Purged bool
	// Retention is how long a file is kept after it is closed; 0 if the server has no such limit or does not show it.
	Retention time.Duration
}

// Distance connects to a server and returns the retention headroom of offset pos in file. It fails if the server lacks
// the file, and with a *SourceError if the account lacks REPLICATION CLIENT. It blocks as Dial does.
func Distance(ctx context.Context, l Login, file string, pos uint64) (Kept, error) {
	c, err := Dial(ctx, l)
	if err != nil {
		return Kept{}, err
	}
	defer c.logOut()
	return c.Kept(ctx, l, file, pos)
}

// Kept is like Distance, but uses an open connection.
func (c *Conn) Kept(ctx context.Context, l Login, file string, pos uint64) (Kept, error) {
	var k Kept
	logs, err := c.binlogs(ctx)
	if err = c.explainDenial(err); isPermanent(err) {
		return k, err
	}
	if err != nil {
		return k, fmt.Errorf("the server at %s: %w", l.At(), err)
	}
	at := slices.IndexFunc(logs, func(f binlogFile) bool { return f.name == file })
	if at < 0 {
		return k, fmt.Errorf("the server at %s has no binlog %s", l.At(), file)
	}
	for _, f := range logs[:at] {
		k.Before += f.size
	}
	k.Before += int64(pos)
	k.Oldest = at == 0 && len(logs) > 1
	k.Purged = binlogNumber(logs[0].name) > 1
	if !c.mariaDB() && !l.FilePositions {
		purged, err := c.Query(ctx, queryTimeout, "SELECT @@global.gtid_purged <> ''")
		if err != nil {
			return k, fmt.Errorf("reading gtid_purged at %s: %w", l.At(), err)
		}
		k.Purged = purged == "1"
	}
	retention, err := servercheck.ReadRetention(servercheck.On(c.base()))
	if err != nil {
		return k, fmt.Errorf("the server at %s: %w", l.At(), err)
	}
	k.Retention = retention.Age
	return k, nil
}
