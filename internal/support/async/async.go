// Package async starts, stops and wakes goroutines.
package async

import (
	"context"
	"sync"
)

// Start runs f on a goroutine. stop cancels the context of f and waits for it to return; it may be called repeatedly.
func Start(ctx context.Context, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { f(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// Notify leaves a signal in a channel of capacity 1, without blocking.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Wait blocks until it receives from c or ctx ends. It returns ctx.Err().
func Wait(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
	case <-ctx.Done():
	}
	return ctx.Err()
}
