package relay

import (
	"context"

	"outbox-relay/internal/mysql/lease"
)

// Lease says whether this instance may act for the relay's name.
type Lease interface {
	// Run keeps the lease, or keeps trying to get it, until ctx ends. It returns early only with a permanent
	// error, and only before the lease was held once.
	Run(ctx context.Context) error
	// State is the present state. It is cheap: it is asked before every request to Kafka and every save.
	State() LeaseState
	// Changed is closed at the next change of state.
	Changed() <-chan struct{}
}

// LeaseState is a moment of a lease.
type LeaseState = lease.State

// LeaseOptions say where the lock of a relay is.
type LeaseOptions = lease.Options

// NewMySQLLease returns the lease of a relay on its source. It connects in Run.
func NewMySQLLease(o LeaseOptions) Lease { return lease.New(o) }
