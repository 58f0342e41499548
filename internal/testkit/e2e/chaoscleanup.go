package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"outbox-relay/internal/testkit/checklist"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// chaosDelay is after_publish.retention in an audited run. It is longer than the audit's wait, so both hold rows back.
const chaosDelay = 20 * time.Second

var delayedDelete = checklist.RuleConfig(chaosDelay)

// cleanedTables have a trigger that copies each deleted row to <table>_gone, with the time. TRUNCATE fires none.
var cleanedTables = []string{"orders_outbox", "shipments_outbox", "extra_outbox", "emptied_outbox"}

const (
	eventColumns = "id, aggregate_type, aggregate_id, event_type, payload, idempotency_key, created_at"
	emptiedRow   = "INSERT INTO emptied_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key) " +
		"VALUES ('state', 'k', '%s', '{}', UUID())"
	// undelivered selects the rows of the extra table that are ignored or dead letters.
	undelivered = "(aggregate_type = 'ignored' OR aggregate_id IS NULL)"
)

// chaosCleanup adds the delayed delete to an audited run, with a table that is truncated and a promotion at the end.
type chaosCleanup struct {
	run     *chaosRun
	emptied string // topic
	replica *sandbox.MySQL

	truncates        int
	waiting, deleted int64 // rows at the promotion, and in the end
	faults           []string
}

// newChaosCleanup completes the options of the run's site. The caller closes the replica.
func newChaosCleanup(ctx context.Context, r *chaosRun, o *SiteOptions, prefix string) (c *chaosCleanup, err error) {
	c = &chaosCleanup{run: r, emptied: prefix + "emptied"}
	o.Rules += fmt.Sprintf("  - {table: <database>.emptied_outbox, topic: %s%s}\n", c.emptied, delayedDelete)
	if err := r.o.Kafka.CreateTopic(ctx, c.emptied, 1, 0, nil); err != nil {
		return nil, err
	}
	if c.replica, err = sandbox.StartMySQL(ctx, sandbox.MySQLOptions{Version: r.o.MySQL.Version()}); err != nil {
		return nil, err
	}
	if err := c.replica.CloneFrom(ctx, r.o.MySQL); err != nil {
		return nil, errors.Join(err, c.replica.Close())
	}
	if err := c.replica.Follow(ctx, r.o.MySQL); err != nil {
		return nil, errors.Join(err, c.replica.Close())
	}
	return c, nil
}

func (c *chaosCleanup) createTables(ctx context.Context) error {
	statements := []string{"CREATE TABLE emptied_outbox " + outboxColumns + "1"}
	for _, table := range cleanedTables {
		statements = append(statements,
			fmt.Sprintf("CREATE TABLE %s_gone AS SELECT %s, NOW(6) deleted_at FROM %[1]s WHERE FALSE", table, eventColumns),
			fmt.Sprintf("CREATE TRIGGER %s_copy BEFORE DELETE ON %[1]s FOR EACH ROW "+
				"INSERT INTO %[1]s_gone VALUES (OLD.%s, NOW(6))", table, strings.ReplaceAll(eventColumns, ", ", ", OLD.")),
			fmt.Sprintf("GRANT SELECT, UPDATE, DELETE ON %s TO %s", table, c.run.site.Database()))
	}
	return c.run.site.ExecMany(ctx, strings.Join(statements, "; "))
}

// everyRow returns the SQL for the rows that a table has or has had.
func everyRow(table string) string {
	return fmt.Sprintf("(SELECT %s FROM %s UNION ALL SELECT %[1]s FROM %[2]s_gone) every_row", eventColumns, table)
}

// tableTruncated is a fault after which new rows get the ids of those that waited to be deleted.
func tableTruncated(ctx context.Context, r *chaosRun, _ *rand.Rand) error {
	r.audit.cleanup.truncates++
	return r.site.ExecMany(ctx, "TRUNCATE emptied_outbox")
}

// awaitDeleting waits until the rows that one table has now are deleted, so that the next faults meet a relay that is
// deleting. Faults alone leave the audit too little time to release any.
func (c *chaosCleanup) awaitDeleting(ctx context.Context) error {
	db := c.run.site.DB
	var last int64
	if err := db.QueryRowContext(ctx, "SELECT COALESCE(MAX(id), 0) FROM orders_outbox").Scan(&last); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	for stays := true; stays; {
		err := errors.Join(pause(limited, time.Second),
			db.QueryRowContext(limited, "SELECT EXISTS (SELECT 1 FROM orders_outbox WHERE id <= ?)", last).Scan(&stays))
		if err != nil {
			return fmt.Errorf("waiting for the rows up to id %d to be deleted: %w", last, err)
		}
	}
	return nil
}

