package lease

import "context"

// Lease says whether this instance may act for the relay's name.
type Lease interface {
	// Run keeps the lease, or keeps trying to get it, until ctx ends. It returns early only with a permanent error, and
	// only if the lease has never been held.
	Run(ctx context.Context) error
	// State returns the current state. It must be cheap, because it is called before every request to Kafka and every
	// save.
	State() State
	// Changed returns a channel that is closed at the next change of state.
	Changed() <-chan struct{}
}
