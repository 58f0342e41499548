package relay

import (
	"context"
	"errors"

	"outbox-relay/checkpoint"
)

// ErrReload is the cause with which to cancel Run's context so that a relay with other rules can replace it. An
// active relay drains and saves as usual, but keeps the leader lease and the open store, so no standby takes over. The
// caller must then create and run a relay with this one as Options.Previous, which inherits and later releases both.
var ErrReload = errors.New("the configuration is being reloaded")

// tenure is the open store and the running lease of an instance that is, or is asking to be, the leader.
type tenure struct {
	store      checkpoint.Store
	stopLease  func()
	leaseEnded <-chan error // receives the result of Lease.Run
}

// beginTenure returns the inherited tenure, or waits for the store and then starts the lease. The order matters: a
// frozen relay loses the lease but keeps the file store, and could not continue if a standby held the lease while
// waiting for that store.
func (r *Relay) beginTenure(ctx context.Context) (*tenure, error) {
	if t := r.inherited; t != nil {
		r.inherited = nil
		return t, nil
	}
	store, err := r.waitStore(ctx)
	if err != nil {
		return nil, err
	}
	lease, ended := r.o.Lease, make(chan error, 1)
	stop := background(ctx, func(ctx context.Context) { ended <- lease.Run(ctx) })
	return &tenure{store: store, stopLease: stop, leaseEnded: ended}, nil
}

// endTenure releases t, or keeps it for a reload. It returns the result of the leadership that ended with err.
func (r *Relay) endTenure(ctx context.Context, t *tenure, err error) error {
	if errors.Is(context.Cause(ctx), ErrReload) && !isHalt(err) && !errors.Is(err, errTakenOver) {
		if err != nil {
			r.log.Warn("reloading from the last saved checkpoint; some rows may be duplicates", "err", Sentence(err))
		}
		r.inherited = t
		return nil
	}
	t.stopLease()
	if closeErr := t.store.Close(); err == nil {
		return closeErr
	}
	return err
}

// inherit takes over from the relay that r replaces.
func (r *Relay) inherit(previous *Relay) {
	r.history = previous.history
	if previous.inherited != nil {
		r.inherited, previous.inherited = previous.inherited, nil
		r.o.Lease, r.started = previous.o.Lease, previous.started
	}
	previous.pausing.update(func() {
		r.pausing.since = previous.pausing.since
		r.pausing.unsaved = previous.pausing.unsaved
	})
}
