package idempotency

import (
	"encoding/hex"
	"net/http"
	"testing"
)

func TestPinnedStoredHeader(t *testing.T) {
	t.Parallel()
	req := &request{scope: "user", fingerprint: fingerprint{sent: "abc"}}
	resp := &response{header: http.Header{"Link": {"</a?b&c>", "é"}, "Content-Type": {"text/plain"}}}
	const stored = `{"Content-Type":["text/plain"],"Idempotent-Fingerprint":["abc"],` +
		`"Link":["\u003c/a?b\u0026c\u003e","é"]}`
	if got, want := headerColumn(req, resp), "_utf8mb4 X'"+hex.EncodeToString([]byte(stored))+"'"; got != want {
		t.Errorf("the column is %v, want %v", got, want)
	}
}
