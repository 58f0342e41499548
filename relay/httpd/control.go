package httpd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"outbox-relay/internal/quote"
	"outbox-relay/relay"
)

// ControlHeader has to be in a request that changes something. A page of another site cannot send it without asking first, which is never answered.
const ControlHeader = "Outbox-Relay-Control"

// How long a request waits for its effect to be stored. A skip also reloads the checkpoint.
const (
	controlTimeout = 3 * time.Second
	skipTimeout    = 30 * time.Second
)

// guarded passes requests from local programs to serve, with the relays that ?source= selects.
func guarded(o Options, serve func(http.ResponseWriter, *http.Request, []Relay)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := local(r); err != nil {
			plain(w, http.StatusForbidden, err.Error())
			return
		}
		chosen, err := choose(o, r)
		if err != nil {
			plain(w, http.StatusNotFound, err.Error())
			return
		}
		serve(w, r, chosen)
	})
}

// serveSkip ends the halt of one relay.
func serveSkip(w http.ResponseWriter, r *http.Request, chosen []Relay) {
	position := r.URL.Query().Get("position")
	deadLetter, err := strconv.ParseBool(cmp.Or(r.URL.Query().Get("dead_letter"), "false"))
	if err != nil || position == "" || len(chosen) != 1 {
		plain(w, http.StatusBadRequest,
			"/skip needs position, and source if there are several; dead_letter is true or false")
		return
	}
	skipper, ok := chosen[0].(relay.Skipper)
	if !ok {
		plain(w, http.StatusNotImplemented, "this relay cannot skip")
		return
	}
	serveStored(w, r, func(ctx context.Context) (string, error) { return skipper.Skip(ctx, position, deadLetter) })
}

// serveDismiss removes a possible loss of one relay.
func serveDismiss(w http.ResponseWriter, r *http.Request, chosen []Relay) {
	id := r.URL.Query().Get("id")
	if id == "" || len(chosen) != 1 {
		plain(w, http.StatusBadRequest, "/dismiss needs id, and source if there are several")
		return
	}
	dismisser, ok := chosen[0].(relay.Dismisser)
	if !ok {
		plain(w, http.StatusNotImplemented, "this relay cannot dismiss")
		return
	}
	serveStored(w, r, func(ctx context.Context) (string, error) { return dismisser.Dismiss(ctx, id) })
}

// serveStored responds with the outcome of a change to the checkpoint.
func serveStored(w http.ResponseWriter, r *http.Request, change func(context.Context) (string, error)) {
	ctx, cancel := context.WithTimeout(r.Context(), skipTimeout)
	defer cancel()
	if text, err := change(ctx); err != nil {
		plain(w, http.StatusServiceUnavailable, quote.Terminal(err.Error()))
	} else {
		plain(w, http.StatusOK, text)
	}
}

// control calls do for the selected relays concurrently, and responds with one line for each.
func control(o Options, do func(Relay, context.Context) (string, error)) http.Handler {
	return guarded(o, func(w http.ResponseWriter, r *http.Request, chosen []Relay) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), controlTimeout)
		defer cancel()
		lines, faults := make([]string, len(chosen)), make([]error, len(chosen))
		var wg sync.WaitGroup
		for i, one := range chosen {
			wg.Go(func() {
				if lines[i], faults[i] = do(one, ctx); faults[i] != nil {
					lines[i] = quote.Terminal(faults[i].Error())
				}
				if o.Name != "" {
					lines[i] = one.Status().Name + ": " + lines[i]
				}
			})
		}
		wg.Wait()
		code := http.StatusOK
		if errors.Join(faults...) != nil {
			code = http.StatusServiceUnavailable
		}
		plain(w, code, strings.Join(lines, "\n"))
	})
}

// local refuses a request that does not come from a program on this machine: from elsewhere, through a proxy, or from a browser, in which any site may
// speak to it.
func local(r *http.Request) error {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if ip := net.ParseIP(host); err != nil || ip == nil || !ip.IsLoopback() {
		return fmt.Errorf("only local connections may do this, and this one comes from %s; "+
			"run the command on the relay's host, with an http.address that includes 127.0.0.1", r.RemoteAddr)
	}
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Real-Ip", "Via"} {
		if r.Header.Get(name) != "" {
			return fmt.Errorf("only local connections may do this, and this one comes through a proxy (%s)", name)
		}
	}
	for _, name := range []string{"Origin", "Sec-Fetch-Site"} {
		if r.Header.Get(name) != "" {
			return fmt.Errorf("a browser may not do this (%s); use outbox-relay pause, resume or skip", name)
		}
	}
	if r.Header.Get(ControlHeader) == "" {
		return errors.New("the header " + ControlHeader + ": 1 is missing; outbox-relay pause, resume and skip send it")
	}
	return nil
}
