package lab

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"golang.org/x/sync/errgroup"

	"outbox-relay/examples/orders/internal/shop"
)

type response struct {
	status int
	header http.Header
	body   []byte
}

// problem returns the explanation in an error response of the shop.
func (r response) problem() error {
	var problem struct{ Detail string }
	err := json.Unmarshal(r.body, &problem)
	return cmp.Or(err, errors.New(problem.Detail))
}

// request sends body as JSON. A traceparent is optional.
func (s *System) request(
	ctx context.Context, method, url, key string, body any, traceparent ...string,
) (response, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return response{}, err
	}
	if body == nil {
		text = nil
	}
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(text))
	if err != nil {
		return response{}, err
	}
	request.Header.Set("Idempotency-Key", key)
	request.Header["Traceparent"] = traceparent
	got, err := s.client.Do(request)
	if err != nil {
		return response{}, err
	}
	defer got.Body.Close()
	text, err = io.ReadAll(got.Body)
	return response{got.StatusCode, got.Header, text}, err
}

// submit repeats a request with the same key until the response is final, as a client should.
func (r *Run) submit(ctx context.Context, path, key string, order shop.Request, want int) (got response, err error) {
	var parent []string
	if key == r.key { // only the scenario's own order is traced
		parent = []string{traceparent(key)}
	}
	err = eventually(func(ctx context.Context, r *Run) (err error) {
		got, err = r.request(ctx, http.MethodPost, r.URL(shop.Orders)+path, key, order, parent...)
		if got.status == http.StatusConflict || got.status >= http.StatusInternalServerError {
			return fmt.Errorf("POST %s: %s", path, got.body)
		}
		return err
	})(ctx, r)
	return got, cmp.Or(err, expect("status of POST "+path, got.status, want))
}

// post sends the run's key to a path.
func post(path string, order shop.Request, want int) action {
	return func(ctx context.Context, r *Run) error {
		_, err := r.submit(ctx, path, r.key, order, want)
		return err
	}
}

func place(order shop.Request) action { return post("/orders", order, http.StatusCreated) }

// placeAnother uses a new key.
func placeAnother(order shop.Request) action {
	return func(ctx context.Context, r *Run) error {
		_, err := r.submit(ctx, "/orders", rand.Text(), order, http.StatusCreated)
		return err
	}
}

// replayed repeats the request, and checks that the response is the stored one and names the run's only order.
func replayed(path string, order shop.Request, want int) action {
	return func(ctx context.Context, r *Run) error {
		got, err := r.submit(ctx, path, r.key, order, want)
		if err != nil {
			return err
		}
		location, err := r.location(ctx)
		return cmp.Or(err, expect("Location", got.header.Get("Location"), location),
			expect("Idempotent-Replayed", got.header.Get("Idempotent-Replayed"), "true"))
	}
}

func (r *Run) location(ctx context.Context) (string, error) {
	var id string
	err := r.scan(ctx, "SELECT order_id FROM new_orders UNION ALL SELECT order_id FROM order_queue", &id)
	return "/orders/" + id, err
}

// postFatal sends one request that makes the order service kill itself.
func postFatal(path string, order shop.Request, moment shop.Fault) action {
	return all(inject(shop.Orders, moment), func(ctx context.Context, r *Run) error {
		got, err := r.request(ctx, http.MethodPost, r.URL(shop.Orders)+path, r.key, order)
		if err == nil && got.status != http.StatusAccepted { // the queue's worker races with the response
			return fmt.Errorf("POST %s got a response: %d %s", path, got.status, got.body)
		}
		return nil
	}, died(shop.Orders))
}

// reports checks what GET says about the run's only order.
func reports(status shop.Status, reason string) action {
	return func(ctx context.Context, r *Run) error {
		location, err := r.location(ctx)
		if err != nil {
			return err
		}
		got, err := r.request(ctx, http.MethodGet, r.URL(shop.Orders)+location, "", nil)
		var order shop.Summary
		if err := cmp.Or(err, json.Unmarshal(got.body, &order)); err != nil {
			return err
		}
		return cmp.Or(expect("status", order.Status, status), expect("reason", order.Reason, reason))
	}
}

func edit(version, want int) action {
	return func(ctx context.Context, r *Run) error {
		location, err := r.location(ctx)
		if err != nil {
			return err
		}
		got, err := r.request(ctx, http.MethodPatch, r.URL(shop.Orders)+location, "",
			shop.Edit{Note: new("ring twice"), Version: version})
		return cmp.Or(err, expect("status of PATCH", got.status, want))
	}
}

func redrive(ctx context.Context, r *Run) error {
	for _, role := range shop.Services {
		got, err := r.request(ctx, http.MethodPost, r.URL(role)+"/redrive", "", nil)
		if err := cmp.Or(err, expect("status of POST /redrive", got.status, http.StatusOK)); err != nil {
			return err
		}
	}
	return nil
}

func concurrently(n int, act action) action {
	return func(ctx context.Context, r *Run) error {
		var group errgroup.Group
		for range n {
			group.Go(func() error { return act(ctx, r) })
		}
		return group.Wait()
	}
}
