// Package page serves the interactive page, which takes orders, runs the scenarios, and shows what both leave in MySQL
// and Kafka.
package page

import (
	"context"
	"embed"
	"encoding/json"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"time"

	"outbox-relay/examples/orders/internal/lab"
	"outbox-relay/examples/orders/internal/loopback"
	"outbox-relay/examples/orders/internal/shop"
)

//go:embed assets
var assets embed.FS

const (
	// requestTimeout is shorter than the timeout in api.js, so that the page can tell a slow database or service from a
	// server that hangs.
	requestTimeout = 8 * time.Second
	maxOrderBytes  = 16 << 10
)

type server struct {
	system *lab.System
	player *player
}

// Serve blocks until ctx ends and the step in progress has stopped.
func Serve(ctx context.Context, listener net.Listener, system *lab.System) error {
	files, err := fs.Sub(assets, "assets")
	if err != nil {
		return err
	}
	s := &server{system, newPlayer(ctx, system)}
	defer s.player.wait()

	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /relays/{name}", s.relayPage)
	mux.HandleFunc("GET /api/scenarios", func(w http.ResponseWriter, _ *http.Request) { respond(w, lab.Scenarios()) })
	mux.HandleFunc("GET /api/state", s.state)
	mux.HandleFunc("GET /api/alerts", s.alerts)
	mux.HandleFunc("POST /api/scenarios/{name}/step", s.advance(oneStep))
	mux.HandleFunc("POST /api/scenarios/{name}/run", s.advance(toTheEnd))
	mux.HandleFunc("POST /api/stop", s.stop)
	mux.HandleFunc("POST /api/orders", s.place)
	mux.HandleFunc("POST /api/orders/{id}/cancel", s.operate(lab.CancelOrder, system.Cancel))
	mux.HandleFunc("POST /api/orders/{id}/resolve", s.operate(lab.ResolveOrder, system.ResolveRefund))
	return loopback.Serve(ctx, listener, withTimeout(mux))
}

func withTimeout(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// state succeeds even if the trace cannot be read, so that the page's controls keep working.
func (s *server) state(w http.ResponseWriter, r *http.Request) {
	var state struct {
		progress
		Allowed    []lab.Operation          `json:"allowed"`
		Running    map[string]bool          `json:"running"`
		Faults     map[shop.Role]shop.Fault `json:"faults"`
		Trace      *lab.Trace               `json:"trace"`
		TraceError string                   `json:"traceError"`
	}
	var run *lab.Run
	state.progress, run = s.player.current()
	state.Allowed = state.allowed()
	state.Running, state.Faults = s.system.Running(), s.system.Faults()
	if run != nil {
		var err error
		if state.Trace, err = run.Trace(r.Context()); err != nil {
			state.TraceError, _, _ = strings.Cut(err.Error(), "\n") // the databases usually fail for one reason
		}
	}
	respond(w, state)
}

// alerts is apart from state, because it scrapes every service.
func (s *server) alerts(w http.ResponseWriter, r *http.Request) {
	alerts, err := s.system.Alerts(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	respond(w, alerts)
}

func (s *server) relayPage(w http.ResponseWriter, r *http.Request) {
	url, ok := s.system.RelayPage(shop.Role(r.PathValue("name")))
	if !ok {
		http.Error(w, "This relay is not running. Continue the scenario, then reload.", http.StatusNotFound)
		return
	}
	http.Redirect(w, r, url, http.StatusFound) //nolint:gosec // the address of one of our own relays
}

func (s *server) advance(how pace) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		scenario, ok := lab.Find(r.PathValue("name"))
		if !ok {
			http.Error(w, "no such scenario", http.StatusNotFound)
			return
		}
		accept(w, s.player.advance(scenario, how))
	}
}

func (s *server) stop(w http.ResponseWriter, _ *http.Request) {
	s.player.stop()
	w.WriteHeader(http.StatusAccepted)
}

// place passes an order on to the order service, which validates it.
func (s *server) place(w http.ResponseWriter, r *http.Request) {
	var order shop.Request
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxOrderBytes)).Decode(&order); err != nil {
		http.Error(w, "the body must be an order: "+err.Error(), http.StatusBadRequest)
		return
	}

	var id string
	err := s.player.intervene(lab.PlaceOrder, func() (err error) {
		id, err = s.system.Place(r.Context(), r.Header.Get("Idempotency-Key"), order)
		return err
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	respond(w, map[string]string{"id": id})
}

func (s *server) operate(operation lab.Operation, change func(ctx context.Context, id string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		accept(w, s.player.intervene(operation, func() error { return change(r.Context(), r.PathValue("id")) }))
	}
}

func accept(w http.ResponseWriter, refusal error) {
	if refusal != nil {
		http.Error(w, refusal.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusAccepted)
}

func respond(w http.ResponseWriter, body any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(body) // fails only if the client has gone
}
