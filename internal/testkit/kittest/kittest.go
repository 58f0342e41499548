// Package kittest holds the helpers that the tests and examples of the kit's packages share.
package kittest

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// patience only ends tests that hang.
const patience = 3 * time.Minute

// Must ends the test on an error.
func Must(tb sandbox.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatalf("%v", err)
	}
}

// DB returns a new database on the shared server, with the given tables and a table effects (id, name).
func DB(tb sandbox.TB, tables ...func(context.Context, *sql.DB) error) *sql.DB {
	tb.Helper()
	server := Server(tb)
	db := server.DB(tb, server.NewDatabase(tb))
	Exec(tb, db, "CREATE TABLE effects (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(255) NOT NULL)")
	for _, create := range tables {
		Must(tb, create(context.Background(), db))
	}
	return db
}

// Exec runs a statement that must succeed.
func Exec(tb sandbox.TB, db *sql.DB, statement string, args ...any) {
	tb.Helper()
	_, err := db.Exec(statement, args...)
	Must(tb, err)
}

// Query returns the rows of a one-column query, separated by spaces.
func Query(tb sandbox.TB, db *sql.DB, query string, args ...any) string {
	tb.Helper()
	rows, err := db.Query(query, args...)
	Must(tb, err)
	defer rows.Close()
	var values []string
	for rows.Next() {
		var value string
		Must(tb, rows.Scan(&value))
		values = append(values, value)
	}
	Must(tb, rows.Err())
	return strings.Join(values, " ")
}

// AddEffect stands for a business change.
func AddEffect(tx *sql.Tx, name string) error {
	_, err := tx.Exec("INSERT INTO effects (name) VALUES (?)", name)
	return err
}

// Effects returns the committed effects in order.
func Effects(tb sandbox.TB, db *sql.DB) string {
	tb.Helper()
	return Query(tb, db, "SELECT name FROM effects ORDER BY id")
}

// Equal ends the test unless the values are equal.
func Equal[T comparable](tb testing.TB, got, want T) {
	tb.Helper()
	if got != want {
		tb.Fatalf("got %+v, want %+v", got, want)
	}
}

// Refused fails the test unless err contains text.
func Refused(tb testing.TB, err error, text string) {
	tb.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		tb.Errorf("got the error %v, want one with %q", err, text)
	}
}

// Await polls until get returns want.
func Await[T comparable](tb testing.TB, want T, get func() T) {
	tb.Helper()
	var got T
	if !sandbox.Within(patience, func() bool { got = get(); return got == want }) {
		tb.Fatalf("still got %+v, want %+v", got, want)
	}
}

// Go runs a component until stop is called or the test ends.
func Go(tb testing.TB, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(tb.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			tb.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	tb.Cleanup(stop)
	return stop
}

// Main is the TestMain of a package whose examples need a server. An Example cannot skip itself, so Main adds
// them all to -skip while servers are off. It also checks for leaked goroutines.
func Main(m *testing.M) {
	flag.Parse()
	pattern := "^Example"
	if !sandbox.MainHasServers(pattern) {
		if given := flag.Lookup("test.skip").Value.String(); given != "" {
			pattern += "|" + given
		}
		if err := flag.Set("test.skip", pattern); err != nil {
			panic(err)
		}
	}
	sandbox.RunAndCheckLeaks(m)
}

// ExampleDB is DB for an Example, which has no testing.T. It panics on errors.
func ExampleDB(tables ...func(context.Context, *sql.DB) error) (db *sql.DB, drop func()) {
	var e example
	return DB(&e, tables...), func() {
		for _, cleanup := range slices.Backward(e.cleanups) {
			cleanup()
		}
	}
}

type example struct{ cleanups []func() }

func (*example) Helper()                           {}
func (*example) Name() string                      { return "example" }
func (*example) Failed() bool                      { return false }
func (*example) Logf(string, ...any)               {}
func (*example) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (e *example) Cleanup(f func())                { e.cleanups = append(e.cleanups, f) }
