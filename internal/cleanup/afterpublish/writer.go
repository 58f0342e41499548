package afterpublish

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
)

// This file has the writer, the connection through which the marker, retention and the commands mark and delete rows. A
// writer lives through failovers, migrations and lock conflicts with the application. So its callers pass their work as
// an idempotent function to withTable. The writer connects to the primary on demand, caches the definition of each
// table, and after an error reconnects, reads the definition again and repeats the work. The statements themselves are
// in mark_or_delete.go and in retention's files.

const (
	// lockAttempts is how many times withConnection tries its work before it returns the error of a deadlock, a lock wait
	// timeout or a concurrent migration.
	lockAttempts = 5
	// busyPauseFactor is how many times as long as its last batch the writer pauses while the server is busy. maxPause
	// limits that pause.
	busyPauseFactor = 9
	maxPause        = 5 * time.Second
	// maxCachedTables limits the size of the package's caches that have an entry per table. A full cache is cleared.
	maxCachedTables = 4096

	// minRetryDelay and maxRetryDelay are the limits of the backoff after an error.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
)

// writer is a connection to the primary that is opened on demand. It is not safe for concurrent use. All calls must use
// the same context, because the connection ends with that context.
type writer struct {
	o       *Options
	primary primary.Finder

	session *primary.Session             // nil while the writer is not connected
	address *mysqlconn.AddressWatch      // detects when the session's address starts to lead to another server
	tables  map[catalog.TableName]*Table // the table definitions that were read on this connection
	sending chan struct{}                // notified just before each write is sent

	evidence         cleanup.Evidence // tells the gate why the rows that this writer deletes count as delivered
	comparedAt       time.Time        // when those rows were compared with Kafka; zero if they were not
	wait             *gateWait        // why the writer is waiting for the gate, for the status
	timeAtGate       time.Duration    // how long the current batch has waited for the gate, which is not work
	topicCheckReader rowReader        // reads rows to find their topics; used only while a topic is absent

	refusals         RefusedDeleteLog
	lastLockConflict time.Time // when a write last had a lock conflict

	load *serverLoad // detects load peaks on the server
}

// newWriter returns a writer that is not connected yet. The gate allows it no DELETE until the caller sets evidence.
func newWriter(o *Options) *writer {
	return &writer{
		o: o, primary: o.Primary, tables: map[catalog.TableName]*Table{}, sending: make(chan struct{}, 1), wait: &gateWait{},
		load: &serverLoad{},
	}
}

// close closes the writer's connections and clears its cache of tables. The writer can be used again afterwards.
func (w *writer) close() {
	if w.address != nil {
		w.address.Stop()
		w.address = nil
	}
	w.topicCheckReader.close()
	w.session.Close()
	w.session = nil
	clear(w.tables)
}

func (w *writer) connect(ctx context.Context) (err error) {
	if w.session, err = w.primary.Open(ctx); err != nil {
		return err
	}
	w.session.Sending = w.sending

	instance, err := w.session.Instance(ctx)
	if err != nil {
		w.close()
		return err
	}
	w.address = mysqlconn.WatchUntilMoved(ctx, w.session.Login, instance)
	return nil
}

// withConnection connects if necessary and calls work, which must be idempotent. After an error it closes the
// connection. It tries again, up to lockAttempts times in total, after a lock conflict or a concurrent migration. After
// any other error it tries again only if the connection was already open, because the connection or a cached table
// definition may have been out of date.
func (w *writer) withConnection(ctx context.Context, work func() error) error {
	// If the address now leads to another server, there was a failover. The former primary may still accept writes, so an
	// error would not reveal that.
	if w.address != nil && w.address.Moved() {
		w.close()
	}

	for attempt := 1; ; attempt++ {
		var err error
		fresh := w.session == nil
		if fresh {
			err = w.connect(ctx)
		}
		if err == nil {
			if err = work(); err == nil {
				return nil
			}
		}

		w.close() // this also rolls back an open transaction
		// An unknown column counts as a migration, because a column can be dropped just after its table was described.
		conflict := mysqlconn.LockConflict(err) || outbox.MetMigration(err) || mysqlconn.HasCode(err, mysqlconn.CodeNoColumn)
		// Another attempt cannot help if the connection and the table definition were new, and nothing conflicted.
		if fresh && !conflict || attempt == lockAttempts {
			return err
		}
		if err := backoff.Sleep(ctx, backoff.Delay(attempt, minRetryDelay, maxRetryDelay)); err != nil {
			return err
		}
	}
}

// withTable is like withConnection, but passes work the current definition of the named table. It reports whether the
// table exists. If the table does not exist, work is not called and there is no error.
func (w *writer) withTable(ctx context.Context, name catalog.TableName, work func(*Table) error) (bool, error) {
	var t *Table
	err := w.withConnection(ctx, func() (err error) {
		// If a privilege is missing, add the GRANT statements to the error. They depend on the account that the server
		// matched, so they must be determined on this connection.
		defer func() { err = w.o.Grants.Advise(w.session.Conn, err, name) }()

		t = w.tables[name]
		if t == nil {
			if t, err = w.describeCurrentTable(ctx, name); mysqlconn.TableMissing(err) {
				return nil
			} else if err != nil {
				return err
			}
			if len(w.tables) == maxCachedTables {
				clear(w.tables)
			}
			w.tables[name] = t
		}

		// Tables share the connection, so set the session's binlog_row_image to what this table's policy asks for.
		if err := w.session.UseImage(ctx, t.Policy.MinimalRowImage); err != nil {
			return err
		}
		return t.withAdvice(work(t))
	})
	if err != nil {
		return false, fmt.Errorf("table %s: %w", name, err)
	}
	return t != nil, nil
}

// isTableError reports whether an error of withTable concerns only that table, so that work on other tables can
// continue. To rule out a failure of the whole server, it checks that the primary is reachable and still writable.
func (w *writer) isTableError(ctx context.Context, err error) bool {
	return trouble.OfTable(err) && w.withConnection(ctx, func() error { return w.session.Confirm(ctx) }) == nil
}

func (w *writer) query(ctx context.Context, statement string) ([][]string, error) {
	return w.session.Rows(ctx, statementTimeout, statement)
}

// exec runs statements atomically, and returns the number of affected rows. It records the time of a lock conflict,
// after which keyCondition avoids key ranges for a while.
func (w *writer) exec(ctx context.Context, statements ...string) (int, error) {
	n, err := w.session.Write(ctx, statements...)
	if mysqlconn.LockConflict(err) {
		w.lastLockConflict = time.Now()
	}
	return n, err
}

// pauseIfBusy sleeps busyPauseFactor times as long as the work since began took, if the server is busy, so that the
// server gets fewer statements. The pause is at most maxPause.
func (w *writer) pauseIfBusy(ctx context.Context, began time.Time) error {
	took, factor := time.Since(began), 0
	if w.isBusy(ctx) {
		factor = busyPauseFactor
	}
	return backoff.Sleep(ctx, min(took*time.Duration(factor), maxPause))
}

// readUTCOffset reads the UTC offset of the table's time zone before a statement on the given number of rows. With a
// known offset, Table.QuickNow saves the server a time zone conversion for each row. For a few rows, that saving is not
// worth the extra query.
func (w *writer) readUTCOffset(ctx context.Context, t *Table, rows int) error {
	if rows < maxBatchRows/5 {
		return nil
	}
	return t.ReadOffset(ctx, w.session.Conn)
}
