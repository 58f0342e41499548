package kafkastore

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/backoff"
)

const (
	// readTimeout bounds the wait for one response.
	readTimeout = 6 * time.Second

	retryMin = 20 * time.Millisecond
	retryMax = 500 * time.Millisecond
)

// cluster holds the store's connections, at most one per address. It is used by one goroutine.
type cluster struct {
	o        *Options
	life     context.Context // connections end with it
	links    map[string]*conn.Link
	rotation conn.Rotation // for atAny

	// From the last metadata response.
	controller string
	brokers    atomic.Pointer[[]string]
}

func newCluster(life context.Context, o *Options) *cluster {
	return &cluster{o: o, life: life, links: map[string]*conn.Link{}}
}

// learn remembers the cluster's brokers, since the bootstrap brokers may go away.
func (c *cluster) learn(meta *sarama.MetadataResponse) error {
	if len(meta.Brokers) == 0 { // as in ZooKeeper mode, until the controller has sent the broker its metadata
		return errors.New("the broker is starting and has no metadata yet")
	}
	c.controller = meta.Brokers[0].Addr() // if none is named, this one forwards or responds NOT_CONTROLLER
	var addrs []string
	for _, b := range meta.Brokers {
		addrs = append(addrs, b.Addr())
		if b.ID() == meta.ControllerID {
			c.controller = b.Addr()
		}
	}
	c.brokers.Store(&addrs)
	return nil
}

// replaced reports whether the bootstrap addresses all lead to another cluster now. It must follow disconnect.
func (c *cluster) replaced(ctx context.Context) *conn.OtherClusterError {
	err := c.at(ctx, c.rotation.Current(c.o.Brokers), func(*sarama.Broker) error { return nil })
	if err != nil {
		c.rotation.Advance() // or the next request would wait for this address again
	}
	if !errors.As(err, new(*conn.OtherClusterError)) {
		return nil
	}
	return conn.Replaced(ctx, &c.o.Conn, c.o.Brokers, nil, readTimeout)
}

// members returns the addresses of the known brokers. Any goroutine may call it.
func (c *cluster) members() []string {
	if p := c.brokers.Load(); p != nil {
		return *p
	}
	return nil
}

// disconnect closes all connections. The next request starts from the bootstrap addresses.
func (c *cluster) disconnect() {
	for addr := range c.links {
		c.drop(addr)
	}
	c.rotation = conn.Rotation{}
}

func (c *cluster) drop(addr string) {
	l := c.links[addr]
	delete(c.links, addr)
	l.Cut()
	go l.Close() // ends with the last call on the broker
}

// atAny runs a request on the first broker that serves it, trying each address once.
func (c *cluster) atAny(ctx context.Context, request func(*sarama.Broker) error) error {
	var errs []error
	addrs := slices.Concat(c.o.Brokers, c.members())
	for range addrs {
		err := c.at(ctx, c.rotation.Current(addrs), request)
		if err == nil {
			return nil
		}
		c.rotation.Advance()
		if ctx.Err() != nil {
			return err
		}
		if !slices.ContainsFunc(errs, func(e error) bool { return e.Error() == err.Error() }) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// at runs a request on one broker. An error closes the connection: a late response would be matched to the next
// request.
func (c *cluster) at(ctx context.Context, addr string, request func(*sarama.Broker) error) error {
	l, used := c.links[addr]
	if !used {
		var err error
		if l, err = conn.DialWithin(ctx, c.life, &c.o.Conn, addr, readTimeout); err != nil {
			return errors.Join(ctx.Err(), err)
		}
		c.links[addr] = l
	}
	stop := context.AfterFunc(ctx, l.Cut)
	err := request(l.Broker)
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		c.drop(addr)
	}
	if used && conn.RenewalRefused(err) {
		return c.at(ctx, addr, request)
	}
	return err
}

// retry repeats attempt while its error is transient, for about Options.Timeout.
func (c *cluster) retry(ctx context.Context, attempt func() error) error {
	deadline := time.Now().Add(c.o.Timeout)
	for failures := 1; ; failures++ {
		err := attempt()
		if err == nil || !transient(err) || time.Now().After(deadline) {
			return err
		}
		if ended := backoff.Sleep(ctx, backoff.Delay(failures, retryMin, retryMax)); ended != nil {
			return errors.Join(ended, err)
		}
	}
}
