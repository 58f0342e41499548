package idempotency

import (
	"errors"
	"io"
	"net/http"
)

const maxKeyBytes = 255

// request is an HTTP request that has been read in full, so that it can be compared and repeated.
type request struct {
	original    *http.Request
	scope, key  string
	body        []byte
	fingerprint fingerprint
	outerHeader http.Header // what outer middleware has put in the response
}

// readRequest returns either the request or the response that refuses it.
func (m *Middleware) readRequest(w http.ResponseWriter, r *http.Request) (*request, *response) {
	req := &request{original: r, outerHeader: w.Header(), key: r.Header.Get("Idempotency-Key")}
	if n := len(req.key); n >= 2 && req.key[0] == '"' && req.key[n-1] == '"' {
		req.key = req.key[1 : n-1] // clients send both structured-field strings and bare keys
	}
	if req.key == "" || len(req.key) > maxKeyBytes || len(r.Header.Values("Idempotency-Key")) > 1 {
		return nil, problem(http.StatusBadRequest, "send one Idempotency-Key header of 1 to %d bytes", maxKeyBytes)
	}
	if req.scope = m.config.Scope(r); len(req.scope) > maxKeyBytes {
		return nil, problem(http.StatusBadRequest, "the client's identity exceeds %d bytes", maxKeyBytes)
	}
	var err error
	limit := m.config.MaxRequestBytes
	if r.ContentLength > limit {
		err = &http.MaxBytesError{Limit: limit}
	} else if r.Body != nil {
		req.body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	}
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, problem(http.StatusRequestEntityTooLarge, "the request body exceeds %d bytes", tooLarge.Limit)
	}
	if err == nil {
		req.fingerprint, err = fingerprintOf(r, req.body)
	}
	if err != nil {
		return nil, problem(http.StatusBadRequest, "cannot read the request body")
	}
	return req, nil
}