// promote replaces the primary while rows wait to be deleted. Nothing else may write.
func (c *chaosCleanup) promote(ctx context.Context) error {
	r := c.run
	if c.truncates == 0 {
		if err := tableTruncated(ctx, r, nil); err != nil {
			return err
		}
	}
	write := func() error {
		row := fmt.Sprintf(emptiedRow, "Promoting")
		return r.site.ExecMany(ctx, strings.Repeat(row+"; ", 50)+InsertStatement(Row{Kind: "order", Key: "promoting"}))
	}
	if err := errors.Join(write(), c.replica.CatchUp(ctx, r.o.MySQL)); err != nil {
		return err
	}
	if err := errors.Join(r.o.MySQL.Kill(), c.replica.Promote(ctx), r.site.Move(c.replica)); err != nil {
		return err
	}
	if err := r.site.DB.QueryRowContext(ctx, "SELECT COUNT(*) FROM "+deliveredRows()).Scan(&c.waiting); err != nil {
		return err
	}
	r.source.Retarget(c.replica.Addr())
	return write()
}

// deliveredRows returns the SQL for the rows of all tables that are meant to be published.
func deliveredRows() string {
	var parts []string
	for _, table := range cleanedTables {
		parts = append(parts, "SELECT id FROM "+table+" WHERE NOT "+undelivered)
	}
	return "(" + strings.Join(parts, " UNION ALL ") + ") delivered"
}

// finish runs fix once all rows are due, and judges which are gone and which are left. The audit must have passed them.
func (c *chaosCleanup) finish(ctx context.Context) error {
	r := c.run
	if err := pause(ctx, chaosDelay+2*chaosAuditDelay); err != nil {
		return err
	}
	out, err := r.crew.at(r.crew.active(ctx), false).Command(ctx, "fix", "--yes") // the dead letters stay open
	if err != nil {
		return err
	}
	var left int64
	limited, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	if sandbox.Poll(limited, func() (bool, error) {
		err := r.site.DB.QueryRowContext(ctx, "SELECT COUNT(*) FROM "+deliveredRows()).Scan(&left)
		return left == 0, err
	}) != nil {
		c.faults = append(c.faults, fmt.Sprintf("%d delivered rows are left after fix, which said %+v", left, out))
	}
	return c.judgeDeleted(ctx)
}

// judgeDeleted compares each deleted row with its first record.
func (c *chaosCleanup) judgeDeleted(ctx context.Context) error {
	r := c.run
	records := map[string]relaytest.Message{} // by idempotency_key, without their values
	topics := append(r.site.Topics(), c.emptied, r.audit.compacted)
	o := relaytest.ConsumeOptions{Brokers: r.o.Kafka.Addrs(), Topics: topics, ReadCommitted: true}
	err := relaytest.Consume(ctx, o, func(m relaytest.Message) error {
		if key := headerOf(m, "idempotency_key"); records[key].Millis == 0 {
			records[key] = relaytest.Message{Millis: m.Millis, Appended: m.Appended}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, table := range cleanedTables {
		if err := c.judgeTable(ctx, table, records); err != nil {
			return err
		}
	}
	return nil
}

func (c *chaosCleanup) judgeTable(ctx context.Context, table string, records map[string]relaytest.Message) error {
	rows, err := c.run.site.DB.QueryContext(ctx, "SELECT idempotency_key, "+undelivered+", "+
		"FLOOR(UNIX_TIMESTAMP(created_at) * 1000), CEIL(UNIX_TIMESTAMP(deleted_at) * 1000) FROM "+table+"_gone")
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var key, fault string
		var unwanted bool
		var committed, deleted int64
		if err := rows.Scan(&key, &unwanted, &committed, &deleted); err != nil {
			return err
		}
		c.deleted++
		record, found := records[key]
		if found && record.Appended == 0 { // its timestamp is the commit time
			committed = record.Millis
		}
		switch {
		case unwanted, !found && table != "extra_outbox": // compaction removes the records of that one
			fault = "Kafka lacks it"
		case record.Appended > deleted:
			fault = "Kafka got it later"
		case deleted-committed < chaosDelay.Milliseconds():
			fault = fmt.Sprintf("it was %d ms old", deleted-committed)
		default:
			continue
		}
		c.faults = append(c.faults, fmt.Sprintf("row %s of %s was deleted, but %s", key, table, fault))
	}
	return rows.Err()
}

// report adds the result to that of the run.
func (c *chaosCleanup) report() {
	r := c.run
	r.out.figure("deleted rows", "%d, with %d TRUNCATEs; %d waited at the promotion", c.deleted, c.truncates, c.waiting)
	r.wantNone("rows deleted wrongly, or left", c.faults)
	if c.deleted == 0 || c.waiting == 0 {
		r.out.failf("the delayed delete was not tried")
	}
}
