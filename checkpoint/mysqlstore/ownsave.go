package mysqlstore

import (
	"bytes"
	"context"
	"database/sql"
	"strings"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/quote"
)

// includePurgedSave adds the transaction that saved c to c.GTIDSet if the source has purged it. A save cannot contain
// its own GTID, so after the purge it would look like a lost transaction.
//
// The save is either purged or still in a binlog. If exactly one purged transaction is missing from c, and no binlog
// writes to the checkpoint table, that transaction is the save. Without this proof c stays as it is.
func (s *Store) includePurgedSave(ctx context.Context, c *checkpoint.Checkpoint) error {
	v := s.server
	if c.Polling || c.GTIDSet.Kind() == gtid.KindFile { // offsets do not show how many transactions were purged
		return nil
	}
	gap, err := v.purgedAfter(ctx, c.GTIDSet)
	if err != nil || gap.Count() != 1 {
		return err
	}
	// The columns are File, Position, Binlog_Do_DB and Binlog_Ignore_DB. With a filter a save may have no GTID.
	unfiltered := false
	err = v.show(ctx, "SHOW BINARY LOG STATUS", "SHOW MASTER STATUS", func(cells []sql.RawBytes) {
		unfiltered = len(cells) >= 4 && len(cells[2])+len(cells[3]) == 0
	})
	if err != nil || !unfiltered {
		return err
	}
	if found, err := s.saveInBinlogs(ctx); err != nil || found {
		return err
	}
	now, err := v.purgedAfter(ctx, c.GTIDSet)
	if err == nil && now.Equal(gap) { // no binlog was purged during the search
		c.GTIDSet.AddSet(gap)
	}
	return err
}

// purgedAfter returns the purged transactions that set lacks.
func (v *server) purgedAfter(ctx context.Context, set *gtid.Set) (*gtid.Set, error) {
	var text string
	var err error
	if mysqlsession.IsMariaDB(v.version) { // the oldest file lists what came before it
		err = v.each(ctx, "SHOW BINLOG EVENTS LIMIT 3", func(cells []sql.RawBytes) {
			if string(cells[2]) == "Gtid_list" {
				text = strings.Trim(string(cells[len(cells)-1]), "[]")
			}
		})
	} else {
		err = v.QueryRowContext(ctx, "SELECT @@global.gtid_purged").Scan(&text)
	}
	if err != nil {
		return nil, err
	}
	purged, err := gtid.ParseSet(text)
	if err != nil {
		return nil, err
	}
	return gtid.Minus(purged, set), nil
}

// saveInBinlogs reports whether a table map or a statement in any binlog names the checkpoint table.
func (s *Store) saveInBinlogs(ctx context.Context) (found bool, err error) {
	var files []string
	err = s.server.each(ctx, "SHOW BINARY LOGS", func(cells []sql.RawBytes) { files = append(files, string(cells[0])) })
	inTableMap := []byte(strings.ToLower("(" + s.o.Schema + "." + s.o.Table + ")"))
	inStatement := []byte(strings.ToLower(s.table))
	for i := 0; i < len(files) && err == nil && !found; i++ {
		show := mysqlsession.Unlimited(s.server.version, "SHOW BINLOG EVENTS IN "+quote.SQL(files[i]))
		err = s.server.each(ctx, show, func(cells []sql.RawBytes) {
			info := bytes.ToLower(cells[len(cells)-1])
			found = found || bytes.Contains(info, inTableMap) || bytes.Contains(info, inStatement)
		})
	}
	return found, err
}
