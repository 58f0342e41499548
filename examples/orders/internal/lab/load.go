package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"outbox-relay/examples/orders/internal/shop"
)

// Load describes a stream of random orders.
type Load struct {
	Orders   int
	InFlight int // the most orders that may be unfinished at once
	// Kills are spread evenly over the orders. Of every 50, one hits MySQL and one Kafka; the others hit a random
	// service, the provider or a relay.
	Kills int
	// Mixed adds orders that fail at each step, choreographed ones and queued ones.
	Mixed bool
	Seed  uint64
}

// LoadResult describes a load whose books balance. Latency runs from an order's INSERT to its final UPDATE.
type LoadResult struct {
	Counts
	Confirmed int
	Kills     map[shop.Role]int
	PerSecond float64
	P50, P99  time.Duration
}

// Load places the orders, and checks that each ends as its contents demand and that the books balance.
func (r *Run) Load(ctx context.Context, load Load) (LoadResult, error) {
	result := LoadResult{Kills: map[shop.Role]int{}}
	if load.Orders < 1 || load.InFlight < 1 || load.Kills < 0 || load.Kills > load.Orders {
		return result, errors.New("a load needs at least one order, and no more kills than orders")
	}
	random := rand.New(rand.NewPCG(load.Seed, 0))
	want := map[string]int{}
	group, placing := errgroup.WithContext(ctx)
	group.Go(func() error {
		var finished, kills int
		for placed := 1; placed <= load.Orders; placed++ {
			if err := r.awaitFinished(placing, &finished, placed-load.InFlight); err != nil {
				return err
			}
			place, history := randomOrder(random, load.Mixed, fmt.Sprint(r.key, placed))
			want[history]++
			group.Go(func() error { return place(placing, r) })
			if kills < placed*load.Kills/load.Orders {
				kills++
				victim := pickVictim(random, kills)
				result.Kills[victim]++
				if err := all(kill(victim), restart(victim))(placing, r); err != nil {
					return err
				}
			}
		}
		return r.awaitFinished(placing, &finished, load.Orders)
	})
	if err := group.Wait(); err != nil {
		return result, err
	}
	checks := []action{balanced, rows(load.Orders, "new_orders"), result.measure}
	for history, n := range want {
		checks = append(checks, ordersWith(n, history))
	}
	result.Confirmed = want[shipped]
	err := all(checks...)(ctx, r)
	return result, err
}

// awaitFinished updates finished until it reaches want.
func (r *Run) awaitFinished(ctx context.Context, finished *int, want int) error {
	if *finished >= want {
		return nil
	}
	return eventually(func(ctx context.Context, r *Run) error {
		err := r.scan(ctx, "SELECT COUNT(finished_at) FROM new_orders", finished)
		return cmp.Or(err, expect("finished orders", min(*finished, want), want))
	})(ctx, r)
}

func pickVictim(random *rand.Rand, nth int) shop.Role {
	switch nth % 50 {
	case 20:
		return database
	case 40:
		return broker
	default:
		return childRoles[random.IntN(len(childRoles))]
	}
}

// randomOrder returns an action that places an order, and the history that the order must have.
func randomOrder(random *rand.Rand, mixed bool, key string) (action, string) {
	order, history, path, status := good, shipped, "/orders", http.StatusCreated
	skus := []string{"book", "desk", "lamp", "mug", "pen"}
	order.Items = nil
	for _, i := range random.Perm(len(skus))[:2] {
		order.Items = append(order.Items, shop.Item{SKU: skus[i], Quantity: 1 + random.Int64N(3)})
	}
	if mixed {
		switch random.IntN(10) {
		case 0:
			order, history = noStock, refused
		case 1:
			order.Card, history = shop.DeclinedCard, released
		case 2:
			order.Address, history = shop.Undeliverable, refunded
		}
		if random.IntN(5) == 0 {
			order.Flow = shop.Choreographed
		}
		if random.IntN(10) == 0 {
			path, status = "/order-requests", http.StatusAccepted
		}
	}
	return func(ctx context.Context, r *Run) error {
		_, err := r.submit(ctx, path, key, order, status)
		return err
	}, history
}

func (l *LoadResult) measure(ctx context.Context, r *Run) error {
	trace, err := r.Trace(ctx)
	if err != nil {
		return err
	}
	var latency time.Duration
	var sorted []time.Duration
	query := "SELECT TIMESTAMPDIFF(MICROSECOND, created_at, finished_at) * 1000 FROM new_orders ORDER BY 1"
	if err := r.each(ctx, r.expand(query), func() { sorted = append(sorted, latency) }, &latency); err != nil {
		return err
	}
	l.Counts, l.P50, l.P99 = trace.Counts, sorted[len(sorted)/2], sorted[(len(sorted)-1)*99/100]
	return r.scan(ctx,
		"SELECT COUNT(*) * 1e6 / TIMESTAMPDIFF(MICROSECOND, MIN(created_at), MAX(finished_at)) FROM new_orders", &l.PerSecond)
}
