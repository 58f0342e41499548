package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/controltoken"
)

// statusTimeout is how long a relay has to respond. It is shorter than a container's health check waits.
const statusTimeout = 4 * time.Second

var (
	errNoRelay    = errors.New("no relay runs")
	errRandomPort = errors.New("the system chooses the port, so the relay cannot be found; set a fixed port")
)

// withRelay calls do with the configuration. If that is invalid, as after a failed reload, but still leads to its
// running relay, do gets just the name and the http section. The relay is then left to check source.
func (a *cli) withRelay(source string, do func(*config.Config) error) error {
	cfg, invalid := a.load()
	if invalid == nil {
		if _, err := chosen(cfg, source); err != nil {
			return err
		}
		return do(cfg)
	}
	cfg = config.LoadEndpoint(config.Options{File: a.file, Env: os.Environ(), Sets: a.sets})
	faults, _ := errors.AsType[*config.Faults](invalid)
	switch {
	case cfg == nil && faults != nil && faults.File == "" && a.command.Name() == "status":
		return a.withAnyRelay(invalid, do)
	case cfg == nil:
		return invalid
	}

	// A file without a name, such as the empty file that a failed init leaves, does not say which relay to expect.
	if cfg.Name == config.Default().Name && a.command.Name() == "status" {
		cfg.Name = ""
	}
	if _, _, err := fetchStatus(cfg); err != nil {
		return invalid
	}

	// The relay may have variables, such as passwords, that this shell does not have.
	a.warn("the relay is running, but could not restart with this configuration and this shell's environment: " +
		message(invalid))
	return do(cfg)
}

// withAnyRelay calls do for whichever relay answers at http.address. It is for commands that change nothing, when there
// is no configuration at all. If no relay answers, the error wraps noConfig.
func (a *cli) withAnyRelay(noConfig error, do func(*config.Config) error) error {
	cfg := config.LoadEndpoint(config.Options{File: noFile, Env: os.Environ(), Sets: a.sets})
	if cfg == nil {
		return noConfig
	}
	cfg.Name = ""

	err := do(cfg)
	if err == nil || errors.Is(err, errReported) {
		return err
	}
	if _, _, silent := fetchStatus(cfg); silent != nil {
		return errors.Join(silent, noConfig)
	}
	return err
}

// fetchStatus returns the parsed and the raw /status of the process that runs with this configuration. If the
// configuration has no name, any relay is accepted.
func fetchStatus(cfg *config.Config) (*status.Overview, []byte, error) {
	address := cfg.HTTP.Address
	r, err := callRelay(cfg.HTTP, http.MethodGet, "/status", nil, statusTimeout)
	if err != nil {
		return nil, nil, err
	}
	if r.code == http.StatusUnauthorized {
		return nil, nil, fmt.Errorf("the relay at http.address %s refuses the request: %.300s; "+
			"give this command the relay's http.token_file", address, bytes.TrimSpace(r.body))
	}
	if r.code == http.StatusForbidden {
		return nil, nil, fmt.Errorf("the program at http.address %s refuses the request: %.400s",
			address, bytes.TrimSpace(r.body))
	}
	var v status.Overview
	err = json.Unmarshal(r.body, &v)
	if err == nil && v.Sources == nil { // a process with one source returns just its status
		v.Sources = make([]status.Status, 1)
		err = json.Unmarshal(r.body, &v.Sources[0])
	}
	if err != nil || r.code != http.StatusOK || v.Name == "" {
		return nil, nil, fmt.Errorf("the program at http.address %s is not a relay (%s); "+
			"correct http.address or stop that program", address, r.status)
	}
	if cfg.Name != "" && v.Name != cfg.Name {
		return nil, nil, fmt.Errorf("the relay at http.address %s is called %q, but this configuration is for %q; "+
			"give each relay its own http.address", address, v.Name, cfg.Name)
	}
	return &v, r.body, nil
}

