package outbox

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
)

// offsetLife is how long a zoneOffset is used. It bounds the delay with which SET GLOBAL time_zone takes effect.
const offsetLife = time.Second

// zoneOffset is the distance of the server's time zone from UTC. Outside of a WHERE clause the server evaluates
// CONVERT_TZ for each row, which adds about 5% per column to an UPDATE.
type zoneOffset struct {
	seconds int
	steady  bool // the clocks do not change within the next minutes
	read    time.Time
}

func (o zoneOffset) usable() bool { return o.steady && time.Since(o.read) < offsetLife }

// ReadOffset prepares QuickNow. It asks the server at most once per offsetLife.
func (t *Table) ReadOffset(ctx context.Context, c *mysqlconn.Conn) error {
	if t.zone != nil || time.Since(t.offset.read) < offsetLife {
		return nil
	}
	began := time.Now()
	found, err := c.Rows(ctx, queryTimeout, "SELECT "+t.offsetIn(0)+", "+t.offsetIn(5*60))
	if err != nil {
		return err
	}
	seconds, err := strconv.Atoi(found[0][0])
	t.offset = zoneOffset{seconds: seconds, steady: err == nil && found[0][0] == found[0][1], read: began}
	return nil
}

// offsetIn returns SQL for the offset that the server's time zone has so many seconds from now.
func (t *Table) offsetIn(seconds int64) string {
	instant := fmt.Sprintf("NOW() + INTERVAL %d SECOND", seconds)
	return fmt.Sprintf("TIMESTAMPDIFF(SECOND, %s, CONVERT_TZ(%[1]s, '+00:00', %s))", instant, t.serverZone)
}

// ClockChange returns by how many seconds the zone of published_at has put its clocks forward in the last seconds.
func (t *Table) ClockChange(ctx context.Context, c *mysqlconn.Conn, seconds int64) (int64, error) {
	switch now := time.Now(); {
	case t.PublishedAt.Type == event.ColumnTimestamp:
		return 0, nil
	case t.zone != nil:
		_, present := now.In(t.zone).Zone()
		_, past := time.Unix(now.Unix()-seconds, 0).In(t.zone).Zone()
		return int64(present - past), nil
	}
	found, err := c.Rows(ctx, queryTimeout, "SELECT "+t.offsetIn(0)+" - "+t.offsetIn(-seconds))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(found[0][0], 10, 64)
}
