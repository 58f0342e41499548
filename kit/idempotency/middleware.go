// Package idempotency is net/http middleware for the Idempotency-Key header. It stores a response in the transaction
// of the request's effect, and replays it when the request is repeated.
package idempotency

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"outbox-relay/kit/internal/callback"
	"outbox-relay/kit/internal/delay"
	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
	"outbox-relay/kit/outbox"
)

// Outcome is what happened to a request.
type Outcome string

// The outcomes are suitable as metric labels.
const (
	Executed   Outcome = "executed"    // the handler ran and its response is stored
	Replayed   Outcome = "replayed"    // the stored response is sent again
	InProgress Outcome = "in_progress" // 409
	Mismatch   Outcome = "mismatch"    // 422
	Invalid    Outcome = "invalid"     // 400 or 413
	Failed     Outcome = "failed"      // the client should repeat the request with the same key
)

// Config describes the middleware. DB and Scope are required.
type Config struct {
	DB *sql.DB
	// Runner runs the transactions.
	Runner outbox.Runner
	// Scope returns the authenticated client, in up to 255 bytes. Requests for which it returns the same string share
	// one set of keys, so one can receive the response of another. The cookies of the empty scope are not replayed.
	Scope func(*http.Request) string
	// NoRepeat answers a lock conflict with an unstored 503 instead of calling the handler again. Set it if Wrap is
	// around a router, which may send the second call elsewhere. Without it, a second call is committed only if it asks
	// for Tx from the same handler as the first.
	NoRepeat bool
	// MaxRequestBytes limits the request body; a larger one gets 413. The default is 1 MiB.
	MaxRequestBytes int64
	// MaxResponseBytes limits the response body; a larger one is rolled back and gets 500. The default is 1 MiB.
	MaxResponseBytes int64
	// Timeout limits a request's transaction, and how long a frozen or unreachable process keeps a key in progress. The
	// default is 30 s.
	Timeout time.Duration
	// Observe, if set, is called after the transaction has ended and before the response is sent.
	Observe func(*http.Request, Outcome)
	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// Middleware makes handlers idempotent. Any number of processes may share its table.
type Middleware struct{ config Config }

// New validates the configuration. It connects to nothing.
func New(config Config) (*Middleware, error) {
	if config.DB == nil {
		return nil, errors.New("idempotency: DB is required")
	}
	if config.Scope == nil {
		return nil, errors.New("idempotency: Scope is required, so that no client receives another's response; " +
			"set it to a function that returns the authenticated user")
	}
	if config.MaxRequestBytes < 0 || config.MaxResponseBytes < 0 {
		return nil, errors.New("idempotency: MaxRequestBytes and MaxResponseBytes must not be negative")
	}
	if err := delay.Check("idempotency: Timeout", config.Timeout); err != nil {
		return nil, err
	}
	config.MaxRequestBytes = cmp.Or(config.MaxRequestBytes, 1<<20)
	config.MaxResponseBytes = cmp.Or(config.MaxResponseBytes, 1<<20)
	config.Timeout = cmp.Or(config.Timeout, 30*time.Second)
	config.Logger = cmp.Or(config.Logger, slog.Default())
	if config.NoRepeat {
		config.Runner.Attempts = 1
	}
	return &Middleware{config}, nil
}

// Wrap runs next in a transaction, which next gets from Tx. GET, HEAD and OPTIONS pass through without one; all other
// requests need a key. The response is buffered, and its status decides:
//
//   - Below 400, the handler's writes and the response are committed.
//   - 401, 403, 408, 409, 425, 429 and 5xx invite a retry, so nothing is committed.
//   - For other 4xx, the handler's writes are undone and the response is stored.
func (m *Middleware) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions {
			next.ServeHTTP(w, r)
			return
		}
		resp, outcome, err := m.serve(w, r, next)
		if err != nil {
			m.logFor(r).Error("idempotent request failed", "error", err)
		}
		if resp == nil {
			resp = problem(http.StatusInternalServerError, "the request failed; repeat it with the same Idempotency-Key")
		}
		m.observe(r, outcome)
		resp.send(w)
	})
}

func (m *Middleware) observe(r *http.Request, outcome Outcome) {
	if m.config.Observe == nil {
		return
	}
	err := callback.Call("Observe", func() error {
		m.config.Observe(r, outcome)
		return nil
	})
	if err != nil {
		m.logFor(r).Error("cannot report the outcome", "outcome", outcome, "error", err)
	}
}

func (m *Middleware) logFor(r *http.Request) *slog.Logger {
	key := r.Header.Get("Idempotency-Key")
	return m.config.Logger.With("method", r.Method, "path", r.URL.Path,
		"idempotency_key", key[:min(len(key), maxKeyBytes)])
}

func (m *Middleware) serve(w http.ResponseWriter, r *http.Request, next http.Handler) (*response, Outcome, error) {
	req, refusal := m.readRequest(w, r)
	if refusal != nil {
		return refusal, Invalid, nil
	}
	ctx, cancel := context.WithTimeout(outbox.WithTrace(r.Context(), r.Header.Get), m.config.Timeout)
	defer cancel()
	defer txn.Watch(m.config.DB, m.config.Timeout, func() *slog.Logger { return m.logFor(r) })()
	lock, err := m.tryLock(ctx, req)
	if err != nil {
		return nil, Failed, err
	}
	defer lock.release(ctx)

	// A stored response is final, so it is replayed even while another replay holds the lock.
	stored, storedFor, err := load(ctx, lock.conn, req)
	switch {
	case err == nil && storedFor.matches(req.fingerprint):
		stored.header.Set("Idempotent-Replayed", "true")
		return stored, Replayed, nil
	case err == nil && storedFor.sent == unknownBody:
		resp := problem(http.StatusUnprocessableEntity,
			"a request with this Idempotency-Key was processed, but cannot be compared; do not repeat it with a new key")
		return resp, Mismatch, errors.New("outer middleware has read the request body; put Wrap in front of it")
	case err == nil:
		return problem(http.StatusUnprocessableEntity, "this Idempotency-Key was used for another request"), Mismatch, nil
	case sqlutil.IsOutage(err):
		txn.Discard(lock.conn)
		return nil, Failed, err
	case !errors.Is(err, sql.ErrNoRows):
		return nil, Failed, err
	case !lock.held:
		resp := problem(http.StatusConflict, "a request with this Idempotency-Key is in progress; repeat it later")
		resp.header.Set("Retry-After", "1")
		return resp, InProgress, nil
	default:
		return m.execute(ctx, lock.conn, req, next)
	}
}