// control posts a command to the relay and prints its response.
func (a *cli) control(h config.HTTP, verb string, query url.Values, timeout time.Duration) error {
	text, err := post(h, verb, query, nil, timeout)
	if err == nil {
		_, err = fmt.Fprintln(a.out, text)
	}
	return err
}

// post posts a command to the relay and returns its response.
func post(h config.HTTP, verb string, query url.Values, body io.Reader, timeout time.Duration) (string, error) {
	r, err := callRelay(h, http.MethodPost, "/"+verb+"?"+query.Encode(), body, timeout)
	if err != nil {
		return "", err
	}
	text := strings.TrimSpace(string(r.body))
	switch r.code {
	case http.StatusOK:
		return text, nil
	case http.StatusServiceUnavailable:
		return "", errors.New(text)
	}
	return "", fmt.Errorf("the relay at http.address %s refuses to %s: %s", h.Address, verb, text)
}

type relayResponse struct {
	code   int
	status string
	body   []byte
}

// callRelay sends a request to the relay that runs with this http section.
func callRelay(h config.HTTP, method, path string, content io.Reader, timeout time.Duration) (*relayResponse, error) {
	address, scheme := h.Address, "http://"
	transport := &http.Transport{DisableKeepAlives: true} // no proxy: the relay is local
	at, err := reachable(address)
	if err != nil {
		return nil, err
	}
	if h.TLS.Cert != "" {
		scheme = "https://"
		if transport.TLSClientConfig, err = pinnedTLS(h.TLS.Cert); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, scheme+at+path, content)
	if err != nil {
		return nil, err
	}
	request.Header.Set(httpd.ControlHeader, "1")
	if _, streamed := content.(*io.PipeReader); streamed { // a write to the pipe then waits until the relay reads it
		request.Header.Set("Expect", "100-continue")
		transport.ExpectContinueTimeout = statusTimeout
	}
	request.Header.Set("User-Agent", fmt.Sprintf("outbox-relay (uid %d, pid %d)", os.Getuid(), os.Getpid()))

	needsToken := method == http.MethodPost || h.TokenFile != "" && path == "/status"
	var configured string
	if needsToken && h.TokenFile != "" {
		if configured, err = h.Token(); err != nil {
			return nil, fmt.Errorf("http.token_file: %w", err)
		}
	}
	if needsToken {
		err = controltoken.Authorize(transport, request, configured)
	}

	var response *http.Response
	if err == nil {
		response, err = transport.RoundTrip(request) // follows no redirect
	}
	switch {
	case errors.Is(err, controltoken.ErrNoAccess):
		return nil, fmt.Errorf("cannot control the relay at http.address %s: %w", address, err)
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, fmt.Errorf("%w at http.address %s: nothing listens there; start it with outbox-relay run",
			errNoRelay, address)
	case errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("the relay at http.address %s did not respond within %s; "+
			"see its log, and restart it if it hangs", address, timeout)
	case err != nil:
		return nil, fmt.Errorf("cannot reach the relay at http.address %s: %w; check http.address and http.tls",
			address, err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 64<<20))
	if err != nil {
		return nil, fmt.Errorf("incomplete response from the relay at http.address %s: %w; try again", address, err)
	}
	if response.StatusCode == http.StatusBadRequest && bytes.Contains(body, []byte("to an HTTPS server")) {
		return nil, fmt.Errorf("the relay at http.address %s speaks HTTPS; give this command its http.tls", address)
	}
	return &relayResponse{response.StatusCode, response.Status, body}, nil
}

// reachable returns the address at which this machine reaches a server that listens on address.
func reachable(address string) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if port == "0" {
		err = errRandomPort
	}
	if err != nil {
		return "", fmt.Errorf("http.address %s: %w", address, err)
	}
	switch ip := net.ParseIP(host); {
	case host == "", ip != nil && ip.IsUnspecified() && ip.To4() != nil:
		host = "127.0.0.1"
	case ip != nil && ip.IsUnspecified():
		host = "::1"
	}
	return net.JoinHostPort(host, port), nil
}
