package mysqlconn

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/support/backoff"
)

// switchedAddress leads to the instance "old" until it is switched to "new". A look takes lookTime.
type switchedAddress struct {
	t        *testing.T
	set      *watchSet
	switched atomic.Bool
	looks    atomic.Int32
}

const lookTime = 100 * time.Millisecond

func (a *switchedAddress) watch(w *AddressWatch) *AddressWatch {
	w.route.interval = MoveInterval
	a.set.start(a.t.Context(), w, func(ctx context.Context) (bool, *ConnectError) {
		a.looks.Add(1)
		moved := a.switched.Load() != (w.instance == "new")
		return backoff.Sleep(ctx, lookTime) == nil && moved, nil
	})
	a.t.Cleanup(w.Stop)
	return w
}

func TestWatchesShareTheirLogins(t *testing.T) {
	const afterFirstLook = MoveInterval + 2*lookTime

	// Each case starts with one watch of "old", just after the switch. It returns the watch to judge.
	for name, c := range map[string]struct {
		run   func(a *switchedAddress, first *AddressWatch) *AddressWatch
		moved bool
		looks int32
	}{
		"a later peer gets the result, and does not look": {func(a *switchedAddress, _ *AddressWatch) *AddressWatch {
			time.Sleep(MoveInterval / 2)
			peer := a.watch(&AddressWatch{instance: "old"})
			time.Sleep(afterFirstLook)
			return peer
		}, true, 1},
		"another account looks for itself": {func(a *switchedAddress, _ *AddressWatch) *AddressWatch {
			other := a.watch(&AddressWatch{instance: "old", route: route{user: "other"}})
			time.Sleep(afterFirstLook)
			return other
		}, true, 2},
		"a connection to another server prompts a look": {func(a *switchedAddress, first *AddressWatch) *AddressWatch {
			a.watch(&AddressWatch{instance: "new"})
			time.Sleep(2 * promptLook)
			return first
		}, true, 1},
		"a connection that is newer than the look stays": {func(a *switchedAddress, _ *AddressWatch) *AddressWatch {
			time.Sleep(MoveInterval + lookTime/2)
			a.switched.Store(false)
			newer := a.watch(&AddressWatch{instance: "old"})
			time.Sleep(lookTime)
			return newer
		}, false, 1},
		"a peer repeats an interrupted look": {func(a *switchedAddress, first *AddressWatch) *AddressWatch {
			time.Sleep(MoveInterval / 2)
			peer := a.watch(&AddressWatch{instance: "old"})
			time.Sleep(MoveInterval/2 + lookTime/2)
			first.Stop()
			time.Sleep(2 * promptLook)
			return peer
		}, true, 2},
		"an address can return": {func(a *switchedAddress, first *AddressWatch) *AddressWatch {
			time.Sleep(afterFirstLook)
			a.switched.Store(false)
			time.Sleep(afterFirstLook)
			return first
		}, false, 2},
		"a final move ends the logins": {func(a *switchedAddress, first *AddressWatch) *AddressWatch {
			first.Stop()
			final := a.watch(&AddressWatch{instance: "old", endsAtMove: true})
			time.Sleep(time.Hour)
			return final
		}, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := &switchedAddress{t: t, set: newWatchSet()}
				a.switched.Store(true)

				w := c.run(a, a.watch(&AddressWatch{instance: "old"}))
				if w.Moved() != c.moved || a.looks.Load() != c.looks {
					t.Errorf("moved is %v after %d looks, want %v after %d", w.Moved(), a.looks.Load(), c.moved, c.looks)
				}
			})
		})
	}
}
