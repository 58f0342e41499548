package conn

import (
	"context"
	"time"
)

// headStart is how long DialFirst waits for one address before it dials all the others too.
const headStart = time.Second

// DialFirst returns a link to the first address of o.Bootstrap that responds and passes check, which may be nil. If no
// address does, it returns a nil link and the error of each address. ctx and read are as for Dial.
func DialFirst(ctx context.Context, o *Options, read time.Duration, check func(*Link) error) (*Link, []error) {
	return dialFirstWithin(ctx, ctx, o, read, check)
}

// dialFirstWithin is DialFirst with the two contexts of DialWithin.
//
// Usually only one address is dialed. But if packets are being dropped, each address takes its whole timeout, so the
// addresses must not wait for each other.
func dialFirstWithin(
	ctx, life context.Context, o *Options, read time.Duration, check func(*Link) error,
) (*Link, []error) {
	addrs := ResponsiveFirst(o.Bootstrap)
	dials := newDials(ctx, life, o, read)
	defer dials.abandon()
	impatient := time.After(headStart)

	var failures []error
	for len(addrs) > 0 || dials.pending > 0 {
		if dials.pending == 0 {
			dials.start(addrs[0])
			addrs = addrs[1:]
		}

		d, ok := dials.next(impatient)
		if !ok {
			dials.start(addrs...)
			addrs = nil
			continue
		}
		if d.err == nil && check != nil {
			if err := check(d.link); err != nil {
				d.err = o.Explain(d.link, d.addr, err)
				d.link.Close()
			}
		}
		if d.err == nil {
			return d.link, nil
		}
		failures = append(failures, d.err)
	}
	return nil, failures
}

// dials are concurrent calls of DialWithin. They are started and awaited by one goroutine.
type dials struct {
	dial    func(addr string) (*Link, error)
	cancel  context.CancelFunc
	results chan dialed
	pending int // the dials whose results next has not returned
}

// dialed is the result of one dial.
type dialed struct {
	addr string
	link *Link
	err  error
}

func newDials(ctx, life context.Context, o *Options, read time.Duration) *dials {
	ctx, cancel := context.WithCancel(ctx)
	dial := func(addr string) (*Link, error) { return DialWithin(ctx, life, o, addr, read) }
	return &dials{dial: dial, cancel: cancel, results: make(chan dialed)}
}

func (d *dials) start(addrs ...string) {
	for _, addr := range addrs {
		d.pending++
		go func() {
			link, err := d.dial(addr)
			d.results <- dialed{addr, link, err}
		}()
	}
}

// next waits for a pending dial. It returns false if timeout, which may be nil, receives first.
func (d *dials) next(timeout <-chan time.Time) (dialed, bool) {
	select {
	case result := <-d.results:
		d.pending--
		return result, true
	case <-timeout:
		return dialed{}, false
	}
}

// abandon ends the pending dials, and closes their links.
func (d *dials) abandon() {
	d.cancel()
	for d.pending > 0 {
		if result, _ := d.next(nil); result.err == nil {
			result.link.Close()
		}
	}
}
