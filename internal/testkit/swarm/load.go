package main

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// tables are the outbox tables. The second is in use once a reload has added it.
var tables = []string{"orders", "refunds"}

const (
	keys      = 6
	loadPause = 100 * time.Millisecond
)

func createTable(table, shape string) string {
	id, payload := "id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT", "payload JSON"
	if shape == "uuid" {
		id, payload = "id CHAR(36) NOT NULL", "payload TEXT CHARACTER SET latin1"
	}
	return "CREATE TABLE app." + table + " (" + id + ` PRIMARY KEY, aggregate_type VARCHAR(64) NOT NULL,
		aggregate_id VARCHAR(64) NOT NULL, event_type VARCHAR(100) NOT NULL, ` + payload + ` NOT NULL,
		status ENUM('PENDING', 'PROCESSING', 'PUBLISHED', 'FAILED') NOT NULL DEFAULT 'PENDING',
		locked_by VARCHAR(128), locked_until DATETIME(6), published_at DATETIME(6),
		created_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), KEY (status, id), KEY (status, created_at),
		KEY (created_at)) CHARACTER SET utf8mb4`
}

// load is the application. It writes one transaction at a time, so the rows' numbers are in commit order. Its methods
// need the lock, which the run holds except while it waits.
type load struct {
	sync.Mutex

	ctx        context.Context
	shape      string
	unfinished string // the SQL condition for the rows that the cleanup has left
	db         *sql.DB
	tables     []string // that it writes to
	rows       []row    // the ledger; a row's number is its index plus one
	writes     int
	err        error // of the background writer
}

// connect moves the application to a server, or gives it new sessions on the same.
func (l *load) connect(m *sandbox.MySQL) {
	l.close()
	l.db = get(m.Open("app"))
}

func (l *load) close() {
	if l.db != nil {
		l.db.Close()
	}
}

// run writes until ctx ends.
func (l *load) run(ctx context.Context) {
	for ctx.Err() == nil {
		time.Sleep(loadPause)
		l.Lock()
		if l.err == nil && ctx.Err() == nil {
			l.err = l.transact(l.db, usualEvent, l.writes%10 == 9)
		}
		l.Unlock()
	}
}

// write commits one transaction. Settings such as "sql_log_bin = 0" apply to it alone.
func (l *load) write(m *sandbox.MySQL, settings ...string) {
	if len(settings) == 0 {
		must(l.transact(l.db, usualEvent, false))
		return
	}
	db := get(m.Open("app"))
	defer db.Close()
	db.SetMaxOpenConns(1)
	get(db.ExecContext(l.ctx, "SET "+strings.Join(settings, ", ")))
	must(l.transact(db, usualEvent, false))
}

// writeEvent commits one transaction with that type of event. The rules leave out its rows in the tables leftOut.
func (l *load) writeEvent(event string, leftOut ...string) {
	first := len(l.rows)
	must(l.transact(l.db, event, false))
	for i := first; i < len(l.rows); i++ {
		l.rows[i].leftOut = slices.Contains(leftOut, l.rows[i].table)
	}
}

// transact writes half of the keys to each table.
func (l *load) transact(db *sql.DB, event string, rollBack bool) error {
	tx, err := db.BeginTx(l.ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	l.writes++
	var rows []row
	for _, table := range l.tables {
		var tuples []string
		for k := l.writes % 2; k < keys; k += 2 {
			r := l.newRow(lane{table, fmt.Sprint("k", k)}, len(rows))
			rows = append(rows, r)
			tuples = append(tuples, fmt.Sprintf(`(%s, '%s', '%s', '%s', '{"n": %d}')`,
				r.idValue(), table, r.key, event, r.number))
		}

		inserted, err := tx.ExecContext(l.ctx, "INSERT INTO "+table+
			" (id, aggregate_type, aggregate_id, event_type, payload) VALUES "+strings.Join(tuples, ", "))
		if err == nil {
			err = takeIDs(rows[len(rows)-len(tuples):], inserted)
		}
		if err == nil && l.shape == "transient" {
			_, err = tx.ExecContext(l.ctx, "DELETE FROM "+table)
		}
		if err != nil {
			return fmt.Errorf("the application's write: %w", err)
		}
	}
	if !rollBack {
		err = tx.Commit()
	}
	l.enter(rows, rollBack)
	return err
}

// newRow returns the next row of a transaction that has so many earlier ones. It has no id if the server assigns them.
func (l *load) newRow(in lane, earlier int) row {
	r := row{lane: in, number: len(l.rows) + earlier + 1, began: time.Now()}
	if l.shape == "uuid" {
		r.id = fmt.Sprintf("%016x", rand.Uint64())
	}
	return r
}

// idValue returns the SQL for the id in an INSERT.
func (r row) idValue() string {
	if r.id == "" {
		return "NULL"
	}
	return "'" + r.id + "'"
}

// takeIDs gives the rows of one INSERT the ids that the server has assigned, if any.
func takeIDs(rows []row, inserted sql.Result) error {
	first, err := inserted.LastInsertId()
	for i := range rows {
		rows[i].id = cmp.Or(rows[i].id, fmt.Sprint(first+int64(i)))
	}
	return err
}

// enter adds the rows of a transaction that has ended to the ledger.
func (l *load) enter(rows []row, rolledBack bool) {
	for _, r := range rows {
		r.ended, r.rolledBack = time.Now(), rolledBack
		l.rows = append(l.rows, r)
	}
}

// undo notes that the database has lost the rows after the first n.
func (l *load) undo(n int) {
	for i := n; i < len(l.rows); i++ {
		l.rows[i].undone = true
	}
}

// finished returns the numbers of the rows that the relay has marked or deleted.
func (l *load) finished() (numbers []int) {
	if l.shape == "transient" {
		return nil
	}
	var pending []int
	for _, table := range l.tables {
		const statement = "SELECT JSON_EXTRACT(payload, '$.n') FROM %s WHERE %s"
		for _, values := range get(selectAll(l.ctx, l.db, fmt.Sprintf(statement, table, l.unfinished))) {
			var n int
			get(fmt.Sscan(values[0].String, &n))
			pending = append(pending, n)
		}
	}
	for _, r := range l.rows {
		if r.exists() && !slices.Contains(pending, r.number) {
			numbers = append(numbers, r.number)
		}
	}
	return numbers
}
