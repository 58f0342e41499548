package afterpublish

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/primary"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
)

const (
	// lockAttempts is how often a batch may meet a deadlock or a lock wait timeout before that counts as a failure.
	lockAttempts = 5
	// While the server is busy, the writer rests busyPauseFactor times as long as its last batch took.
	busyPauseFactor = 9
	maxPause        = 5 * time.Second
	// maxCachedTables bounds what is remembered per table.
	maxCachedTables = 4096

	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
)

// writer is a connection to the primary that is opened on demand. One goroutine uses it, with one context.
type writer struct {
	o       *Options
	primary primary.Finder

	session *primary.Session
	address *mysqlconn.AddressWatch // of session
	tables  map[binlog.TableName]*Table
	sending chan struct{} // see Session

	evidence         cleanup.Evidence // for the rows that it deletes
	comparedAt       time.Time        // when they were looked for in Kafka, or zero
	wait             *gateWait
	timeAtGate       time.Duration // for permits, which is no work to rest from
	topicCheckReader rowReader     // used only while a topic is absent

	refusals         RefusedDeleteLog
	lastLockConflict time.Time // when a write last had a lock conflict

	load *serverLoad
}

// newWriter returns one that deletes nothing until it is given its evidence.
func newWriter(o *Options) *writer {
	return &writer{
		o: o, primary: o.Primary, tables: map[binlog.TableName]*Table{}, sending: make(chan struct{}, 1), wait: &gateWait{},
		load: &serverLoad{},
	}
}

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

// withConnection runs work, which must be idempotent, with a connection. It repeats it after a lock conflict or a migration, and
// once if the connection or a table's description may have been out of date.
func (w *writer) withConnection(ctx context.Context, work func() error) error {
	if w.address != nil && w.address.Moved() { // a former primary may still take writes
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
		w.close() // which rolls back
		// A column can be dropped right after its table was described.
		conflict := mysqlconn.LockConflict(err) || outbox.MetMigration(err) || mysqlconn.HasCode(err, mysqlconn.CodeNoColumn)
		if fresh && !conflict || attempt == lockAttempts {
			return err
		}
		if err := backoff.Sleep(ctx, backoff.Delay(attempt, minRetryDelay, maxRetryDelay)); err != nil {
			return err
		}
	}
}

// withTable is like do for work on one table. It reports false, without calling work, if the table was dropped.
func (w *writer) withTable(ctx context.Context, name binlog.TableName, work func(*Table) error) (bool, error) {
	var t *Table
	err := w.withConnection(ctx, func() (err error) {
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

// isTableError reports whether an error of withTable is the table's own, because the server still works.
func (w *writer) isTableError(ctx context.Context, err error) bool {
	return trouble.OfTable(err) && w.withConnection(ctx, func() error { return w.session.Confirm(ctx) }) == nil
}

func (w *writer) query(ctx context.Context, statement string) ([][]string, error) {
	return w.session.Rows(ctx, statementTimeout, statement)
}

func (w *writer) exec(ctx context.Context, statements ...string) (int, error) {
	n, err := w.session.Write(ctx, statements...)
	if mysqlconn.LockConflict(err) {
		w.lastLockConflict = time.Now()
	}
	return n, err
}

// pause waits factor times as long as the work since began took, so a slow server gets fewer statements. It waits
// longer if the server is busy.
func (w *writer) pause(ctx context.Context, began time.Time, factor int) error {
	took := time.Since(began)
	if w.isBusy(ctx) {
		factor += busyPauseFactor
	}
	return backoff.Sleep(ctx, min(took*time.Duration(factor), maxPause))
}

// readUTCOffset prepares QuickNow for a statement on so many rows. It asks the server only if that pays.
func (w *writer) readUTCOffset(ctx context.Context, t *Table, rows int) error {
	if rows < maxBatchRows/5 {
		return nil
	}
	return t.ReadOffset(ctx, w.session.Conn)
}
