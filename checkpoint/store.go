package checkpoint

import "context"

// Store keeps the checkpoint of one relay.
//
// Implementations are safe for concurrent use. They leave retrying to the relay, which keeps publishing meanwhile.
// Every error except that of ctx is an *Error, which names the location and the remedy. After Close, Load and Save
// return ErrClosed.
type Store interface {
	// Load returns the last checkpoint that was saved. ErrNotFound permits a first start, so it needs proof that
	// there is none: a lookup that fails or may be stale is another error. ErrDamaged, ErrForeign, ErrVersion and
	// ErrLost mean that the store cannot be trusted. Load blocks for I/O. The caller owns the result.
	Load(ctx context.Context) (*Checkpoint, error)
	// Save replaces the checkpoint and returns nil only once the new one is durable, even through a machine crash. After
	// an error the store holds either the old or the new checkpoint, complete. Save returns ErrFenced if c's FencingToken
	// is lower than the stored one, because another instance has taken over. It does not overwrite what Load refuses. It
	// blocks for I/O and does not retain c.
	Save(ctx context.Context, c *Checkpoint) error
	// Close releases the store for another process. It may be called twice.
	Close() error
}
