package sandbox

import (
	"context"
	"time"
)

// Poll calls check until it returns true or an error, or until ctx ends. It is for states that have no event to wait
// on. Calls are 10 ms apart at first. So that waiting does not starve what it waits for, the pause grows to 100 ms if
// they are slow, or as the wait gets long.
func Poll(ctx context.Context, check func() (bool, error)) error {
	for first := time.Now(); ; {
		began := time.Now()
		if done, err := check(); done || err != nil {
			return err
		}
		pause := max(10*time.Millisecond, 4*time.Since(began), time.Since(first)/10)
		sleep(ctx, min(pause, 100*time.Millisecond))
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

// Within polls ok and reports whether it returned true. It gives up only after a call at or past the limit.
func Within(limit time.Duration, ok func() bool) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return Poll(ctx, func() (bool, error) { return ok(), nil }) == nil || ok()
}

// Eventually polls ok, and ends the test if it is still false after five minutes.
func Eventually(tb TB, what string, ok func() bool) {
	tb.Helper()
	if !Within(5*time.Minute, ok) {
		tb.Fatalf("timed out waiting: %s", what)
	}
}

// Stopwatch starts measuring a time that has an upper bound. It leaves out the time in which this process could not
// run, so that a paused or overloaded machine fails no test. Call stop once.
func Stopwatch() (stop func() time.Duration) {
	const step = 10 * time.Millisecond
	ticker, result := time.NewTicker(step), make(chan time.Duration)
	go func() { // ends with stop
		defer ticker.Stop()
		for total := time.Duration(0); ; total += step {
			select {
			case <-ticker.C: // a ticker drops the ticks that were missed
			case result <- total:
				return
			}
		}
	}()
	return func() time.Duration { return <-result }
}
