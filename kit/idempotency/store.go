package idempotency

import (
	"context"
	"database/sql"
	"encoding/json"
	"maps"
	"net/http"
	"strings"
	"time"

	"outbox-relay/kit/internal/sqlutil"
	"outbox-relay/kit/internal/txn"
)

// Prune deletes the responses that are older than age, and returns their number. Their keys then count as new.
func (m *Middleware) Prune(ctx context.Context, age time.Duration) (int64, error) {
	return txn.Aging{
		Table: "idempotency_keys", Time: "created_at", Key: [2]string{"scope", "idempotency_key"}, Where: "TRUE",
	}.Prune(ctx, m.config.DB, age)
}

// sentHeader stores fingerprint.sent among the response's headers, so that the table needs no new column.
const sentHeader = "Idempotent-Fingerprint"

// load returns the response stored under req's key and the fingerprint of its request, or sql.ErrNoRows.
func load(ctx context.Context, conn *sql.Conn, req *request) (_ *response, f fingerprint, err error) {
	var resp response
	var header []byte
	err = conn.QueryRowContext(ctx, `SELECT fingerprint, status, CAST(headers AS BINARY), body
		FROM idempotency_keys WHERE scope = ? AND idempotency_key = ?`,
		[]byte(req.scope), []byte(req.key)).Scan(&f.seen, &resp.status, &header, &resp.body)
	if err == nil {
		err = json.Unmarshal(header, &resp.header)
	}
	if err != nil {
		return nil, f, err
	}
	f.sent = resp.header.Get(sentHeader)
	resp.header.Del(sentHeader)
	req.dropSharedCookies(resp.header) // an older release stored them
	return &resp, f, nil
}

// headerColumn returns an SQL expression for the headers to store.
func headerColumn(req *request, resp *response) string {
	header := resp.header.Clone()
	header.Set(sentHeader, req.fingerprint.sent)
	req.dropSharedCookies(header)
	text, _ := json.Marshal(header) // strings always encode
	return sqlutil.Literal(string(text))
}

// dropSharedCookies removes the cookies of a request with the empty scope, since a replay may go to another client.
func (req *request) dropSharedCookies(header http.Header) {
	if req.scope == "" {
		maps.DeleteFunc(header, func(name string, _ []string) bool { return strings.EqualFold(name, cookieHeader) })
	}
}

// reserve inserts the key before the handler runs, so that no write can commit without it. The response that it stores
// is seen only if the handler commits by mistake.
func reserve(ctx context.Context, tx *sql.Tx, req *request) error {
	resp := problem(http.StatusInternalServerError,
		"the request may have taken effect, but its response was not stored; do not repeat it with a new key")
	_, err := tx.ExecContext(ctx, `
		INSERT INTO idempotency_keys (scope, idempotency_key, fingerprint, status, headers, body, created_at)
		VALUES (?, ?, ?, ?, `+headerColumn(req, resp)+`, ?, UTC_TIMESTAMP(6))`,
		[]byte(req.scope), []byte(req.key), req.fingerprint.seen, resp.status, resp.body)
	return err
}

func save(ctx context.Context, tx *sql.Tx, req *request, resp *response) error {
	_, err := tx.ExecContext(ctx, "UPDATE idempotency_keys SET status = ?, headers = "+headerColumn(req, resp)+
		", body = ? WHERE scope = ? AND idempotency_key = ?",
		resp.status, resp.body, []byte(req.scope), []byte(req.key))
	return err
}
