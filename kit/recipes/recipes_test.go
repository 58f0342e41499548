package recipes

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/go-chi/chi/v5"
	"github.com/jmoiron/sqlx"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/idempotency"
	"outbox-relay/kit/outbox"
	"outbox-relay/kit/recipes/store"
	"outbox-relay/kit/saga"
)

var (
	events  = outbox.Writer{Source: "shop"}
	created = outbox.Event{AggregateType: "order", AggregateID: "42", Type: "OrderCreated"}
)

type effect struct {
	ID   int
	Name string
}

// atomically checks that a transaction, which ends with the given error, writes one effect and one event or neither.
func atomically(t *testing.T, db *sql.DB, transaction func(ctx context.Context, end error) error) {
	t.Helper()
	kittest.Exec(t, db, "DELETE e, o FROM effects e, outbox_events o")
	const counts = "SELECT COUNT(*) FROM effects UNION ALL SELECT COUNT(*) FROM outbox_events"
	kittest.Refused(t, transaction(t.Context(), io.EOF), "EOF")
	kittest.Equal(t, kittest.Query(t, db, counts), "0 0")
	kittest.Must(t, transaction(t.Context(), nil))
	kittest.Equal(t, kittest.Query(t, db, counts), "1 1")
}

func TestSqlx(t *testing.T) {
	db := sqlx.NewDb(kittest.DB(t, outbox.CreateTables), "mysql")
	write := func(ctx context.Context, tx *sqlx.Tx) error {
		if _, err := tx.NamedExecContext(ctx, "INSERT INTO effects (name) VALUES (:name)", effect{Name: "a"}); err != nil {
			return err
		}
		return events.InsertWith(ctx, tx, created)
	}
	// In a transaction of sqlx.
	atomically(t, db.DB, func(ctx context.Context, end error) error {
		tx, err := db.BeginTxx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := errors.Join(write(ctx, tx), end); err != nil {
			return err
		}
		return tx.Commit()
	})
	// In a transaction of the kit, as in any handler.
	atomically(t, db.DB, func(ctx context.Context, end error) error {
		return outbox.Runner{}.Run(ctx, db.DB, func(tx *sql.Tx) error {
			return errors.Join(write(ctx, &sqlx.Tx{Tx: tx, Mapper: db.Mapper}), end)
		})
	})
	kittest.Refused(t, events.InsertWith(t.Context(), db, created), "*sqlx.DB is not a transaction")
}

func TestGORM(t *testing.T) {
	for _, prepared := range []bool{false, true} {
		t.Run(fmt.Sprint("PrepareStmt=", prepared), func(t *testing.T) {
			pool := kittest.DB(t, outbox.CreateTables)
			db, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: pool}), &gorm.Config{PrepareStmt: prepared})
			kittest.Must(t, err)
			write := func(ctx context.Context, tx *gorm.DB) error {
				if err := tx.Create(&effect{Name: "a"}).Error; err != nil {
					return err
				}
				return events.InsertWith(ctx, tx.Statement.ConnPool, created)
			}
			// In a transaction of GORM.
			atomically(t, pool, func(ctx context.Context, end error) error {
				return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return errors.Join(write(ctx, tx), end) })
			})
			// In a transaction of the kit, as in any handler.
			atomically(t, pool, func(ctx context.Context, end error) error {
				return outbox.Runner{}.Run(ctx, pool, func(tx *sql.Tx) error {
					session := db.WithContext(ctx)
					session.Statement.ConnPool = tx
					return errors.Join(write(ctx, session), end)
				})
			})
			kittest.Refused(t, events.InsertWith(t.Context(), db.Statement.ConnPool, created), "is not a transaction")
		})
	}
}

