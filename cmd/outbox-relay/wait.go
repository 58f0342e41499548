package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

const readyPollInterval = 100 * time.Millisecond

// timeLimit is the value of a flag: a duration, or a number of seconds.
type timeLimit time.Duration

func (*timeLimit) Type() string { return "duration" }

func (l *timeLimit) String() string {
	if *l == 0 {
		return "0" // which --help does not show as a default
	}
	return time.Duration(*l).String()
}

func (l *timeLimit) Set(text string) error {
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return errors.New("write a duration such as 30s or 5m")
	}
	*l = timeLimit(d)
	return nil
}

// await calls done until it returns true or the limit has passed.
func (l *timeLimit) await(done func() bool) {
	deadline := time.Now().Add(time.Duration(*l))
	for time.Now().Before(deadline) && !done() {
		time.Sleep(readyPollInterval)
	}
}

// awaitReady waits until the running relay, or the named source of it, has shown that it works. It returns an error if
// a reload is still under way at the limit, because the status would then describe the previous configuration.
func (l *timeLimit) awaitReady(cfg *config.Config, source string) error {
	var watch startWatch
	var reloading bool
	l.await(func() bool {
		v, _, err := fetchStatus(cfg)
		reloading = err == nil && slices.ContainsFunc(v.Sources, isReloading)
		if err != nil || reloading || only(v, source) != nil {
			watch = startWatch{}
			return false
		}
		return watch.works(v.Sources, time.Now())
	})

	if reloading {
		return fmt.Errorf("the relay is still reloading its configuration after %s; wait longer to see the result", l)
	}
	return nil
}

func isReloading(s status.Status) bool { return slices.Contains(s.Checking, problem.ReloadFailed) }

// settleTime is how long a relay that has not caught up must stay ready. It may halt at its first row.
const settleTime = 2 * time.Second

// startWatch follows the statuses of a relay that is starting.
type startWatch struct{ readySince time.Time }

// works reports whether all sources are ready, and have either caught up or stayed ready for settleTime. A source
// that has caught up must also have finished checking for problems. One that is behind could need hours for that.
func (w *startWatch) works(sources []status.Status, now time.Time) bool {
	busy, checking := false, false
	for _, s := range sources {
		if !s.Ready {
			w.readySince = time.Time{}
			return false
		}
		if s.Role == status.RoleActive && (!s.CaughtUp || s.Sink.InFlightRecords > 0 || s.Problems == nil) {
			busy = true
		}
		checking = checking || s.CaughtUp && status.IsStillChecking(&s)
	}
	if w.readySince.IsZero() {
		w.readySince = now
	}
	return !checking && (!busy || now.Sub(w.readySince) >= settleTime)
}

// runWithin is app.RunAll with a time limit, unless that is 0. At the limit it stops the relays as a signal would, and
// returns what they were waiting for.
func runWithin(ctx context.Context, limit timeLimit, runners []*app.Runner) error {
	if limit == 0 {
		return app.RunAll(ctx, runners)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reasons := make(chan string, 1)
	timer := time.AfterFunc(time.Duration(limit), func() {
		reasons <- waitReasons(runners)
		cancel()
	})
	err := app.RunAll(ctx, runners)
	if timer.Stop() {
		return err
	}
	return errors.Join(fmt.Errorf("not caught up within --timeout %s: %s", &limit, <-reasons), err)
}

func waitReasons(runners []*app.Runner) string {
	var reasons []string
	for _, runner := range runners {
		s := runner.Status()
		reason := progressText(&s)
		switch {
		case len(s.Sink.Stalled) > 0:
			reason = strings.Join(s.Sink.Stalled, "; ")
		case !s.Ready:
			reason = s.Reason
		case s.Role != status.RoleActive:
			reason = "another relay of this name is active"
		}
		if !strings.Contains(reason, s.LastError) {
			reason += "; last error: " + s.LastError
		}
		reasons = append(reasons, s.Name+": "+reason)
	}
	return problem.Join(reasons...)
}
