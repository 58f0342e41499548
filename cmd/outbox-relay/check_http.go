package main

import (
	"errors"
	"net"
	"net/http"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

// checkHTTP returns what would keep a run from starting its HTTP server.
func checkHTTP(cfg *config.Config) (items []preflight.Item) {
	for _, f := range cfg.FileFaults(false) { // the files of other sections fail their connections
		if strings.HasPrefix(f.Path, "http.") {
			items = append(items, preflight.Item{
				ID:   checks.ID{Name: "file"},
				Area: "http", Name: f.Path, State: preflight.Failed, Detail: f.Message, Remedy: f.Hint,
			})
		}
	}
	if len(items) > 0 {
		return items
	}
	state, detail := checkHTTPAddress(cfg)
	return []preflight.Item{{
		ID: checks.ID{Name: "address"}, Area: "http", Name: "http.address", State: state, Detail: detail,
	}}
}

// checkHTTPAddress does not take the port, because a relay may be starting.
func checkHTTPAddress(cfg *config.Config) (preflight.State, string) {
	address := cfg.HTTP.Address
	host, _, _ := net.SplitHostPort(address) // checked by config
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		return preflight.Warning, "a relay on this machine cannot listen on " + address + ": " + err.Error()
	}
	listener.Close()
	_, _, err = fetchStatus(cfg)
	switch {
	case err == nil:
		return preflight.OK, "this relay listens on " + address
	case errors.Is(err, errNoRelay), errors.Is(err, errRandomPort):
		return preflight.OK, address + " is free"
	case mayBeOwnRelay(cfg.HTTP):
		return preflight.Warning, address + " is in use: " + err.Error()
	}
	return preflight.Failed, address + " is in use: " + err.Error()
}

// mayBeOwnRelay reports whether the listener could be this relay, with an earlier token or certificate.
func mayBeOwnRelay(h config.HTTP) bool {
	response, err := callRelay(h, http.MethodGet, "/status", nil, statusTimeout)
	if err != nil {
		return h.TLS.Cert != ""
	}
	return response.code == http.StatusUnauthorized
}
