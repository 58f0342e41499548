package idempotency_test

import (
	"database/sql"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/idempotency"
)

// anyone is the Scope under which all clients share their keys.
func anyone(*http.Request) string { return "" }

// wrap returns a handler that stores the request's body as an effect and then calls then.
func wrap(t *testing.T, config idempotency.Config, then http.HandlerFunc) http.Handler {
	config.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	if config.Timeout == 0 {
		config.Timeout = time.Hour
	}
	if config.Scope == nil {
		config.Scope = anyone
	}
	m, err := idempotency.New(config)
	kittest.Must(t, err)
	return m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if tx := idempotency.Tx(r); tx != nil {
			body, _ := io.ReadAll(r.Body)
			if err := kittest.AddEffect(tx, string(body)); err != nil {
				idempotency.Abort(r, err)
				return
			}
		}
		then(w, r)
	}))
}

func created(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Location", "/orders/1")
	w.WriteHeader(http.StatusCreated)
	io.WriteString(w, "\xff\x00é")
}

func post(h http.Handler, key, body string, changes ...func(*http.Request)) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/orders", strings.NewReader(body))
	r.Header.Set("Idempotency-Key", key)
	for _, change := range changes {
		change(r)
	}
	h.ServeHTTP(w, r)
	return w
}

func TestReplayAndRefusals(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	db.SetMaxOpenConns(1)
	kittest.Exec(t, db, "SET wait_timeout = 12345, innodb_lock_wait_timeout = 54321")
	h := wrap(t, idempotency.Config{DB: db, MaxRequestBytes: 5, Scope: (*http.Request).UserAgent}, created)
	for _, replayed := range []string{"", "true"} {
		w := post(h, "k", "first")
		kittest.Equal(t, w.Code, 201)
		kittest.Equal(t, w.Body.String(), "\xff\x00é")
		kittest.Equal(t, w.Header().Get("Location"), "/orders/1")
		kittest.Equal(t, w.Header().Get("Idempotent-Replayed"), replayed)
	}
	kittest.Equal(t, post(h, `"k"`, "first").Code, 201)
	kittest.Equal(t, post(h, "k", "other").Code, 422)
	kittest.Equal(t, post(h, "k", "first", func(r *http.Request) { r.URL.RawQuery = "a" }).Code, 422)
	kittest.Equal(t, post(h, "", "x").Code, 400)
	kittest.Equal(t, post(h, strings.Repeat("k", 256), "x").Code, 400)
	kittest.Equal(t, post(h, "big", "123456").Code, 413)
	kittest.Equal(t, post(h, "big", "123456", func(r *http.Request) { r.ContentLength = -1 }).Code, 413)
	kittest.Equal(t, post(h, "", "x", func(r *http.Request) { r.Method = http.MethodGet }).Code, 201)
	kittest.Equal(t, post(h, "K", "case").Code, 201)
	kittest.Equal(t, post(h, "'\xff", "bytes").Code, 201)
	kittest.Equal(t, post(h, "k", "scope", func(r *http.Request) { r.Header.Set("User-Agent", "b") }).Code, 201)
	kittest.Equal(t, kittest.Effects(t, db), "first case bytes scope")
	kittest.Equal(t, kittest.Query(t, db, "SELECT CONCAT(@@wait_timeout, ' ', RELEASE_ALL_LOCKS())"), "12345 0")
	kittest.Equal(t, kittest.Query(t, db, "SELECT @@innodb_lock_wait_timeout"), "54321")
}

func TestWhatAFailedRequestLeaves(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	config := idempotency.Config{DB: db, MaxResponseBytes: 10}
	for name, c := range map[string]struct {
		first, second int
		effects       string
		handler       http.HandlerFunc
	}{
		"final":    {404, 404, "0", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) }},
		"conflict": {409, 201, "1", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusConflict) }},
		"outage":   {502, 201, "1", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }},
		"abort":    {500, 201, "1", func(_ http.ResponseWriter, r *http.Request) { idempotency.Abort(r, io.EOF) }},
		"large":    {500, 201, "1", func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 11)) }},
		"undone":   {500, 201, "1", func(_ http.ResponseWriter, r *http.Request) { idempotency.Tx(r).Exec("ROLLBACK") }},
	} {
		t.Run(name, func(t *testing.T) {
			kittest.Equal(t, post(wrap(t, config, c.handler), name, name).Code, c.first)
			kittest.Equal(t, post(wrap(t, config, created), name, name).Code, c.second)
			kittest.Equal(t, kittest.Query(t, db, "SELECT COUNT(*) FROM effects WHERE name = ?", name), c.effects)
		})
	}
}

func TestPanicFreesTheKey(t *testing.T) {
	t.Parallel()
	config := idempotency.Config{DB: kittest.DB(t, idempotency.CreateTables)}
	func() {
		defer func() { kittest.Equal(t, recover(), "bug") }()
		post(wrap(t, config, func(http.ResponseWriter, *http.Request) { panic("bug") }), "k", "x")
	}()
	kittest.Equal(t, post(wrap(t, config, created), "k", "x").Code, 201)
	kittest.Equal(t, kittest.Effects(t, config.DB), "x")
}

