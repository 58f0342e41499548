package sink

import (
	"context"
	"errors"

	"outbox-relay/router"
)

// Encoder changes the value of a routed record before it is published. One goroutine at a time uses it.
type Encoder interface {
	// Encode replaces rec.Value with bytes that stay valid until the next call. It may block for the network until ctx
	// ends. After an error rec is unchanged: a *router.Poison means that the value does not fit, and any other error
	// is retryable.
	Encode(ctx context.Context, rec *router.Record) error
}

// IsTransientEncodeError reports whether a later attempt may succeed after Encode has returned err.
func IsTransientEncodeError(err error) bool {
	_, poison := errors.AsType[*router.Poison](err)
	return err != nil && !poison
}
