package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"outbox-relay/internal/support/async"
)

// pauseState records whether an operator has paused publishing. The active instance stores a pause in the checkpoint,
// so that the pause survives a restart and a takeover. A standby keeps its pause in memory until it becomes active.
type pauseState struct {
	mu        sync.Mutex    // guards all fields
	since     time.Time     // when the pause began; zero unless paused
	unsaved   bool          // the checkpoint does not have the latest pause or resume yet
	pumpWaits bool          // the pump has stopped reading, and the source is disconnected
	interrupt func()        // cancels the context from untilPause; nil without one
	changed   chan struct{} // closed at the next change
}

// errPaused interrupts reading.
var errPaused = errors.New("publishing is paused")

// update calls f with mu held. It then interrupts the input if the relay is paused, and wakes all waiters.
func (p *pauseState) update(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()

	if !p.since.IsZero() && p.interrupt != nil {
		p.interrupt()
		p.interrupt = nil
	}
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// changedLocked returns a channel that is closed at the next change.
func (p *pauseState) changedLocked() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// pausedSince returns when the pause began, or the zero time if the relay is not paused.
func (p *pauseState) pausedSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.since
}

// setLoaded adopts the pause of a loaded checkpoint, unless this instance has an unsaved pause or resume of its own.
func (p *pauseState) setLoaded(since time.Time) {
	p.update(func() {
		if !p.unsaved {
			p.since = since
		}
	})
}

// setSaved records the pause that the stored checkpoint has. A pause or resume that came during the save stays unsaved.
func (p *pauseState) setSaved(since time.Time) {
	p.update(func() { p.unsaved = p.unsaved && !since.Equal(p.since) })
}

// setInactive forgets a stored pause, because the next active instance may end it. An unsaved pause is kept.
func (p *pauseState) setInactive() {
	p.update(func() {
		if !p.unsaved {
			p.since = time.Time{}
		}
	})
}

// untilPause returns a context that ends with ctx, or with the cause errPaused at the next pause.
func (p *pauseState) untilPause(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	p.update(func() { p.interrupt = func() { cancel(errPaused) } })
	return ctx, func() {
		p.update(func() { p.interrupt = nil })
		cancel(nil)
	}
}

// waitForResume blocks the pump until the pause is over, or until ctx ends.
func (p *pauseState) waitForResume(ctx context.Context) error {
	p.update(func() { p.pumpWaits = true })
	defer p.update(func() { p.pumpWaits = false })
	return p.waitUntil(ctx, func() bool { return p.since.IsZero() })
}

// waitUntil blocks until ok returns true, or until ctx ends. It calls ok with mu held.
func (p *pauseState) waitUntil(ctx context.Context, ok func() bool) error {
	for {
		p.mu.Lock()
		if ok() {
			p.mu.Unlock()
			return nil
		}
		changed := p.changedLocked()
		p.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// Pause stops publishing until Resume is called, even across restarts and takeovers. It blocks until reading has
// stopped and the pause is stored in the checkpoint, or until ctx ends. Records that were already enqueued are still
// published, but rows that are committed after Pause has succeeded are not. An instance that is not active pauses as
// soon as it becomes active. The result is a message for the operator. Pause is safe for concurrent use.
func (r *Relay) Pause(ctx context.Context) (string, error) {
	r.pause.update(func() {
		if r.pause.since.IsZero() {
			r.pause.since = time.Now().UTC().Truncate(time.Millisecond)
			r.pause.unsaved = true
		}
	})
	if !r.active() {
		return "this instance is not active: it will pause if it takes over; the active one keeps publishing", nil
	}

	r.saveSoon()
	halted := r.Status().Halted != "" // a halted relay reads nothing, although its pump does not wait for a resume
	done := func() bool {
		resumed := r.pause.since.IsZero()
		notReading := r.pause.pumpWaits || halted
		return resumed || (notReading && !r.pause.unsaved)
	}
	if err := r.pause.waitUntil(ctx, done); err != nil {
		return "", r.pauseError("paused", "a transaction is still being published")
	}
	return "paused", nil
}

// Resume ends a pause. It blocks until that is in the checkpoint, or until ctx ends. It returns an error if the relay
// is halted, since publishing then does not continue. Safe for concurrent use.
func (r *Relay) Resume(ctx context.Context) (string, error) {
	active := r.active()
	r.pause.update(func() {
		if !r.pause.since.IsZero() {
			r.pause.since, r.pause.unsaved = time.Time{}, active
		}
	})

	r.saveSoon()
	unsaved := active && r.pause.waitUntil(ctx, func() bool { return !r.pause.unsaved }) != nil
	switch h, _ := r.halts.get(); {
	case h != nil:
		return "", fmt.Errorf("the relay is not paused now, but resume does not end a halt, and the relay is %w", h)
	case !active:
		return "this instance is not active: it has no pause of its own now, " +
			"but a pause stored in the checkpoint still applies if it takes over", nil
	case unsaved:
		return "", r.pauseError("resumed", "the save has not finished")
	}
	return "publishing resumed", nil
}

// active reports whether a session is running.
func (r *Relay) active() bool { return r.currentSession() != nil }

// saveSoon asks the session, if there is one, for a save before the interval is over.
func (r *Relay) saveSoon() {
	if s := r.currentSession(); s != nil {
		async.Notify(s.saver.requested)
	}
}

// pauseError says which part of a pause or resume did not finish in time.
func (r *Relay) pauseError(state, why string) error {
	s := r.Status()
	r.pause.mu.Lock()
	unsaved := r.pause.unsaved
	r.pause.mu.Unlock()
	if unsaved {
		return fmt.Errorf("%s, but that is not saved in the checkpoint yet, so a restart would forget it: %s",
			state, cmp.Or(s.Checkpoint.Error, why))
	}
	return fmt.Errorf("not %s yet: %s; it will be once that finishes", state, why)
}
