package binlog

import (
	"context"
	"errors"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
)

// restoredBackup is the transactions that a server has from a backup. The zero value means none.
type restoredBackup struct {
	gtids *gtid.Set // empty if the server does not count them as purged
	// until is the last second in which they may have committed. The server's first file can be older than the backup,
	// so only the first replicated transaction shows that, or else the first write of an application.
	until int64
}

// restoredBackup returns the zero value also if the files since the restore cannot be read.
func (c *Conn) restoredBackup(ctx context.Context, s *Server) (b restoredBackup, _ error) {
	if c.positionKind(s) == gtid.KindFile || s.Purged.IsEmpty() && !c.mariaDB() {
		return b, nil
	}
	files, err := c.listedBinlogs(ctx)
	if err != nil {
		return b, err
	}
	logged, err := c.previousGTIDs(ctx, files[0].name)
	restored := err == nil && !logged.ContainsSet(s.Purged)
	if err != nil || !logged.IsEmpty() && (!restored || c.login.BinlogDir == "") {
		return b, err
	}
	b = restoredBackup{gtids: gtid.Minus(s.Purged, logged), until: time.Now().Unix() - 1}
	unseen, read, wrote := newestBySource(gtid.Minus(s.Executed, b.gtids)), 0, false
	_, err = c.scanAfter(ctx, s, b.gtids, func(r *Reader) bool {
		ev, source := &r.buf.event, gtidSource{r.group.gtid.UUID, r.group.gtid.Tag}
		follows := false
		if r.group.open && unseen[source] != 0 {
			delete(unseen, source)
			follows = b.continuedBy(r.group.gtid, r.gtids.seen)
		}
		if follows || !wrote && isApplicationWrite(ev) {
			wrote, b.until = true, r.group.commitMicros/1e6-1 // so that a start in that second is accepted
		}
		restored, read = restored || follows, read+int(ev.Size)
		return follows || (wrote || !restored) && (len(unseen) == 0 || read > setupBytes)
	})
	if !restored && (err == nil || errors.Is(err, errPositionNotLogged)) || errors.As(err, new(*SourceError)) {
		return restoredBackup{}, nil
	}
	return b, err
}

// setupBytes is how much a new replica may log itself, such as accounts or a heartbeat, before it replicates.
const setupBytes = 16 << 20

// continuedBy reports whether the first transaction that the binlog has of a server follows a backup. Once a MariaDB
// replica has logged it, only the numbers that it leaves out of its domain show that there was one.
func (b restoredBackup) continuedBy(first gtid.GTID, before *gtid.Set) bool {
	if first.UUID.Kind() == gtid.KindMariaDB {
		return first.Number > newestByDomain(before)[domainOf(first.UUID)].Number+1
	}
	last, found := newestBySource(b.gtids)[gtidSource{first.UUID, first.Tag}]
	return found && first.Number > last
}

// isApplicationWrite reports whether an event belongs to rows outside the schema that setting up a server writes to.
func isApplicationWrite(ev *raw) bool {
	if ev.Type != event.TypeTableMap {
		return ev.Type == event.TypeTransactionPayload
	}
	_, schema, _, err := event.TableMapName(ev.Body)
	return err == nil && string(schema) != "mysql"
}

// completeAfter returns the last second in which a transaction before a head may have committed.
func (b restoredBackup) completeAfter(head *archiveStart) time.Time {
	last := int64(max(head.created, head.anonymousUntil))
	if b.precedes(head) {
		last = max(last, b.until)
	}
	return time.Unix(last, 0)
}

func (b restoredBackup) precedes(head *archiveStart) bool {
	return b.gtids != nil && head.position.ContainsSet(b.gtids)
}
