package kittest

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/testkit/sandbox"
)

// FlavorVariable names the environment variable that holds the sandbox.Flavor of Server.
const FlavorVariable = "TEST_KIT_FLAVOR"

// Server returns the shared server on which DB creates databases.
func Server(tb sandbox.TB) *sandbox.MySQL {
	tb.Helper()
	return sandbox.Flavor(os.Getenv(FlavorVariable)).Shared(tb)
}

// Reopen returns another pool for db's database, with DSN parameters and, unless it is empty, another address.
func Reopen(tb testing.TB, db *sql.DB, params, address string) *sql.DB {
	tb.Helper()
	base, _, _ := strings.Cut(Server(tb).RootDSN(Query(tb, db, "SELECT DATABASE()")), "?")
	config, err := mysql.ParseDSN(base + "?" + params)
	Must(tb, err)
	config.Addr, config.Logger = cmp.Or(address, config.Addr), &mysql.NopLogger{}
	connector, err := mysql.NewConnector(config)
	Must(tb, err)
	other := sql.OpenDB(connector)
	tb.Cleanup(func() { other.Close() })
	return other
}

// RowsRead returns how many rows and index entries the server reads while work uses db. The server counts them for each
// session, so db is limited to one connection meanwhile.
func RowsRead(tb testing.TB, db *sql.DB, work func()) int {
	tb.Helper()
	db.SetMaxOpenConns(1)
	defer db.SetMaxOpenConns(0)
	total := func() (n int) {
		Must(tb, db.QueryRow(`SELECT CAST(SUM(variable_value) AS SIGNED)
			FROM /*!50700 performance_schema.session_status */ /*M! information_schema.session_status */
			WHERE variable_name IN ('Handler_read_key', 'Handler_read_next', 'Handler_read_prev', 'Handler_read_rnd_next')`).
			Scan(&n))
		return n
	}

	session := Query(tb, db, "SELECT CONNECTION_ID()")
	first, before := total(), total()
	work()
	read := total() - before - (before - first) // Reading the counters also counts.
	Equal(tb, Query(tb, db, "SELECT CONNECTION_ID()"), session)
	return read
}

// Counters creates the table counters (id, n), with the rows 1 and 2.
func Counters(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, "CREATE TABLE counters (id INT PRIMARY KEY, n INT NOT NULL DEFAULT 0)")
	if err == nil {
		_, err = db.ExecContext(ctx, "INSERT INTO counters (id) VALUES (1), (2)")
	}
	return err
}

// Deadlock makes tx the victim of a real deadlock on the table of Counters, and returns MySQL's error.
func Deadlock(tb testing.TB, db *sql.DB, tx *sql.Tx) error {
	tb.Helper()
	const lock = "UPDATE counters SET n = n + 1 WHERE id = ?"
	winner, err := db.Begin()
	Must(tb, err)
	defer winner.Rollback()
	// InnoDB rolls back the transaction that has written less.
	_, heavy := winner.Exec("INSERT INTO effects (name) VALUES " + strings.Repeat(",('')", 100)[1:])
	_, second := winner.Exec(lock, 2)
	_, first := tx.Exec(lock, 1)
	Must(tb, errors.Join(heavy, second, first))
	won := make(chan error)
	go func() {
		_, err := winner.Exec(lock, 1)
		won <- err
	}()
	_, err = tx.Exec(lock, 2)
	Must(tb, <-won)
	Refused(tb, err, "Error 1213")
	return err
}