func TestDeadlockRepeatsTheHandlerWithItsBody(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	calls := 0
	h := wrap(t, idempotency.Config{DB: db}, func(w http.ResponseWriter, r *http.Request) {
		calls++
		fmt.Fprint(w, calls)
		if calls == 1 {
			idempotency.Abort(r, &mysql.MySQLError{Number: 1213})
		}
	})
	kittest.Equal(t, post(h, "k", "body").Body.String(), "2")
	kittest.Equal(t, kittest.Effects(t, db), "body")
}

func TestConcurrentRequestsHaveOneEffect(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	h := wrap(t, idempotency.Config{DB: db}, created)
	for _, allowed := range [][]int{{201, 409}, {201}} {
		var clients sync.WaitGroup
		for range 16 {
			clients.Go(func() {
				if code := post(h, "k", "x").Code; !slices.Contains(allowed, code) {
					t.Errorf("got %d, want one of %v", code, allowed)
				}
			})
		}
		clients.Wait()
	}
	kittest.Equal(t, kittest.Effects(t, db), "x")
}

func TestKeyIsInProgressUntilItsConnectionDies(t *testing.T) {
	t.Parallel()
	config := idempotency.Config{DB: kittest.DB(t, idempotency.CreateTables)}
	survivor := wrap(t, config, created)
	otherDatabase := wrap(t, idempotency.Config{DB: kittest.DB(t, idempotency.CreateTables)}, created)
	victim := wrap(t, config, func(_ http.ResponseWriter, r *http.Request) {
		kittest.Equal(t, post(survivor, "k", "x").Code, 409)
		kittest.Equal(t, post(otherDatabase, "k", "x").Code, 201)
		idempotency.Tx(r).Exec("KILL CONNECTION_ID()")
		kittest.Await(t, 201, func() int { return post(survivor, "k", "x").Code })
	})
	kittest.Equal(t, post(victim, "k", "x").Code, 500)
	kittest.Equal(t, kittest.Effects(t, config.DB), "x")
}

func TestSilentConnectionLosesItsKey(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	survivor := wrap(t, idempotency.Config{DB: db}, created)
	frozen := false
	victim := wrap(t, idempotency.Config{DB: db, Timeout: time.Second}, func(http.ResponseWriter, *http.Request) {
		frozen = true
		kittest.Await(t, 201, func() int { return post(survivor, "k", "x").Code })
	})
	kittest.Await(t, true, func() bool { // on a busy machine the timeout can pass before the handler starts
		post(victim, "k", "x")
		return frozen
	})
	kittest.Equal(t, kittest.Effects(t, db), "x")
}

func TestPrune(t *testing.T) {
	t.Parallel()
	config := idempotency.Config{DB: kittest.DB(t, idempotency.CreateTables), Scope: anyone}
	h := wrap(t, config, created)
	post(h, "old", "old")
	kittest.Exec(t, config.DB, "UPDATE idempotency_keys SET created_at = created_at - INTERVAL 25 HOUR")
	post(h, "new", "new")
	m, err := idempotency.New(config)
	kittest.Must(t, err)
	n, err := m.Prune(t.Context(), 24*time.Hour)
	kittest.Must(t, err)
	kittest.Equal(t, n, 1)
	kittest.Equal(t, kittest.Query(t, config.DB, "SELECT idempotency_key FROM idempotency_keys"), "new")
}

func TestCommitByTheHandlerDoesNotDoubleTheEffect(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	h := wrap(t, idempotency.Config{DB: db}, func(_ http.ResponseWriter, r *http.Request) { idempotency.Tx(r).Commit() })
	for range 2 {
		w := post(h, "k", "x")
		kittest.Equal(t, w.Code, 500)
		kittest.Equal(t, strings.Contains(w.Body.String(), "do not repeat"), true)
	}
	kittest.Equal(t, kittest.Effects(t, db), "x")
}

func TestConnectionClosedDuringALockWaitLosesItsKey(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	holder, err := db.Begin()
	kittest.Must(t, err)
	defer holder.Rollback()
	kittest.Must(t, kittest.AddEffect(holder, "held"))
	waited := false
	victim := wrap(t, idempotency.Config{DB: db, Timeout: time.Second}, func(_ http.ResponseWriter, r *http.Request) {
		waited = true
		_, err := idempotency.Tx(r).ExecContext(r.Context(), "DELETE FROM effects WHERE id = 1")
		idempotency.Abort(r, err) // at the timeout the driver has closed the socket, as a crash does
	})
	kittest.Await(t, true, func() bool {
		kittest.Exec(t, db, "SET innodb_lock_wait_timeout = 3600") // on the pool's only idle connection
		post(victim, "k", "x")
		return waited
	})
	survivor := wrap(t, idempotency.Config{DB: db}, created)
	kittest.Await(t, 201, func() int { return post(survivor, "k", "x").Code })
}

func TestTimeoutWithoutAUnitIsRefused(t *testing.T) {
	t.Parallel()
	_, err := idempotency.New(idempotency.Config{DB: kittest.DB(t), Scope: anyone, Timeout: 30})
	kittest.Refused(t, err, "Timeout is 30ns")
}

func TestAMiddlewareWithoutAScopeIsRefused(t *testing.T) {
	t.Parallel()
	_, err := idempotency.New(idempotency.Config{DB: new(sql.DB)})
	kittest.Refused(t, err, "Scope is required")
}
