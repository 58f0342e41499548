package binlog

import (
	"context"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/mysql/servercheck"
)

// Kept is what a server keeps of its binlog, seen from a position.
type Kept struct {
	// Before is how many bytes it keeps before the position: what may still be purged before the position is lost.
	Before int64
	// Oldest is true where the position is in the oldest binlog and there are newer ones: the next purge takes it.
	Oldest bool
	// Purged is true where the server has purged binlogs before.
	Purged bool
	// Retention is how long a binlog is kept after its end; 0 if the server has no such time or does not show it.
	Retention time.Duration
}

// Distance asks a server what it keeps of its binlog before the position pos of file. A file that the server does not have gives an error, and so does
// an account without REPLICATION CLIENT, a *SourceError with the statement that helps. It blocks as Dial does.
func Distance(ctx context.Context, l Login, file string, pos uint64) (Kept, error) {
	c, err := Dial(ctx, l)
	if err != nil {
		return Kept{}, err
	}
	defer c.Close()
	return c.Kept(ctx, l, file, pos)
}

// Kept is Distance by a connection that is open.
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
	retention, err := servercheck.ReadRetention(servercheck.On(c.Conn))
	if err != nil {
		return k, fmt.Errorf("the server at %s: %w", l.At(), err)
	}
	k.Retention = retention.Age
	return k, nil
}
