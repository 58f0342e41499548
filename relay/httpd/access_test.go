package httpd_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"outbox-relay/relay/httpd"
)

func TestWhatASidecarForwardsMayNotPause(t *testing.T) {
	t.Parallel()
	for change, allowed := range map[string]bool{
		"Host localhost":                  true,
		"Host LocalHost.:9733":            true,
		"Host [::1]:9733":                 true,
		"Host 0.0.0.0:9733":               true,
		"Accept */*":                      true,
		"Host orders-relay.shop.svc:9733": false,
		"Host 10.0.0.7:9733":              false,
		"Host :9733":                      false,
		"X-Forwarded-Proto http":          false,
		"X-Forwarded-For ":                false,
		"X-Request-Id 1":                  false,
		"X-Envoy-Attempt-Count 1":         false,
		"l5d-client-id web":               false,
		"Peer 127.0.0.6:5":                false,
	} {
		r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1:9733/pause", nil)
		r.RemoteAddr = "127.0.0.1:5"
		r.Header.Set(httpd.ControlHeader, "1")
		switch name, value, _ := strings.Cut(change, " "); name {
		case "Host":
			r.Host = value
		case "Peer":
			r.RemoteAddr = value
		default:
			r.Header.Set(name, value)
		}
		if err := httpd.Local(r); (err == nil) != allowed {
			t.Errorf("%s: got %v", change, err)
		}
	}
}
