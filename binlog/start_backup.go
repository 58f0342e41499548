package binlog

import (
	"context"
	"errors"
	"math"
	"strconv"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/mysqlsession"
)

// restoredBackup describes the transactions that a server has from a backup, and that are in none of its binlogs. The
// zero value means that there are none.
//
// A search for a time assumes that the binlog has everything since its oldest file was created. A restore breaks
// that: a server that was set up at 09:00 may get a backup from 11:00, and a start at 10:00 would miss an hour of rows.
type restoredBackup struct {
	gtids *gtid.Set // empty if the server does not count them as purged
	// until is the last second in which they may have committed. Only the first replicated transaction shows that time, or
	// on a server that has not replicated, the first write of an application.
	until int64
}

// restoredBackup finds out whether s was restored from a backup, and how recent the backup can be. It also returns the
// zero value if the backup is seen to precede all files, or if the files cannot be read.
func (c *Conn) restoredBackup(ctx context.Context, s *Server) (b restoredBackup, _ error) {
	mayHaveBackup := !s.Purged.IsEmpty() || c.MariaDB()
	if c.positionKind(s) == gtid.KindFile || !mayHaveBackup {
		return b, nil
	}

	// MySQL counts a backup as purged, but its oldest file does not list the backup among the earlier transactions. On
	// MariaDB, a binlog that lists nothing can hide a backup too, which only the scan below reveals.
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return b, err
	}
	logged, err := c.previousGTIDs(ctx, files[0].name)
	if err != nil {
		return b, err
	}
	restored := !logged.ContainsSet(s.Purged)
	if !restored && !logged.IsEmpty() {
		return b, nil
	}

	// Until the binlog shows better, the backup may reach up to the present.
	b = restoredBackup{gtids: gtid.Minus(s.Purged, logged), until: time.Now().Unix() - 1}
	from := b.gtids.Clone()
	restoredBy := int64(math.MaxInt64)
	if !logged.IsEmpty() {
		// The server has purged files of its own, so the restore may have happened before the oldest file that is left.
		created, err := c.fileCreated(ctx, s, files[0].name)
		if err != nil {
			return restoredBackup{}, err
		}
		restoredBy = c.restoredBy(ctx, created)
		if restoredBy <= int64(created) && c.Login().BinlogDir == "" {
			return restoredBackup{}, nil
		}
		from.AddSet(c.oldestHead(ctx, s))
	}
	// If the position before the oldest file already has later transactions than the backup, the backup precedes all
	// files.
	if b.continuedIn(from) {
		return restoredBackup{}, nil
	}

	// Look at the first transaction of each server in the binlog, until one of them continues the backup. An application's
	// write is weaker evidence, because a new server may get a heartbeat or a trial row before its backup. So it sets the
	// time, but the scan continues for up to setupBytes.
	unseen := newestBySequence(gtid.Minus(s.Executed, from))
	bytesRead, wrote := 0, false
	_, err = c.scanAfter(ctx, s, from, func(at scanPoint) bool {
		source := gtidSequence{at.gtid.UUID, at.gtid.Tag}
		follows := false
		if at.open && unseen[source] != 0 {
			delete(unseen, source)
			follows = b.continuedBy(at.gtid, at.position)
		}
		if firstWrite := !wrote && isApplicationWrite(at.event); follows || firstWrite {
			wrote = true
			b.until = at.commitMicros/1e6 - 1 // so that a start in that second is accepted
		}
		restored = restored || follows
		bytesRead += int(at.event.Size)
		needsTime := restored && !wrote
		searchedEnough := len(unseen) == 0 || bytesRead > setupBytes
		return follows || searchedEnough && !needsTime
	})

	scanned := err == nil || errors.Is(err, errPositionNotLogged)
	if noBackup := scanned && !restored; noBackup || errors.As(err, new(*SourceError)) {
		return restoredBackup{}, nil
	}
	b.until = min(b.until, restoredBy)
	return b, err
}

// restoredBy returns a second by which a server had its backup, or math.MaxInt64 if that is unknown. created is the
// time of the server's oldest file, which follows logged transactions. MySQL 5.7 accepts no backup after it has logged
// any. Later versions record when gtid_purged was set, unless that was before their last start.
func (c *Conn) restoredBy(ctx context.Context, created uint32) int64 {
	if mysqlsession.IsMySQL57(c.GetServerVersion()) {
		return int64(created)
	}
	text, _ := c.Query(ctx, queryTimeout, `SELECT FLOOR(GREATEST(IFNULL(UNIX_TIMESTAMP(i.SET_TIME), 0),
UNIX_TIMESTAMP() - s.VARIABLE_VALUE)) FROM performance_schema.variables_info i, performance_schema.global_status s
WHERE i.VARIABLE_NAME = 'gtid_purged' AND s.VARIABLE_NAME = 'Uptime'`)
	if seconds, err := strconv.ParseInt(text, 10, 64); err == nil {
		return seconds
	}
	return math.MaxInt64
}

// oldestHead returns the position before the oldest file, in Login.BinlogDir or on the server.
func (c *Conn) oldestHead(ctx context.Context, s *Server) *gtid.Set {
	if a, _, err := c.archiveBefore(ctx, s); err == nil && len(a.files) > 0 { // whatever needs them reports an error
		return a.positionBefore(a.files[len(a.files)-1], s)
	}
	return s.Purged
}

// continuedIn reports whether a position has a later transaction of a server than the backup has.
func (b restoredBackup) continuedIn(position *gtid.Set) bool {
	newest := newestBySequence(position)
	for source, last := range newestBySequence(b.gtids) {
		if newest[source] > last {
			return true
		}
	}
	return false
}

// setupBytes is how much a new replica may log itself, such as accounts or a heartbeat, before it replicates.
const setupBytes = 16 << 20

// continuedBy reports whether first, which is the binlog's first transaction of some server, continues where a backup
// ends. before is the position up to first. A MariaDB replica does not count a backup as purged once it has logged
// first, so there the backup shows only as a jump in the sequence numbers of the domain.
func (b restoredBackup) continuedBy(first gtid.GTID, before *gtid.Set) bool {
	if first.UUID.Kind() == gtid.KindMariaDB {
		return first.Number > newestByDomain(before)[domainOf(first.UUID)].Number+1
	}
	last, found := newestBySequence(b.gtids)[gtidSequence{first.UUID, first.Tag}]
	return found && first.Number > last
}

// isApplicationWrite reports whether an event belongs to rows outside the schema that setting up a server writes to.
func isApplicationWrite(ev *wire.Event) bool {
	if ev.Type != event.TypeTableMap {
		return ev.Type == event.TypeTransactionPayload
	}
	_, schema, _, err := event.TableMapName(ev.Body)
	return err == nil && string(schema) != "mysql"
}

// completeAfter returns the last second in which a transaction before a head may have committed.
func (b restoredBackup) completeAfter(head *fileHead) time.Time {
	last := int64(max(head.created, head.anonymousUntil))
	if b.precedes(head) {
		last = max(last, b.until)
	}
	return time.Unix(last, 0)
}

// precedes reports whether there is a backup, and reading from the head would leave out its transactions.
func (b restoredBackup) precedes(head *fileHead) bool {
	return b.gtids != nil && head.position.ContainsSet(b.gtids)
}
