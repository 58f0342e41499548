package httpd_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/support/controltoken"
)

// listen serves a relay that is not ready.
func listen(t *testing.T, o httpd.Options) *httpd.Server {
	t.Helper()
	o.Relays, o.Gatherer = []httpd.Relay{fixed(notReady())}, prometheus.NewRegistry()
	server, err := httpd.Listen(o)
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve() }() // ends with Close
	t.Cleanup(func() { server.Close() })
	return server
}

// authorize adds the server's own token to a request, as a command does.
func authorize(t *testing.T, r *http.Request) {
	t.Helper()
	if err := controltoken.Authorize(http.DefaultTransport, r, ""); err != nil {
		t.Fatal(err)
	}
}

// ownToken returns the Authorization header that a command sends to the server.
func ownToken(t *testing.T, server *httpd.Server) string {
	t.Helper()
	r := httptest.NewRequest(http.MethodPost, "http://"+server.Addr(), nil)
	authorize(t, r)
	return r.Header.Get("Authorization")
}

// send passes the request of a local program to the server. Each change sets the "Peer" that sends it, the "Local"
// address at which it arrives, or a header.
func send(server *httpd.Server, route string, changes ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(route, " ")
	r := httptest.NewRequest(method, "http://127.0.0.1:9733"+path, nil)
	r.RemoteAddr = "127.0.0.1:5"
	r.Header.Set(httpd.ControlHeader, "1")
	for _, change := range changes {
		switch name, value, _ := strings.Cut(change, " "); name {
		case "Host":
			r.Host = value
		case "Peer":
			r.RemoteAddr = value
		case "Local":
			r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(value)}))
		default:
			r.Header.Set(name, value)
		}
	}
	w := httptest.NewRecorder()
	server.Handler().ServeHTTP(w, r)
	return w
}

var controlRoutes = []string{
	"POST /pause", "POST /resume", "POST /skip", "POST /retry", "POST /dismiss", "POST /repair",
}

func TestWithoutATokenOthersGetOnlyTheProbesAndTheMetrics(t *testing.T) {
	t.Parallel()
	server := listen(t, httpd.Options{Address: "localhost:0", TokenDirs: []string{t.TempDir()}})
	token := "Authorization " + ownToken(t, server)
	for caller, local := range map[string]bool{
		"Host localhost":                  true,
		"Host LocalHost.:9733":            true,
		"Host [::1]:9733":                 true,
		"Host 0.0.0.0:9733":               true,
		"Accept */*":                      true,
		"Peer [::1]:5":                    true,
		"Host orders-relay.shop.svc:9733": false,
		"Host localhost.example.com":      false,
		"Host 10.0.0.7:9733":              false,
		"Host :9733":                      false,
		"X-Forwarded-Proto http":          false,
		"X-Forwarded-For ":                false,
		"X-Request-Id 1":                  false,
		"X-Envoy-Attempt-Count 1":         false,
		"l5d-client-id web":               false,
		"Peer 127.0.0.6:5":                false,
		"Peer 10.0.0.1:5":                 false,
		"Peer [fe80::1%eth0]:5":           false,
		"Peer ":                           false,

		// "Host localhost" is the host in http.address.
		"Peer 10.0.0.7:5,Local 10.0.0.7,Host localhost": true,
		"Peer 10.0.0.8:5,Local 10.0.0.7,Host localhost": false,
		"Peer 10.0.0.7:5,Local 10.0.0.7,Host 127.0.0.1": false,
	} {
		changes := append(strings.Split(caller, ","), token) // the relay's own token opens nothing to others
		for _, route := range []string{"GET /healthz", "GET /metrics"} {
			if w := send(server, route, changes...); w.Code != http.StatusOK {
				t.Errorf("%s: %s returns %d", caller, route, w.Code)
			}
		}
		for _, route := range []string{"GET /readyz", "GET /readyz?for=pod"} {
			w := send(server, route, changes...)
			if w.Code != http.StatusServiceUnavailable || (w.Body.String() == "topic\n") == local {
				t.Errorf("%s: %s returns %d %q", caller, route, w.Code, w.Body)
			}
		}
		for _, route := range []string{"GET /status", "GET /", "GET /assets/page.css"} {
			w := send(server, route, changes...)
			refused := w.Code == http.StatusForbidden && strings.Contains(w.Body.String(), "set http.token_file")
			if local && w.Code != http.StatusOK || !local && !refused {
				t.Errorf("%s: %s returns %d %.200q", caller, route, w.Code, w.Body)
			}
		}
		for _, route := range controlRoutes {
			if w := send(server, route, changes...); (w.Code == http.StatusForbidden) == local {
				t.Errorf("%s: %s returns %d %q", caller, route, w.Code, w.Body)
			}
		}
	}
}

