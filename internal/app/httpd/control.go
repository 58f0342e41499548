package httpd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"outbox-relay/internal/permit"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
)

// How long a request waits for its effect to be stored. A skip also reloads the checkpoint.
const (
	controlTimeout = 3 * time.Second
	skipTimeout    = 30 * time.Second
)

// guarded passes authenticated requests from local programs to serve, with the relays that ?source= selects. It logs
// every caller.
func guarded(o Options, a access, serve func(http.ResponseWriter, *http.Request, []Relay)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		log := o.Logger.With("request", fmt.Sprintf("%.500s", r.URL.RequestURI()), "caller", r.RemoteAddr,
			"user_agent", fmt.Sprintf("%.200s", r.UserAgent()))
		if no := a.toControl(r); no != nil {
			log.Warn("control request refused", "err", no.text)
			no.send(w)
			return
		}
		log.Info("control request")
		chosen, err := choose(o, r)
		if err != nil {
			plain(w, http.StatusNotFound, err.Error())
			return
		}
		serve(w, r, chosen)
	})
}

// serveSkip ends the halt of one relay, or gives up the rows that wait for one of its topics.
func serveSkip(w http.ResponseWriter, r *http.Request, chosen []Relay) {
	position, topic := r.URL.Query().Get("position"), r.URL.Query().Get("topic")
	deadLetter, err := strconv.ParseBool(cmp.Or(r.URL.Query().Get("dead_letter"), "false"))
	if err != nil || (position == "") == (topic == "") || len(chosen) != 1 {
		plain(w, http.StatusBadRequest,
			"/skip needs position or topic, and source if there are several; dead_letter must be true or false")
		return
	}
	if topic != "" {
		servePermitted(w, r, chosen[0], func(ctx context.Context, c Controls, granted *permit.Permit) (string, error) {
			return c.SkipTopic(ctx, topic, deadLetter, granted)
		})
		return
	}

	how := relay.SkipOptions{DeadLetter: deadLetter, Repair: r.URL.Query().Get("by") == "fix"} // without --give-up
	serveRunning(w, r, chosen[0], func(ctx context.Context, c Controls) (string, error) {
		return c.Skip(ctx, position, how)
	})
}

// serveRetry tries the halted row of one relay again. fix may send a permit for that row and later ones.
func serveRetry(w http.ResponseWriter, r *http.Request, chosen []Relay) {
	position := r.URL.Query().Get("position")
	if position == "" || len(chosen) != 1 {
		plain(w, http.StatusBadRequest, "/retry needs position, and source if there are several")
		return
	}
	servePermitted(w, r, chosen[0], func(ctx context.Context, c Controls, granted *permit.Permit) (string, error) {
		return c.Retry(ctx, position, granted)
	})
}

// servePermitted is serveRunning for a request whose body may be a permit of fix.
func servePermitted(
	w http.ResponseWriter, r *http.Request, one Relay,
	change func(context.Context, Controls, *permit.Permit) (string, error),
) {
	var granted *permit.Permit
	if r.URL.Query().Has("permit") {
		var err error
		if granted, err = permit.Read(r.Body); err != nil {
			plain(w, http.StatusBadRequest, quote.Terminal(err.Error()))
			return
		}
	}
	serveRunning(w, r, one, func(ctx context.Context, c Controls) (string, error) {
		return change(ctx, c, granted)
	})
}

// serveDismiss removes a possible loss of one relay.
func serveDismiss(w http.ResponseWriter, r *http.Request, chosen []Relay) {
	id := r.URL.Query().Get("id")
	if id == "" || len(chosen) != 1 {
		plain(w, http.StatusBadRequest, "/dismiss needs id, and source if there are several")
		return
	}
	serveStored(w, r, func(ctx context.Context) (string, error) { return chosen[0].Dismiss(ctx, id) })
}

// serveRunning is serveStored for a change that the running relay of one source makes.
func serveRunning(
	w http.ResponseWriter, r *http.Request, one Relay, change func(context.Context, Controls) (string, error),
) {
	serveStored(w, r, func(ctx context.Context) (string, error) {
		c, err := one.Controls()
		if err != nil {
			return "", err
		}
		return change(ctx, c)
	})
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
func control(o Options, a access, do func(Controls, context.Context) (string, error)) http.Handler {
	return guarded(o, a, func(w http.ResponseWriter, r *http.Request, chosen []Relay) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), controlTimeout)
		defer cancel()
		lines, faults := make([]string, len(chosen)), make([]error, len(chosen))
		var wg sync.WaitGroup
		for i, one := range chosen {
			wg.Go(func() {
				c, err := one.Controls()
				if err == nil {
					lines[i], err = do(c, ctx)
				}
				if err != nil {
					lines[i], faults[i] = quote.Terminal(err.Error()), err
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
