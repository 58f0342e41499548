package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"regexp"
	"time"

	"outbox-relay/internal/support/controltoken"
)

// Endpoint is the host:port of a relay's HTTP server. Requests time out after 5 s.
type Endpoint string

// ErrNoEndpoint is the error of a request to an empty Endpoint.
var ErrNoEndpoint = errors.New("the relay does not listen")

var startLine = regexp.MustCompile(`msg="outbox-relay start\w*".* http=(\S+)\s`)

// FindEndpoint returns the address in a relay's log, or "" if the relay has not logged it yet.
func FindEndpoint(log string) Endpoint {
	match := startLine.FindStringSubmatch(log)
	if match == nil {
		return ""
	}
	return Endpoint(match[1])
}

// URL returns the URL of a path.
func (e Endpoint) URL(path string) string { return "http://" + string(e) + path }

// Status decodes /status into v.
func (e Endpoint) Status(ctx context.Context, v any) error {
	_, body, err := e.Get(ctx, "/status")
	if err != nil {
		return err
	}
	return json.Unmarshal(body, v)
}

// Get sends a GET request.
func (e Endpoint) Get(ctx context.Context, path string) (code int, body []byte, err error) {
	return e.Do(ctx, http.MethodGet, path, http.Header{})
}

// Do sends a request without a body. A POST gets the relay's own token, as it does from a command. No status code
// counts as an error.
func (e Endpoint) Do(ctx context.Context, method, path string, header http.Header) (code int, body []byte, err error) {
	if e == "" {
		return 0, nil, ErrNoEndpoint
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, e.URL(path), http.NoBody)
	if err != nil {
		return 0, nil, err
	}
	request.Header = header
	if method == http.MethodPost {
		if err := controltoken.Authorize(http.DefaultTransport, request, ""); err != nil {
			return 0, nil, err
		}
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	return response.StatusCode, body, err
}