func TestALocalBrowserMayReadThePage(t *testing.T) {
	t.Parallel()
	server := listen(t, httpd.Options{Address: "127.0.0.1:0"})
	if w := send(server, "GET /", "Sec-Fetch-Site cross-site", httpd.ControlHeader+" "); w.Code != http.StatusOK {
		t.Errorf("got %d %q", w.Code, w.Body)
	}
}

func TestAConfiguredTokenOpensTheStatusToOtherHosts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server := listen(t, httpd.Options{
		Address: "127.0.0.1:0", TokenDirs: []string{dir}, Token: func() (string, error) { return "secret", nil },
	})
	for route, want := range map[string]int{
		"GET /status": 200, "GET /": 200, "GET /assets/page.css": 200, "POST /pause": 403,
	} {
		if w := send(server, route, "Peer 10.0.0.1:5", "Host relay.example", "Authorization Bearer secret"); w.Code != want {
			t.Errorf("%s returns %d, want %d", route, w.Code, want)
		}
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 0 {
		t.Errorf("the server has written %v (%v)", files, err)
	}
}

func TestControlNeedsTheRelaysOwnToken(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	o := httpd.Options{Address: "127.0.0.1:0", TokenDirs: []string{dir}}
	server, neighbour := listen(t, o), listen(t, o)
	file := filepath.Join(dir, "outbox-relay-"+strings.Replace(server.Addr(), ":", "-", 1)+".token")
	token, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	for _, route := range controlRoutes {
		for _, wrong := range []string{"", "Bearer ", "Bearer guess", ownToken(t, neighbour)} {
			w := send(server, route, "Authorization "+wrong)
			if w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), file) {
				t.Errorf("%s with %q returns %d %q", route, wrong, w.Code, w.Body)
			}
		}
	}
	if w := send(server, "POST /pause", "Authorization Bearer "+string(token)); w.Code != http.StatusOK {
		t.Errorf("with the file's token, got %d %q", w.Code, w.Body)
	}

	server.Close()
	if _, err := os.Stat(file); !os.IsNotExist(err) {
		t.Errorf("the token outlives the server: %v", err)
	}
}

func TestAServerThatCannotWriteItsTokenRefusesOnlyControl(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	dir := filepath.Join(t.TempDir(), "missing")
	server := listen(t, httpd.Options{
		Address: "127.0.0.1:0", TokenDirs: []string{dir}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	if !strings.Contains(log.String(), "level=WARN") || !strings.Contains(log.String(), dir) {
		t.Errorf("the log is %q", &log)
	}
	if w := send(server, "GET /status"); w.Code != http.StatusOK {
		t.Errorf("/status returns %d", w.Code)
	}
	w := send(server, "POST /pause", "Authorization "+ownToken(t, server))
	if w.Code != http.StatusUnauthorized || !strings.Contains(w.Body.String(), "cannot write its token file") {
		t.Errorf("/pause returns %d %q", w.Code, w.Body)
	}

	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if w := send(server, "POST /pause", "Authorization "+ownToken(t, server)); w.Code != http.StatusOK {
		t.Errorf("once the directory exists, /pause returns %d %q", w.Code, w.Body)
	}
}
