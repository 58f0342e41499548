// Package httpd serves /metrics, /healthz, /readyz, /status and a status page for one relay or several. Programs on the
// same machine that have a token may also POST to /pause, /resume, /skip and /dismiss.
package httpd

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/controltoken"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// Options configure a Server.
type Options struct {
	Address string // host:port; an empty host listens on all addresses
	// Name is that of a process with several relays: its answers are lists. Empty for one with one relay.
	Name     string
	Relays   []Relay
	Gatherer prometheus.Gatherer
	Version  string
	// Token, if set, returns the token that /status, the page and the POST routes need. It is called for each request.
	Token func() (string, error)
	// TokenDirs is used without Token. The server then makes a token of its own for the POST routes, and keeps it in the
	// first of these absolute directories that can hold it. Only this machine gets /status and the page.
	TokenDirs []string
	// TLS, if set, makes the server speak HTTPS.
	TLS *tls.Config
	// PodReady, if set, decides /readyz?for=pod from the statuses of Relays. Its error is shown to every caller.
	PodReady func([]status.Status) error
	// Logger receives the callers of the POST routes; may be nil.
	Logger *slog.Logger
}

// Relay is one source that a Server shows and controls. It outlives the relay.Relay that runs for it.
type Relay interface {
	Status() status.Status
	// Controls returns the running relay for one request, or an error that tells the operator why none is running.
	Controls() (Controls, error)
	// Dismiss removes a possible loss, and logs that it was dismissed.
	Dismiss(ctx context.Context, id string) (string, error)
	// BeginRepair logs that fix has begun to work on a problem. end gets the result, or nil if fix has gone.
	BeginRepair(id string) (end func(*status.Repair))
}

// Controls are the requests that go straight to a running relay.Relay, which documents them.
type Controls interface {
	Pause(ctx context.Context) (string, error)
	Resume(ctx context.Context) (string, error)
	Skip(ctx context.Context, position string, how relay.SkipOptions) (string, error)
	Retry(ctx context.Context, position string, granted *permit.Permit) (string, error)
	SkipTopic(ctx context.Context, topic string, deadLetter bool, granted *permit.Permit) (string, error)
}

// Server is a listening HTTP server.
type Server struct {
	http     http.Server
	listener net.Listener
	history  *history
	access   access
}

// Listen takes the address, and writes the server's own token if it needs one. If the token cannot be written, the
// server runs anyway and tries again at each control request. The error is a sentence for people.
func Listen(o Options) (*Server, error) {
	l, err := net.Listen("tcp", o.Address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("http.address %s is in use by another program; stop it or set http.address to a free port",
			o.Address)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot listen on http.address %s: %w", o.Address, err)
	}
	if o.TLS != nil {
		l = tls.NewListener(l, o.TLS)
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	s := &Server{listener: l, history: newHistory(o)}
	s.access = access{address: o.Address, configured: o.Token}
	if o.Token == nil {
		s.access.own = controltoken.NewFile(l.Addr().(*net.TCPAddr), o.TokenDirs)
		if _, _, err := s.access.own.Ensure(); err != nil {
			o.Logger.Warn("commands such as pause and fix cannot control this relay", "err", err)
		}
	}

	s.http.Handler = handler(o, s.access, s.history)
	s.http.ErrorLog = slog.NewLogLogger(o.Logger.Handler(), slog.LevelWarn)
	s.http.ReadHeaderTimeout = 10 * time.Second
	return s, nil
}

// Addr is the address listened on.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Serve answers requests until Close.
func (s *Server) Serve() error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go s.history.run(ctx)
	return s.http.Serve(s.listener)
}

// Close ends the server at once, and deletes its own token.
func (s *Server) Close() error {
	if s.access.own != nil {
		defer s.access.own.Remove()
	}
	return s.http.Close()
}

// handler answers GET and HEAD; a HEAD gets the headers and status of its GET.
func handler(o Options, a access, h *history) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(o.Gatherer, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { plain(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { serveReady(w, r, o, a) })
	mux.HandleFunc("GET /status", a.private(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		e := json.NewEncoder(w)
		e.SetEscapeHTML(false)
		e.SetIndent("", "  ")
		if o.Name == "" {
			_ = e.Encode(overview(o).Sources[0]) // the client is gone
		} else {
			_ = e.Encode(overview(o))
		}
	}))
	mux.HandleFunc("GET /{$}", a.private(h.servePage))
	mux.Handle("GET /assets/{file}", a.private(http.FileServerFS(files).ServeHTTP))
	mux.Handle("POST /pause", control(o, a, Controls.Pause))
	mux.Handle("POST /resume", control(o, a, Controls.Resume))
	mux.Handle("POST /skip", guarded(o, a, serveSkip))
	mux.Handle("POST /retry", guarded(o, a, serveRetry))
	mux.Handle("POST /dismiss", guarded(o, a, serveDismiss))
	mux.Handle("POST /repair", guarded(o, a, serveRepair))
	return mux
}

// overview is the state of all relays of a process with several.
func overview(o Options) status.Overview {
	v := status.Overview{Name: o.Name, Ready: true}
	for _, r := range o.Relays {
		s := r.Status()
		s.Version = o.Version
		v.Sources = append(v.Sources, s)
		v.Ready = v.Ready && s.Ready
	}
	return v
}

// serveReady writes each relay's role or reason. The status is 200 if all are ready, or if the pod's probe passes.
// A reason can name a row, so a caller who may not read the status gets only the cause.
func serveReady(w http.ResponseWriter, r *http.Request, o Options, a access) {
	v, trusted := overview(o), a.toRead(r) == nil
	var lines []string
	for _, s := range v.Sources {
		line := quote.Terminal(s.Reason)
		if !trusted {
			line = string(s.Cause)
		}
		if s.Ready {
			line = string(s.Role)
		} else if o.Name != "" {
			line = "not ready: " + line
		}
		if o.Name != "" {
			line = s.Name + " " + line
		}
		lines = append(lines, line)
	}
	ready := v.Ready
	if o.PodReady != nil && r.URL.Query().Get("for") == "pod" {
		err := o.PodReady(v.Sources)
		ready = err == nil
		if err != nil {
			lines = append(lines, err.Error())
		}
	}
	code := http.StatusOK
	if !ready {
		code = http.StatusServiceUnavailable
	}
	plain(w, code, strings.Join(lines, "\n"))
}

// choose gives the relay that ?source= names, or all.
func choose(o Options, r *http.Request) ([]Relay, error) {
	name := r.URL.Query().Get("source")
	if name == "" {
		return o.Relays, nil
	}
	i, err := indexOfSource(o, overview(o).Sources, name)
	if err != nil {
		return nil, err
	}
	return o.Relays[i : i+1], nil
}

// indexOfSource finds the source with that name among the statuses of o.Relays.
func indexOfSource(o Options, statuses []status.Status, name string) (int, error) {
	var names []string
	for i, s := range statuses {
		if s.Name == name || s.Entry == name || o.Name != "" && s.Name == o.Name+"-"+name {
			return i, nil
		}
		names = append(names, s.Name)
	}
	return 0, fmt.Errorf("no source is called %q; there are %s", name, strings.Join(names, ", "))
}

func plain(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(code)
	fmt.Fprintln(w, text) //nolint:gosec // plain text, which nosniff keeps browsers from rendering
}
