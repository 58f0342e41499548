package mysqlconn

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/internal/support/async"
)

// MoveInterval is how often an AddressWatch usually logs in.
const MoveInterval = 30 * time.Second

// promptLook is how soon a watch logs in after a new connection has reached another server. It is not zero, because
// that happens all the time behind a balancer.
const promptLook = time.Second

// refusalRecheck is how often a watch that warns of a refused login tries again, so that the warning ends soon after
// the cause. The backoff keeps most of these logins from reaching the server.
const refusalRecheck = 5 * time.Second

// AddressWatch notices that an address no longer leads to the server of a lasting connection. A connection that was
// open when a name or a proxy was switched keeps working, and its server may pass every check. It is safe for
// concurrent use.
//
// The watches of one account share their logins. So the lease, the readers, the store and the cleanup learn of a move
// together, and cost the server no more than one of them.
type AddressWatch struct {
	route       route
	instance    string
	endsAtMove  bool
	passwordKey string

	stop    func()
	wake    chan struct{} // due or moved has changed
	moved   atomic.Bool
	failure atomic.Pointer[ConnectError]

	// Guarded by the mutex of the watchSet.
	due          time.Time
	failedBefore bool
}

// route is what watches must have in common to share a login.
type route struct {
	address, user string
	interval      time.Duration
}

// WatchAddress logs in at each interval until ctx ends or Stop is called. instance is the lasting connection's.
func WatchAddress(ctx context.Context, l Login, instance string, interval time.Duration) *AddressWatch {
	return watchWithLogins(ctx, l, &AddressWatch{instance: instance}, interval)
}

// WatchUntilMoved is like WatchAddress, but a move is final, and ends the logins. It suits a connection that may stay
// unused for long.
func WatchUntilMoved(ctx context.Context, l Login, instance string) *AddressWatch {
	return watchWithLogins(ctx, l, &AddressWatch{instance: instance, endsAtMove: true}, MoveInterval)
}

func watchWithLogins(ctx context.Context, l Login, w *AddressWatch, interval time.Duration) *AddressWatch {
	w.route = route{address: l.Address, user: l.User, interval: interval}
	w.passwordKey = l.PasswordKey
	watches.start(ctx, w, func(ctx context.Context) (bool, *ConnectError) { return FindInstance(ctx, l, w.instance) })
	return w
}

// Stop ends the logins, and waits for that.
func (w *AddressWatch) Stop() { w.stop() }

// Moved reports whether the address leads only to other servers. One that cannot be reached has not moved.
func (w *AddressWatch) Moved() bool { return w.moved.Load() }

// Warning says that logins keep failing, which would hide a move. It is empty otherwise.
func (w *AddressWatch) Warning() string {
	if err := LoginFailure(w); err != nil {
		return err.Error()
	}
	return ""
}

// LoginFailure returns an error that wraps a *ConnectError if the logins of w keep failing, and otherwise nil.
func LoginFailure(w *AddressWatch) error {
	failure := w.failure.Load()
	if failure == nil {
		return nil
	}

	own := *failure
	own.passwordKey = w.passwordKey // the login may have been a peer's
	return fmt.Errorf("new connections fail: %w", &own)
}

func (w *AddressWatch) ended() bool { return w.endsAtMove && w.Moved() }

// hurry brings the next login forward. The mutex of the watchSet is held.
func (w *AddressWatch) hurry() {
	if soon := time.Now().Add(promptLook); soon.Before(w.due) {
		w.due = soon
		async.Notify(w.wake)
	}
}

// watchSet holds the running watches. The first one that is due logs in for its peers, which are those with the same
// route and instance.
type watchSet struct {
	mu      sync.Mutex
	running map[*AddressWatch]bool
}

var watches = newWatchSet()

func newWatchSet() *watchSet { return &watchSet{running: map[*AddressWatch]bool{}} }

// start runs w. look has the results of FindInstance.
func (s *watchSet) start(ctx context.Context, w *AddressWatch, look func(context.Context) (bool, *ConnectError)) {
	s.add(w)
	w.stop = async.Start(ctx, func(ctx context.Context) {
		defer s.remove(w)

		for ctx.Err() == nil && !w.ended() {
			peers, wait := s.takeTurn(w)
			if wait > 0 {
				select {
				case <-ctx.Done():
				case <-w.wake:
				case <-time.After(wait):
				}
				continue
			}

			moved, failure := look(ctx)
			if ctx.Err() != nil {
				s.passTurn(peers)
				return
			}
			s.record(peers, moved, failure)
		}
	})
}

func (s *watchSet) add(w *AddressWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for other := range s.running {
		if other.route == w.route && other.instance != w.instance && !other.Moved() {
			other.hurry()
		}
	}

	w.wake = make(chan struct{}, 1)
	w.due = time.Now().Add(w.route.interval)
	s.running[w] = true
}

func (s *watchSet) remove(w *AddressWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.running, w)
}

// takeTurn returns how long w must wait, or else the watches for which it logs in now, itself included. One that starts
// later gets no result, because its connection may be newer.
func (s *watchSet) takeTurn(w *AddressWatch) (peers []*AddressWatch, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if wait = time.Until(w.due); wait > 0 {
		return nil, wait
	}

	for other := range s.running {
		if other.route == w.route && other.instance == w.instance {
			other.due = time.Now().Add(w.route.interval)
			peers = append(peers, other)
		}
	}
	return peers, 0
}

// passTurn leaves an interrupted login to the peers.
func (s *watchSet) passTurn(peers []*AddressWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, w := range peers {
		w.hurry()
	}
}

func (s *watchSet) record(peers []*AddressWatch, moved bool, failure *ConnectError) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, w := range peers {
		w.moved.Store(moved || w.ended())
		if failure == nil || w.failedBefore { // a rotated secret may take a moment to arrive
			w.failure.Store(failure)
		}
		w.failedBefore = failure != nil

		if w.failure.Load() != nil && failure.needsBackoff() && backoffs.Load() != nil {
			w.due = time.Now().Add(min(w.route.interval, refusalRecheck))
		}
		if moved { // a call of hurry during these logins has its result
			w.due = time.Now().Add(w.route.interval)
			async.Notify(w.wake)
		}
	}
}
