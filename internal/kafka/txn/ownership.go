package txn

import "context"

// RequireOwnership makes c request a new epoch only while owns returns true, until the returned function is called.
//
// Kafka rejects most requests of a producer that has been replaced, but not InitProducerId. If a transaction is open,
// the coordinator aborts that transaction and fences its producer before it looks at the caller's epoch. So a former
// active instance that returns from a network fault would interrupt its successor.
func (c *Coordinator) RequireOwnership(owns func() bool) (release func()) {
	c.ownsID.Store(&owns)
	return func() { c.ownsID.CompareAndSwap(&owns, nil) }
}

// awaitOwnership blocks while the condition of RequireOwnership is false, or until ctx ends.
func (c *Coordinator) awaitOwnership(ctx context.Context) error {
	for owns := c.ownsID.Load(); owns != nil && !(*owns)(); {
		if err := c.sleep(ctx, retryMin); err != nil {
			return err
		}
	}
	return nil
}
