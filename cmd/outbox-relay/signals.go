package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"outbox-relay/internal/support/async"
)

// stopDeadline bounds a stop. Each of its steps has a shorter timeout, so only a frozen process reaches it.
const stopDeadline = 20 * time.Second

// stopsAtSignal is set once the command ends by itself at the first SIGINT or SIGTERM.
var stopsAtSignal atomic.Bool

// interruptible returns the context of a short command, which ends at SIGINT or SIGTERM.
func interruptible() (context.Context, context.CancelFunc) {
	defer stopsAtSignal.Store(true)
	return signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
}

// reportSignals handles the signals that would otherwise kill the command c before it has printed any JSON: a first one
// while c is not interruptible, or a second one. It prints a shownFailure, and exits.
func (o *jsonOutput) reportSignals(c *cobra.Command) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(c.Context(), func() { signal.Stop(signals); close(signals) })
	go func() {
		s, received := <-signals
		if stopsAtSignal.Load() {
			s, received = <-signals
		}
		if !received {
			return
		}

		failure := failureOf(c, "", fmt.Errorf("%s signal received", s))
		if o.mu.TryLock() && o.writes == 0 { // the lock is kept, so that no result can follow
			_ = writeLine(o.to, failure)
		}
		os.Exit(failure.ExitCode)
	}()
}

// signalContext ends at the first SIGTERM or SIGINT. The second one, or stopDeadline, exits the process.
func signalContext(log *slog.Logger) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	go func() { // lives as long as the process
		s := <-signals
		exitAfter(stopDeadline, log)
		log.Info("stopping: waiting for acknowledgements", "signal", s.String())
		cancel()
		<-signals
		os.Exit(exitFailure)
	}()
	return ctx, cancel
}

// exitAfter exits with 1 after d, even if the log blocks.
func exitAfter(d time.Duration, log *slog.Logger) {
	time.AfterFunc(d, func() {
		time.AfterFunc(time.Second, func() { os.Exit(exitFailure) })
		var stacks strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a Builder does not fail
		log.Error("the stop did not finish in time; exiting", "after", d.String(), "stacks", stacks.String())
	})
}

// onSignal calls handle for each signal, one at a time, until ctx ends or stop is called. stop waits for handle.
func onSignal(ctx context.Context, signals <-chan os.Signal, handle func(context.Context)) (stop func()) {
	return async.Start(ctx, func(ctx context.Context) {
		for {
			select {
			case <-ctx.Done():
				return
			case <-signals:
				handle(ctx)
			}
		}
	})
}
