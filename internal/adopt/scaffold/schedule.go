package scaffold

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
)

// This file is about tables whose rows can be scheduled for a later time. Such a row is published early in binlog mode,
// and early or late if its DATETIME is read in the wrong time zone.

const (
	// delayNames are the columns that say when a row is due. Watermill's delayed publisher uses delayed_until.
	delayNames = "available_at scheduled_at deliver_at delayed_until"
	// recentRow is the age up to which a row shows its time zone. It is less than the difference between any two zones.
	recentRow = 10 * time.Minute
)

// askAboutDelays asks for the mode of a table that can delay its rows. It asks even if no row is delayed at present,
// because the next one may be.
func (p *Proposal) askAboutDelays(t *table) {
	delay := t.find(delayNames)
	if delay == nil || p.Config.Source.Mode != "" {
		return
	}

	p.question(t.step("its rows are due at %s, but in binlog mode the relay publishes each row as soon as it is "+
		"committed. Poll mode waits until a row is due, and then marks it as sent. The mode applies to all tables of a "+
		"relay, so run init separately for the tables without delays", delay.Name),
		Answer{"the rows must wait until they are due", "--set", "source.mode=" + config.ModePoll},
		Answer{"they may be published at once", "--set", "source.mode=" + config.ModeBinlog})
}

// clocks is the evidence for the time zone of a table's DATETIME values.
type clocks struct {
	server     time.Duration // the present offset of the server's zone from UTC
	leavesUTC  bool          // the server's zone has an offset now or in half a year
	hasWitness bool          // a sampled row was dated by the same clock as its delay
	newest     time.Duration // how far the newest such row is ahead of the time in UTC; negative if it is behind
}

// sampleClocks sets t.clocks, if the table has a DATETIME that delays its rows.
func (t *table) sampleClocks(ctx context.Context, c *mysqlconn.Conn) error {
	delay := t.find(delayNames)
	if delay == nil || delay.Type != event.ColumnDatetime {
		return nil
	}

	witness := "NULL"
	if created := naming.CreationTime(t.described, ""); created != nil && created.Type == event.ColumnDatetime {
		witness = sqlname.Quote(created.Name)
		// The server may have filled in the creation time. It then shows the application's zone only if both agree.
		if created.Default != "" {
			witness = fmt.Sprintf("IF(ABS(TIMESTAMPDIFF(SECOND, %s, %s)) <= 1, %[1]s, NULL)",
				witness, sqlname.Quote(delay.Name))
		}
	}
	const offsetAt = "TIMESTAMPDIFF(SECOND, %[1]s, CONVERT_TZ(%[1]s, '+00:00', @@global.time_zone))"
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
		"SELECT %s, %s, TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), MAX(v)) FROM (SELECT %s AS v FROM %s%s LIMIT %d) sample",
		fmt.Sprintf(offsetAt, "UTC_TIMESTAMP()"), fmt.Sprintf(offsetAt, "UTC_TIMESTAMP() + INTERVAL 6 MONTH"),
		witness, t.quotedName(), t.newestFirst(), sampledRows))
	if err != nil {
		return err
	}

	seconds := func(text string) time.Duration {
		n, _ := strconv.ParseInt(text, 10, 32) // NULL is 0, and a number that is too large becomes the largest
		return time.Duration(n) * time.Second
	}
	now, later, newest := seconds(rows[0][0]), seconds(rows[0][1]), rows[0][2]
	t.clocks = clocks{server: now, leavesUTC: now != 0 || later != 0, hasWitness: newest != "", newest: seconds(newest)}
	return nil
}

// chooseZone decides in which zone the relay reads the DATETIME column delay. Only a row that was written just now
// settles that, because an older row looks like a new one from a zone further west.
func (t *table) chooseZone(delay *event.Column) {
	c := t.clocks
	writesIn := func(offset time.Duration) bool { return c.hasWitness && (c.newest-offset).Abs() < recentRow }
	server := time.Unix(0, 0).In(time.FixedZone("", int(c.server.Seconds()))).Format("UTC-07:00")

	switch inFuture := c.hasWitness && c.newest-c.server >= recentRow; {
	case t.rule.Poll.TimeZone != "": // its framework always uses that zone
	case c.server != 0 && writesIn(c.server):
	case c.server != 0 && writesIn(0):
		t.rule.Poll.TimeZone = "UTC"
		t.note("The newest row is dated in UTC, although the server's time zone is %s.", server)
	case inFuture:
		t.ask("its newest rows are dated in the future of the server's time zone (%s), so rows would be published late; "+
			"set poll.time_zone to the zone in which the application writes %s", server, delay.Name)
	case c.leavesUTC:
		t.ask("no recent row shows in which time zone the application writes %s, so rows could be published hours early "+
			"or late; unless that is the server's zone (now %s), set poll.time_zone, for example to UTC", delay.Name, server)
	}
}
