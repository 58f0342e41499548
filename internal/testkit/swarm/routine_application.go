package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"
)

const (
	writePause   = 250 * time.Millisecond
	usualEvent   = "Placed"
	codeDeadlock = 1213
)

// application is the load of an episode. It writes one transaction at a time, so its rows are numbered in commit order.
type application struct {
	ctx   context.Context
	uuids bool
	// transient makes each transaction delete its own rows, except in mainTable.
	transient bool

	turn       sync.Mutex // held for a transaction, and by hold
	db         *sql.DB
	tables     []string
	aggregates []string
	ticks      int

	mu     sync.Mutex
	rows   []fate      // by the rows' numbers, from 0
	stored []storedRow // since mainTable was last truncated
	err    error       // of tick
}

// transaction has one row for each table, aggregate type and key.
type transaction struct {
	event   string
	fate    fate
	padding int // bytes in each payload
}

// repeat calls work in the background, with pauses. stop waits for the last call.
func repeat(pause time.Duration, work func()) (stop func()) {
	stopping := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopping:
				return
			case <-time.After(pause):
				work()
			}
		}
	}()
	return sync.OnceFunc(func() { stopping <- struct{}{} })
}

// hold runs work between two transactions. work may call write, and change the fields under turn.
func (a *application) hold(work func()) {
	a.turn.Lock()
	defer a.turn.Unlock()
	work()
}

// tick writes the next transaction of the steady load.
func (a *application) tick() {
	a.turn.Lock()
	defer a.turn.Unlock()
	a.ticks++
	t := transaction{event: usualEvent}
	if a.ticks%10 == 0 {
		t.fate = rolledBack
	}
	err := a.write(t)
	if err != nil {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.err = fmt.Errorf("the application's write: %w", err)
	}
}

func (a *application) write(t transaction) error {
	return retryDeadlocks(func() error { return a.attempt(t) })
}

func retryDeadlocks(attempt func() error) error {
	for {
		err := attempt()
		if !errors.Is(err, &mysql.MySQLError{Number: codeDeadlock}) {
			return err
		}
	}
}

func (a *application) attempt(t transaction) error {
	first := len(a.ledger())
	var rows []fate
	var stored []storedRow
	statements := []string{"INSERT INTO orders (id, version) VALUES (1, 1) ON DUPLICATE KEY UPDATE version = version + 1"}
	for _, table := range a.tables {
		var tuples []string
		for _, aggregate := range a.aggregates {
			for key := range 3 {
				number := first + len(rows)
				tuples = append(tuples, a.tuple(t, aggregate, fmt.Sprint(table, "-", key), number))
				rows = append(rows, t.fate)
				if table == mainTable && t.fate != rolledBack {
					stored = append(stored, storedRow{number, time.Now()})
				}
			}
		}
		statements = append(statements, insertInto(table, tuples...))
		if a.transient && table != mainTable {
			statements = append(statements, "DELETE FROM "+table)
		}
	}

	tx, err := a.db.BeginTx(a.ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, statement := range statements {
		if _, err := tx.ExecContext(a.ctx, statement); err != nil {
			return err
		}
	}
	a.mu.Lock() // no record may be ahead of the ledger
	defer a.mu.Unlock()
	if t.fate != rolledBack {
		err = tx.Commit()
	}
	if err == nil {
		a.rows = append(a.rows, rows...)
		a.stored = append(a.stored, stored...)
	}
	return err
}

func insertInto(table string, tuples ...string) string {
	if !strings.Contains(table, ".") {
		table = "app." + table
	}
	return "INSERT INTO " + table + " (id, aggregate_type, aggregate_id, event_type, payload, idempotency_key) " +
		"VALUES " + strings.Join(tuples, ", ")
}

func (a *application) tuple(t transaction, aggregate, key string, number int) string {
	id := "NULL"
	if a.uuids {
		id = fmt.Sprintf("'%08x-0000-4000-8000-%012x'", rand.Uint32(), rand.Uint64N(1<<48))
	}
	return fmt.Sprintf(`(%s, '%s', '%s', '%s', '{"n": %d, "text": "%s"}', 'event-%[5]d')`,
		id, aggregate, key, t.event, number, strings.Repeat("x", t.padding))
}

// ledger returns the rows so far.
func (a *application) ledger() []fate {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.rows
}

func (a *application) storedRows() []storedRow {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stored
}

func (a *application) forgetStored() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stored = nil
}

func (a *application) failure() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}
