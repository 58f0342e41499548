package idempotency_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"io"
	"log/slog"
	"mime/multipart"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/idempotency"
)

func middleware(t *testing.T, config idempotency.Config) *idempotency.Middleware {
	config.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	if config.Scope == nil {
		config.Scope = anyone
	}
	m, err := idempotency.New(config)
	kittest.Must(t, err)
	return m
}

// router keeps the part of the path that is left in the request's context, as chi does.
type router map[string]http.Handler

type restKey struct{}

func (routes router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rest := r.Context().Value(restKey{}).(*string)
	var segment string
	segment, *rest, _ = strings.Cut(*rest, "/")
	if next, ok := routes[segment]; ok {
		next.ServeHTTP(w, r)
	} else {
		http.NotFound(w, r)
	}
}

func toRefunds(r *http.Request) {
	*r = *r.WithContext(context.WithValue(r.Context(), restKey{}, new("refunds/")))
}

// writes returns a handler that stores an effect, after it has reported a number of deadlocks.
func writes(name string, deadlocks int) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if deadlocks--; deadlocks >= 0 {
			idempotency.Tx(r)
			idempotency.Abort(r, &mysql.MySQLError{Number: 1213})
		} else if err := kittest.AddEffect(idempotency.Tx(r), name); err != nil {
			idempotency.Abort(r, err)
		}
		io.WriteString(w, name)
	}
}

// before returns middleware that calls prepare.
func before(prepare func(http.ResponseWriter, *http.Request), next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		prepare(w, r)
		next.ServeHTTP(w, r)
	})
}

func TestDeadlockRetryBehindARouterKeepsItsRoute(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	takeTx := func(_ http.ResponseWriter, r *http.Request) { idempotency.Tx(r) }
	// These handlers never ask for the transaction themselves.
	shared := func(name string, deadlocks int) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if deadlocks--; deadlocks >= 0 {
				idempotency.Abort(r, &mysql.MySQLError{Number: 1213})
			}
			io.WriteString(w, name)
		})
	}
	for name, c := range map[string]struct {
		first   int
		effects string
		handler http.Handler
	}{
		"one handler":       {200, "refund", writes("refund", 2)},
		"behind middleware": {200, "", before(takeTx, shared("refund", 1))},
		"no route":          {503, "refund", router{"refunds": router{"": writes("refund", 1)}}},
		"another handler":   {503, "refund", router{"": writes("buy", 0), "refunds": router{"": writes("refund", 1)}}},
		"Tx before the router": {503, "",
			before(takeTx, router{"": shared("buy", 0), "refunds": router{"": shared("refund", 1)}})},
	} {
		t.Run(name, func(t *testing.T) {
			kittest.Exec(t, db, "DELETE FROM effects")
			h := middleware(t, idempotency.Config{DB: db}).Wrap(c.handler)
			kittest.Equal(t, post(h, name, "", toRefunds).Code, c.first)
			kittest.Equal(t, post(h, name, "", toRefunds).Body.String(), "refund")
			kittest.Equal(t, kittest.Effects(t, db), c.effects)
		})
	}
}

func TestWriteAfterAnIgnoredDeadlockIsNotDoubled(t *testing.T) {
	t.Parallel()
	db, calls := kittest.DB(t, idempotency.CreateTables, kittest.Counters), 0
	h := middleware(t, idempotency.Config{DB: db}).Wrap(before(func(_ http.ResponseWriter, r *http.Request) {
		if calls++; calls == 1 {
			kittest.Deadlock(t, db, idempotency.Tx(r))
		}
	}, writes("buy", 0)))
	kittest.Equal(t, post(h, "k", "").Code, 500)
	kittest.Equal(t, post(h, "k", "").Code, 200)
	kittest.Equal(t, kittest.Effects(t, db), "buy")
}

func TestAnotherFormUnderTheSameKeyIsRefused(t *testing.T) {
	t.Parallel()
	pay := middleware(t, idempotency.Config{DB: kittest.DB(t, idempotency.CreateTables)}).Wrap(writes("paid", 0))
	readsForm := before(func(_ http.ResponseWriter, r *http.Request) { r.PostFormValue("token") }, pay)
	withBody := func(r *http.Request, contentType, body string) {
		r.Header.Set("Content-Type", contentType)
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
	}
	for name, c := range map[string]struct {
		handler http.Handler
		repeat  int
		request func(r *http.Request, value string)
	}{
		"form": {readsForm, 200, func(r *http.Request, v string) {
			withBody(r, "application/x-www-form-urlencoded", "c="+v)
		}},
		"file": {readsForm, 200, func(r *http.Request, v string) {
			var body bytes.Buffer
			form := multipart.NewWriter(&body) // each has another boundary
			file, _ := form.CreateFormFile("file", "name")
			io.WriteString(file, v)
			form.Close()
			withBody(r, form.FormDataContentType(), body.String())
		}},
		"host": {pay, 200, func(r *http.Request, v string) { r.Host = v + ".example" }},
		"prefix": {before(func(_ http.ResponseWriter, r *http.Request) { r.URL.Path = "/orders" }, pay), 200,
			func(r *http.Request, v string) { r.RequestURI = "/" + v + "/orders" }},
		"drained body": {before(func(_ http.ResponseWriter, r *http.Request) { io.ReadAll(r.Body) }, pay), 422,
			func(r *http.Request, v string) { withBody(r, "application/json", v) }},
	} {
		t.Run(name, func(t *testing.T) {
			send := func(value string) int {
				return post(c.handler, name, "", func(r *http.Request) { c.request(r, value) }).Code
			}
			kittest.Equal(t, [...]int{send("100"), send("100"), send("999")}, [...]int{200, c.repeat, 422})
		})
	}
	for _, replica := range []string{"10.0.0.1:80", "[::1]:81"} {
		kittest.Equal(t, post(pay, "replicas", "", func(r *http.Request) { r.Host = replica }).Code, 200)
	}
}