// OnChange writes the effect, and the saga's first command is the event.
func TestSagaStartsInTheTransactionOfALibrary(t *testing.T) {
	pool := kittest.DB(t, outbox.CreateTables, saga.CreateTables)
	checkout, err := saga.New(saga.Config{
		Name: "checkout", DB: pool, ReplyTo: "checkout", Steps: []saga.Step{{Participant: "stock", Action: "Reserve"}},
		OnChange: func(_ context.Context, tx *sql.Tx, _ saga.Instance) error { return kittest.AddEffect(tx, "a") },
	})
	kittest.Must(t, err)
	for _, prepared := range []bool{false, true} {
		db, err := gorm.Open(gormmysql.New(gormmysql.Config{Conn: pool}), &gorm.Config{PrepareStmt: prepared})
		kittest.Must(t, err)
		atomically(t, pool, func(ctx context.Context, end error) error {
			return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				_, err := checkout.StartWith(ctx, tx.Statement.ConnPool, fmt.Sprint("gorm-", prepared), nil)
				return errors.Join(err, end)
			})
		})
		_, err = checkout.StartWith(t.Context(), db.Statement.ConnPool, "pool", nil)
		kittest.Refused(t, err, "is not a transaction")
	}
	atomically(t, pool, func(ctx context.Context, end error) error {
		return outbox.Runner{}.Run(ctx, pool, func(tx *sql.Tx) error {
			_, err := checkout.StartWith(ctx, struct{ hidden }{tx}, "hidden", nil)
			kittest.Refused(t, err, "OnChange needs a *sql.Tx")
			_, err = checkout.StartWith(ctx, &sqlx.Tx{Tx: tx}, "sqlx", nil)
			return errors.Join(err, end)
		})
	})
	kittest.Equal(t, kittest.Query(t, pool, "SELECT correlation_id FROM saga_instances ORDER BY 1"),
		"gorm-false gorm-true sqlx")
}

// hidden is a transaction that does not show its *sql.Tx.
type hidden interface {
	outbox.Execer
	driver.Tx
}

func TestSqlc(t *testing.T) {
	db := kittest.DB(t, outbox.CreateTables)
	queries := store.New(db)
	atomically(t, db, func(ctx context.Context, end error) error {
		return outbox.Runner{}.Run(ctx, db, func(tx *sql.Tx) error {
			q := queries.WithTx(tx)
			if err := q.AddEffect(ctx, "a"); err != nil {
				return err
			}
			return errors.Join(q.Publish(ctx, created), end)
		})
	})
	kittest.Refused(t, queries.Publish(t.Context(), created), "*sql.DB is not a transaction")
}

// The recipe sets NoRepeat. Without it chi sends the repeat to the other handler, which must not commit.
func TestChi(t *testing.T) {
	for _, noRepeat := range []bool{true, false} {
		db := kittest.DB(t, idempotency.CreateTables, kittest.Counters)
		keys, err := idempotency.New(idempotency.Config{DB: db, NoRepeat: noRepeat, Scope: (*http.Request).UserAgent})
		kittest.Must(t, err)
		calls := 0
		writes := func(name string) http.HandlerFunc {
			return func(_ http.ResponseWriter, r *http.Request) {
				tx := idempotency.Tx(r)
				if calls++; calls == 1 {
					idempotency.Abort(r, kittest.Deadlock(t, db, tx))
				} else if err := kittest.AddEffect(tx, name); err != nil {
					idempotency.Abort(r, err)
				}
			}
		}
		router := chi.NewRouter()
		router.Use(keys.Wrap)
		router.Post("/", writes("purchase"))
		router.Route("/refunds", func(r chi.Router) { r.Post("/", writes("refund")) })
		for _, want := range []int{503, 200, 200} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/refunds/", nil)
			r.Header.Set("Idempotency-Key", "k")
			router.ServeHTTP(w, r)
			kittest.Equal(t, w.Code, want)
		}
		kittest.Equal(t, kittest.Effects(t, db), "refund")
		kittest.Equal(t, calls == 2, noRepeat)
	}
}
