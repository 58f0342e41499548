package binlog

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/backoff"
)

const (
	visiblePause = 10 * time.Millisecond
	// commitRounds is how often MySQL must be seen finishing commits before all that were under way count as finished.
	// It commits in binlog order, and a group waits in at most two queues.
	commitRounds = 10
	// pollsPerLook spaces the looks into MariaDB's binlog. Nearly every wait ends before the first.
	pollsPerLook = 100
)

// awaitVisible waits until SELECT sees the transactions that are in the binlog now. Unlike gtid_executed, an offset and
// MariaDB's state advance before the commit, so a snapshot could miss rows that its position has passed.
func (f *latest) awaitVisible(ctx context.Context, c *Conn, s *Server) error {
	if c.positionKind(s) == gtid.KindMySQL {
		return nil
	}
	file, offset, err := c.binlogEnd()
	if err != nil {
		return err
	}
	var owned *gtid.Set
	for poll, rounds, before := 1, 0, uint64(0); ; poll++ {
		status, err := c.commitStatus(ctx)
		if err != nil {
			return err
		}
		committing, err := c.committing(ctx)
		if err != nil {
			return err
		}
		if owned == nil {
			owned = committing
		}
		ongoing := status["ongoing_anonymous_transaction_count"]
		if ongoing < before {
			rounds++
		}
		before = ongoing
		visible := (ongoing == 0 || rounds >= commitRounds) && gtid.Intersect(owned, committing).IsEmpty()
		if c.mariaDB() {
			n, snapshot := status["binlog_snapshot_file"], status["binlog_snapshot_position"]
			sameFile := n == binlogNumber(file)
			visible = n > binlogNumber(file) || sameFile && snapshot >= offset
			if !visible && sameFile && poll%pollsPerLook == 0 {
				visible = c.onlyCheckpoints(ctx, file, snapshot, offset)
			}
		}
		if visible {
			return nil
		}
		if poll%1000 == 0 {
			f.o.Logger.Warn("waiting for logged transactions to commit; check for a missing semi-synchronous replica",
				"file", file, "offset", offset)
		}
		if err := backoff.Sleep(ctx, visiblePause); err != nil {
			return err
		}
	}
}

// onlyCheckpoints reports whether a MariaDB binlog has nothing but checkpoint events between two offsets. If such an
// event overtakes a commit, the snapshot position stays before it until the next write. It is false after an error.
func (c *Conn) onlyCheckpoints(ctx context.Context, file string, from, to uint64) bool {
	for e, err := range c.events(ctx, file, from) {
		if err != nil || e[2] != "Binlog_checkpoint" {
			return false
		}
		if end, err := strconv.ParseUint(e[4], 10, 64); err == nil && end >= to {
			return true
		}
	}
	return false
}

// commitStatus returns the status variables about commits, by lower-case name. A file is given by its number.
func (c *Conn) commitStatus(ctx context.Context) (map[string]uint64, error) {
	rows, err := c.Rows(ctx, queryTimeout, "SHOW GLOBAL STATUS WHERE Variable_name IN "+
		"('Ongoing_anonymous_transaction_count', 'Binlog_snapshot_file', 'Binlog_snapshot_position')")
	if err != nil {
		return nil, fmt.Errorf("reading the commit status: %w", err)
	}
	status := map[string]uint64{}
	for _, row := range rows {
		status[strings.ToLower(row[0])], _ = strconv.ParseUint(row[1][strings.LastIndexByte(row[1], '.')+1:], 10, 64)
	}
	return status, nil
}