func cookies(w *httptest.ResponseRecorder) string {
	return strings.Join(w.Header().Values("Set-Cookie"), " ")
}

func TestAnotherCallerGetsNoReplayedCookie(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	m, err := idempotency.New(idempotency.Config{DB: db, Scope: anyone})
	kittest.Must(t, err)
	h := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Add("Set-Cookie", "user=ann")
	}))
	kittest.Equal(t, cookies(post(h, "k", "")), "user=ann")
	kittest.Equal(t, cookies(post(h, "k", "")), "")
	kittest.Exec(t, db, `UPDATE idempotency_keys SET headers = '{"Set-Cookie": ["user=ann"]}'`) // as the release stored it
	kittest.Equal(t, cookies(post(h, "k", "")), "")
}

func TestHeadersOfOuterMiddlewareSurvive(t *testing.T) {
	t.Parallel()
	config := idempotency.Config{
		DB: kittest.DB(t, idempotency.CreateTables), Scope: func(*http.Request) string { return "ann" },
	}
	requests := 0
	h := before(func(w http.ResponseWriter, _ *http.Request) {
		requests++
		w.Header().Add("Set-Cookie", fmt.Sprint("session=", requests))
		w.Header().Set("Request-Id", fmt.Sprint(requests))
		w.Header().Set("Vary", "Origin")
		w.Header().Set("Expires", "0")
	}, middleware(t, config).Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Add("Set-Cookie", "cart=empty")
		w.Header().Add("Vary", "Accept")
		w.Header().Del("Expires")
	})))
	for _, n := range []string{"1", "2"} {
		w := post(h, "k", "")
		w.Header().Del("Idempotent-Replayed")
		kittest.Equal(t, fmt.Sprint(w.Header()),
			"map[Expires:[] Request-Id:["+n+"] Set-Cookie:[session="+n+" cart=empty] Vary:[Origin Accept]]")
	}
}

func TestReplayWithAutocommitOffAndAPanicInObserve(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	var replicas [2]http.Handler
	for i := range replicas {
		pool := kittest.Reopen(t, db, "autocommit=0", "")
		pool.SetMaxOpenConns(1)
		config := idempotency.Config{DB: pool, Observe: func(*http.Request, idempotency.Outcome) { panic("bug") }}
		replicas[i] = middleware(t, config).Wrap(writes("buy", 0))
	}
	for _, key := range []string{"a", "b"} {
		kittest.Equal(t, post(replicas[0], key, "").Code, 200)
		kittest.Equal(t, post(replicas[1], key, "").Header().Get("Idempotent-Replayed"), "true")
	}
	kittest.Equal(t, kittest.Effects(t, db), "buy buy")
}

// silentAfterCommit is a connection that receives nothing once it has sent COMMIT, until resume is closed.
type silentAfterCommit struct {
	net.Conn
	silent *atomic.Bool
	resume chan struct{}
}

func (c silentAfterCommit) Write(p []byte) (int, error) {
	if bytes.HasSuffix(p, []byte("COMMIT")) {
		c.silent.Store(true)
	}
	return c.Conn.Write(p)
}

func (c silentAfterCommit) Read(p []byte) (int, error) {
	if c.silent.Load() {
		<-c.resume
	}
	return c.Conn.Read(p)
}

func TestTimeoutCoversCommit(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	config, err := mysql.ParseDSN(kittest.Server(t).RootDSN(kittest.Query(t, db, "SELECT DATABASE()")))
	kittest.Must(t, err)
	silent, resume := new(atomic.Bool), make(chan struct{})
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return silentAfterCommit{conn, silent, resume}, err
	}
	connector, err := mysql.NewConnector(config)
	kittest.Must(t, err)
	pool := sql.OpenDB(connector)
	defer pool.Close()
	defer close(resume)
	h := middleware(t, idempotency.Config{DB: pool, Timeout: time.Second}).Wrap(writes("buy", 0))
	var status atomic.Int64
	go func() {
		code := 0
		for !silent.Load() && t.Context().Err() == nil { // on a busy machine the timeout can pass before COMMIT
			code = post(h, "k", "").Code
		}
		status.Store(int64(code))
	}()
	kittest.Await(t, 500, status.Load)
	survivor := middleware(t, idempotency.Config{DB: db}).Wrap(writes("buy", 0))
	kittest.Await(t, 200, func() int { return post(survivor, "k", "").Code })
	kittest.Equal(t, kittest.Effects(t, db), "buy")
}
