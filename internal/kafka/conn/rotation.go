package conn

import "slices"

// Rotation selects one of several broker addresses and keeps it until it fails. The list may change between calls, as
// brokers are discovered.
//
// The zero value starts at the first address that has not timed out in this process. A takeover creates several new
// clients, one after the other, and each of them would otherwise wait for the same frozen broker.
type Rotation struct {
	started bool
	next    int // the index of the address to use, modulo the number of addresses
}

// Current returns the address to use. addrs must not be empty.
func (r *Rotation) Current(addrs []string) string {
	if !r.started {
		r.started, r.next = true, slices.Index(addrs, ResponsiveFirst(addrs)[0])
	}
	return addrs[r.next%len(addrs)]
}

// Advance moves to the next address.
func (r *Rotation) Advance() { r.started, r.next = true, r.next+1 }
