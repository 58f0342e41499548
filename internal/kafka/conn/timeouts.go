package conn

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// DialTimeout bounds the first attempt to open a TCP connection.
	DialTimeout = 1500 * time.Millisecond
	// stepTimeout bounds each step of connecting: TCP with TLS, version negotiation and each SASL request. It is short
	// because a frozen broker accepts connections and never responds.
	stepTimeout = 2500 * time.Millisecond
	// maxDoublings bounds the time lost on a frozen broker.
	maxDoublings = 2
	// testDeadline bounds a test of the brokers, unless the path to them is slow. A takeover waits for two such tests.
	testDeadline = 5 * time.Second
)

// slow records how often the timeouts of an address have doubled. Latency belongs to the network path, so the process
// shares this among its clients, and a new session does not have to time out again.
var slow = struct {
	sync.Mutex
	doublings map[string]int
}{doublings: map[string]int{}}

// ResponsiveFirst returns a copy of addrs in which the addresses that have timed out come last. A caller that connects
// several times within one deadline would otherwise wait for the same frozen broker each time, for up to 10 s.
func ResponsiveFirst(addrs []string) []string {
	slow.Lock()
	defer slow.Unlock()
	return slices.SortedStableFunc(slices.Values(addrs), func(a, b string) int {
		return slow.doublings[a] - slow.doublings[b]
	})
}

// timeouts are the limits of one attempt to connect.
type timeouts struct {
	addr      string
	doublings int
}

func timeoutsFor(addr string) timeouts {
	slow.Lock()
	defer slow.Unlock()
	return timeouts{addr, slow.doublings[addr]}
}

func (t timeouts) scale(d time.Duration) time.Duration { return d << t.doublings }

// grow allows later attempts twice as long as this one.
func (t timeouts) grow() {
	slow.Lock()
	defer slow.Unlock()
	slow.doublings[t.addr] = min(t.doublings+1, maxDoublings)
}

// connected restores the initial timeouts once they would have been enough.
func (t timeouts) connected(took time.Duration) {
	if took < DialTimeout {
		slow.Lock()
		defer slow.Unlock()
		delete(slow.doublings, t.addr)
	}
}

// lastLogin is how long the last successful Dial of the process took, in nanoseconds, or 0 if there was none.
var lastLogin atomic.Int64

// withTestDeadline bounds a concurrent test of several brokers, however much their timeouts have grown. On a slow link,
// or with a slow password_command, the deadline leaves room for a login that takes as long as usual. There is no
// deadline before the first login, because the usual time is unknown.
func withTestDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	usual := time.Duration(lastLogin.Load())
	if usual == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, max(testDeadline, 3*usual))
}

func isTimeout(err error) bool {
	var e net.Error
	return errors.As(err, &e) && e.Timeout()
}
