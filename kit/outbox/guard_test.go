package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/kit/outbox"
)

func TestIgnoredDeadlockCommitsNothing(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, kittest.Counters)
	err := outbox.Runner{}.Run(t.Context(), db, func(tx *sql.Tx) error {
		kittest.Must(t, kittest.AddEffect(tx, "before"))
		kittest.Deadlock(t, db, tx)
		return kittest.AddEffect(tx, "after")
	})
	kittest.Refused(t, err, "ignored a deadlock")
	kittest.Equal(t, kittest.Effects(t, db), "")
}

func TestConnectionKeepsItsAutocommitHoweverTheWorkEnds(t *testing.T) {
	t.Parallel()
	for _, autocommit := range []string{"0", "1"} {
		observer := kittest.DB(t)
		db := kittest.Reopen(t, observer, "autocommit="+autocommit, "")
		db.SetMaxOpenConns(1)
		for name, end := range map[string]func(*sql.Tx, context.CancelFunc) error{
			"kept open rows": func(tx *sql.Tx, _ context.CancelFunc) error {
				_, err := tx.Query("SELECT 1") //nolint:rowserrcheck,sqlclosecheck // they stay unread
				return err
			},
			"kept":            func(*sql.Tx, context.CancelFunc) error { return nil },
			"kept own commit": func(tx *sql.Tx, _ context.CancelFunc) error { return tx.Commit() },
			"own rollback":    func(tx *sql.Tx, _ context.CancelFunc) error { return tx.Rollback() },
			"error":           func(*sql.Tx, context.CancelFunc) error { return io.EOF },
			"panic":           func(*sql.Tx, context.CancelFunc) error { panic("bug") },
			"cancelled":       func(_ *sql.Tx, cancel context.CancelFunc) error { cancel(); return nil },
		} {
			func() {
				defer func() { recover() }()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				outbox.Runner{Isolation: sql.LevelReadCommitted}.Run(ctx, db, func(tx *sql.Tx) error {
					return errors.Join(kittest.AddEffect(tx, name), end(tx, cancel))
				})
			}()
			// With autocommit off, this also leaves a transaction open for the next round.
			kittest.Equal(t, kittest.Query(t, db, "SELECT @@autocommit FROM (SELECT COUNT(*) FROM effects) e"), autocommit)
		}
		kittest.Equal(t, kittest.Query(t, observer, "SELECT name FROM effects ORDER BY 1"),
			"kept kept open rows kept own commit")
	}
}

func TestRunEndsWithItsContextWhenMySQLIsSilent(t *testing.T) {
	t.Parallel()
	proxy := sandbox.RunProxy(t, kittest.Server(t).Addr())
	db := kittest.Reopen(t, kittest.DB(t), "", proxy.Addr())
	defer proxy.Cut()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- outbox.Runner{}.Run(ctx, db, func(*sql.Tx) error {
			proxy.Freeze()
			go cancel()
			return io.EOF
		})
	}()
	kittest.Await(t, 1, func() int { return len(ended) })
	kittest.Equal(t, <-ended, io.EOF)
}

func TestWritesAroundAnImplicitCommitAreKept(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, kittest.Counters)
	db.SetMaxOpenConns(1)
	kittest.Exec(t, db, "CREATE PROCEDURE legacy() BEGIN START TRANSACTION; UPDATE counters SET n = 1; COMMIT; END")
	for _, statement := range []string{
		"DO 1", // the same caller need not run DDL every time
		"CREATE TABLE tenant (id INT PRIMARY KEY)", "CREATE TABLE IF NOT EXISTS tenant (id INT PRIMARY KEY)",
		"ALTER TABLE tenant ADD n INT", "TRUNCATE tenant", "DROP TABLE tenant", "CALL legacy()",
	} {
		t.Log(statement)
		kittest.Exec(t, db, "DELETE FROM effects")
		kittest.Equal(t, io.EOF, outbox.Runner{}.Run(t.Context(), db, func(tx *sql.Tx) error {
			kittest.Must(t, kittest.AddEffect(tx, "undone")) // the connection has seen rollbacks
			return io.EOF
		}))
		kittest.Must(t, outbox.Runner{}.Run(t.Context(), db, func(tx *sql.Tx) error {
			kittest.Must(t, kittest.AddEffect(tx, "before"))
			_, err := tx.Exec(statement)
			return errors.Join(err, kittest.AddEffect(tx, "after"))
		}))
		kittest.Equal(t, kittest.Effects(t, db), "before after")
	}
}
