package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/backoff"
)

// Options configure a [Coordinator]. Conn, Brokers and ID are required.
type Options struct {
	// Conn is how brokers are connected to.
	Conn conn.Options
	// Brokers are the addresses to begin with.
	Brokers []string
	// Addresses, if not nil, gives more addresses to ask. It is safe to call from any goroutine.
	Addresses func() []string
	// ID is the transactional.id.
	ID string
	// Timeout is how long a transaction may be open before the coordinator aborts it. Default one minute; brokers allow
	// transaction.max.timeout.ms, 15 minutes unless changed.
	Timeout time.Duration
	// Logger is told the first of several failures in a row and their end. nil discards.
	Logger *slog.Logger
}

// Producer is a producer id with an epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

var noProducer = Producer{ID: -1, Epoch: -1}

// Coordinator manages one transactional.id and connects on first use. It is safe for concurrent use; calls run one at
// a time. Each call blocks until it has a final response or its context ends, and retries transient errors.
//
// The outcome of a call whose context ended is unknown. Every call is safe to repeat.
type Coordinator struct {
	o      Options
	ctx    context.Context // ends with Close, and all connections with it
	cancel context.CancelFunc

	busy     chan struct{} // holds one token; whoever has it may use what follows
	link     *conn.Link
	addr     string        // of the coordinator, empty when it has to be found
	rotation conn.Rotation // of the brokers to ask for it
	// describes is set if the broker of link supports DescribeTransactions.
	describes bool

	finishing    chan struct{} // holds one token, which guards unconfirmed
	unconfirmed  *commit
	dropsMarkers atomic.Bool // a coordinator was seen whose version can drop markers

	ownsID atomic.Pointer[func() bool] // see RequireOwnership; nil if there is no such condition

	mu         sync.Mutex
	producer   Producer
	unanswered bool // an EndTxn of this epoch has no answer: it may arrive yet
	open       bool // a transaction may be open
	fault      error
	// afterCommit is the epoch that TakeOver gets if the last transaction committed and none begins meanwhile.
	afterCommit Producer
	lost        []string // for TakeLost
}

const (
	read = 4 * time.Second // of one answer

	retryMin = 20 * time.Millisecond
	retryMax = time.Second
	// markerWait is the pause after CONCURRENT_TRANSACTIONS, while the previous transaction's markers are written.
	markerWait     = 4 * time.Millisecond
	defaultTimeout = time.Minute
	// missingAttempts covers about half a second, in which a new topic may still be unknown.
	missingAttempts = 5
)

// New checks the options. It does no I/O and starts nothing.
func New(o Options) (*Coordinator, error) {
	switch {
	case len(o.Brokers) == 0:
		return nil, errors.New("txn: no broker address")
	case o.ID == "":
		return nil, errors.New("txn: no transactional.id")
	case o.Timeout < 0:
		return nil, fmt.Errorf("txn: timeout %s is negative", o.Timeout)
	}
	o.Timeout = cmp.Or(o.Timeout, defaultTimeout)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Conn.Cluster == nil {
		o.Conn.Cluster = new(conn.Identity)
	}
	c := &Coordinator{
		o: o, busy: make(chan struct{}, 1), finishing: make(chan struct{}, 1),
		producer: noProducer, afterCommit: noProducer,
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// Close ends all calls. An open transaction stays open until its timeout or the next TakeOver. It may be called twice.
func (c *Coordinator) Close() { c.cancel() }

// Producer is who may write in this id's transactions, as the last TakeOver, Abort or Commit found; ID is -1 before.
func (c *Coordinator) Producer() Producer {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.producer
}

// Fault is why the last attempt of the call that is under way failed; nil if none did.
func (c *Coordinator) Fault() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fault
}

func (c *Coordinator) setFault(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fault = err
}

// Cluster returns the identity of c's cluster, which whoever writes in its transactions must share.
func (c *Coordinator) Cluster() *conn.Identity { return c.o.Conn.Cluster }

// ID is the transactional.id.
func (c *Coordinator) ID() string { return c.o.ID }

// Timeout is how long a transaction may be open.
func (c *Coordinator) Timeout() time.Duration { return c.o.Timeout }

// startOver reconnects, since the cluster may have been replaced, and finishes the last commit.
func (c *Coordinator) startOver(ctx context.Context) error {
	if err := c.lock(ctx); err != nil {
		return c.ended(ctx, "fencing", err)
	}
	c.drop()
	<-c.busy
	return c.finishInterrupted(ctx)
}

// Abort ends the transaction that may be open and takes a new epoch, which keeps its late batches out of the next one.
// It returns ErrFenced if the coordinator no longer accepts this producer.
func (c *Coordinator) Abort(ctx context.Context) (Producer, error) {
	p := c.Producer()
	if p == noProducer {
		return p, errors.New("txn: there is no producer id to abort for; fence first")
	}
	if err := c.finishInterrupted(ctx); err != nil {
		return noProducer, err
	}
	c.mu.Lock()
	open := c.open
	c.mu.Unlock()
	if open {
		// Without transactions v2 (KIP-890), InitProducerId on an open transaction fences the caller itself.
		// If the transaction has already ended or the epoch is stale, InitProducerId reports what that means.
		if err := c.end(ctx, "aborting", p, false); err != nil && !producerLost(err) {
			return noProducer, err
		}
	}
	return c.init(ctx, "aborting", p, nil)
}

// end commits or aborts the transaction.
func (c *Coordinator) end(ctx context.Context, op string, p Producer, commit bool) error {
	return c.do(ctx, op, func(b *sarama.Broker) (sarama.KError, error) {
		resp, err := b.EndTxn(&sarama.EndTxnRequest{
			Version: c.txnVersion(), TransactionalID: c.o.ID, ProducerID: p.ID, ProducerEpoch: p.Epoch,
			TransactionResult: commit,
		})
		c.mu.Lock()
		defer c.mu.Unlock()
		if err != nil {
			c.unanswered = true
			return 0, err
		}
		if resp.Err == sarama.ErrNoError {
			c.open = false
		}
		return resp.Err, nil
	})
}

// init asks for a producer id. An answer counts only with code 0 and an id: a broker that is starting can give -1.
// If before is not nil, it runs first in each attempt.
func (c *Coordinator) init(ctx context.Context, op string, as Producer, before request) (Producer, error) {
	var p Producer
	err := c.do(ctx, op, func(b *sarama.Broker) (sarama.KError, error) {
		if err := c.awaitOwnership(ctx); err != nil {
			return 0, err
		}
		if before != nil {
			if code, err := before(b); err != nil || code != sarama.ErrNoError {
				return code, err
			}
		}
		req := &sarama.InitProducerIDRequest{
			Version: c.initVersion(), TransactionalID: &c.o.ID, TransactionTimeout: c.o.Timeout,
			ProducerID: as.ID, ProducerEpoch: as.Epoch,
		}
		resp, err := b.InitProducerID(req)
		if err != nil {
			return 0, err
		}
		if resp.Err == sarama.ErrNoError && (resp.ProducerID < 0 || resp.ProducerEpoch < 0) {
			return 0, fmt.Errorf("the response has no producer ID (%d, epoch %d)", resp.ProducerID, resp.ProducerEpoch)
		}
		p = Producer{resp.ProducerID, resp.ProducerEpoch}
		return resp.Err, nil
	})
	if err != nil {
		if e, ok := errors.AsType[*Error](err); ok && e.kind == lost {
			e.kind = fenced // whoever asks for an epoch with an older one than the id has
		}
		return noProducer, err
	}
	c.mu.Lock()
	c.producer = p
	c.unanswered = false
	c.open = false
	c.mu.Unlock()
	return p, nil
}

// Add adds partitions, by topic, to the transaction and begins one if none is open. It must precede sending to them.
// Adding a partition twice is harmless. After ErrAborted the producer has a new epoch.
func (c *Coordinator) Add(ctx context.Context, partitions map[string][]int32) error {
	if err := c.finishInterrupted(ctx); err != nil {
		return err
	}
	return c.settle(ctx, c.add(ctx, partitions))
}

func (c *Coordinator) add(ctx context.Context, partitions map[string][]int32) error {
	c.mu.Lock()
	p := c.producer
	c.open = true
	c.mu.Unlock()
	return c.do(ctx, "adding partitions", func(b *sarama.Broker) (sarama.KError, error) {
		resp, err := b.AddPartitionsToTxn(&sarama.AddPartitionsToTxnRequest{
			Version: c.txnVersion(), TransactionalID: c.o.ID, ProducerID: p.ID, ProducerEpoch: p.Epoch,
			TopicPartitions: partitions,
		})
		if err != nil {
			return 0, err
		}
		return worst(partitions, resp.Errors)
	})
}

// worst gives the code that counts of an answer to Add: the one that says why the others were not attempted.
func worst(asked map[string][]int32, answer map[string][]*sarama.PartitionError) (sarama.KError, error) {
	code, named := sarama.ErrNoError, 0
	for topic, parts := range answer {
		for _, e := range parts {
			if slices.Contains(asked[topic], e.Partition) {
				named++
			}
			if e.Err != sarama.ErrNoError && (code == sarama.ErrNoError || code == operationNotAttempted) {
				code = e.Err
			}
		}
	}
	want := 0
	for _, parts := range asked {
		want += len(parts)
	}
	if code == sarama.ErrNoError && named < want {
		return 0, fmt.Errorf("the response lists %d of %d partitions", named, want)
	}
	return code, nil
}

// Commit returns nil once the coordinator has stored the commit. After ErrAborted nothing of the transaction will be
// visible. After ErrFenced or the end of ctx the outcome is unknown, and the next owner learns it by reading.
//
// If an attempt got no response, Commit takes a new epoch: the request could still arrive and commit the next
// transaction early.
func (c *Coordinator) Commit(ctx context.Context) error {
	if err := c.end(ctx, "committing", c.Producer(), true); err != nil {
		return c.settle(ctx, err)
	}
	return c.outdateUnanswered(ctx)
}

// outdateUnanswered takes a new epoch if an EndTxn request of this one got no response.
func (c *Coordinator) outdateUnanswered(ctx context.Context) (err error) {
	c.mu.Lock()
	p, unanswered := c.producer, c.unanswered
	c.mu.Unlock()
	if unanswered {
		_, err = c.init(ctx, "taking a new epoch", p, nil)
	}
	return err
}

// settle finds out why a transaction was lost. A timeout and a takeover have the same codes; with transactions v2,
// requesting a new epoch succeeds only after a timeout. It can also succeed during another instance's TakeOver, and
// then the next call fails.
func (c *Coordinator) settle(ctx context.Context, err error) error {
	if !errors.Is(err, errLost) {
		return err
	}
	if _, again := c.Abort(ctx); again != nil {
		return again
	}
	return fmt.Errorf("%w (%w)", ErrAborted, err)
}

// request is one round trip. It returns the response's error code.
type request func(*sarama.Broker) (sarama.KError, error)

// do repeats a request until its response is final.
func (c *Coordinator) do(ctx context.Context, op string, call request) error {
	if err := c.lock(ctx); err != nil {
		return c.ended(ctx, op, err)
	}
	defer func() {
		c.setFault(nil)
		<-c.busy
	}()
	for failures := 0; ; {
		code, err := c.attempt(ctx, call)
		if err == nil && code == sarama.ErrNoError {
			if failures > 1 {
				c.o.Logger.Info("transaction coordinator recovered", "op", op, "failures", failures)
			}
			return nil
		}
		if ctx.Err() != nil || c.ctx.Err() != nil {
			return c.ended(ctx, op, errors.Join(ctx.Err(), err))
		}
		wait := markerWait
		if err != nil || code != sarama.ErrConcurrentTransactions {
			if err == nil {
				if v := classify(code); v != transient && (v != missing || failures >= missingAttempts) {
					return &Error{Op: op, ID: c.o.ID, Err: code, kind: v}
				}
				err = code
				if code == 15 || code == 16 { // COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR: it is another broker now
					c.drop()
					c.addr = ""
				}
			} else {
				var code sarama.KError // of a login, or of the search for the coordinator
				if errors.As(err, &code) && classify(code) == refused {
					return &Error{Op: op, ID: c.o.ID, Err: err, kind: refused}
				}
				c.drop()
			}
			err = &Error{Op: op, ID: c.o.ID, Err: err}
			c.setFault(err)
			failures++
			if failures == 2 { // one is usual: a moved coordinator, an idle connection that was closed
				c.o.Logger.Warn("transaction coordinator request failed; retrying", "op", op, "err", err)
			}
			wait = backoff.Delay(failures+1, retryMin, retryMax)
		}
		if err := c.sleep(ctx, wait); err != nil {
			return c.ended(ctx, op, err)
		}
	}
}

func (c *Coordinator) lock(ctx context.Context) error {
	if err := c.ctx.Err(); err != nil { // the connection outlives Close for a moment, and select would choose at random
		return err
	}
	select {
	case c.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

// ended is the error of a call that was given up.
func (c *Coordinator) ended(ctx context.Context, op string, err error) error {
	if ctx.Err() == nil && c.ctx.Err() != nil {
		err = ErrClosed
	}
	return &Error{Op: op, ID: c.o.ID, Err: err, kind: transient}
}

func (c *Coordinator) sleep(ctx context.Context, d time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	return backoff.Sleep(ctx, d)
}

// attempt calls the coordinator once, finding and dialing it before if need be. The end of ctx cuts the connection.
func (c *Coordinator) attempt(ctx context.Context, call request) (sarama.KError, error) {
	fresh := c.link == nil || c.link.Dead()
	if fresh {
		if err := c.connect(ctx); err != nil {
			return 0, err
		}
	}
	l := c.link
	stop := context.AfterFunc(ctx, l.Cut)
	defer stop()
	code, err := call(l.Broker)
	if conn.RenewalRefused(err) && !fresh {
		c.drop()
		return c.attempt(ctx, call)
	}
	if err != nil {
		err = fmt.Errorf("broker %s: %w", c.addr, err)
	}
	return code, err
}

// connect finds the coordinator and dials it.
func (c *Coordinator) connect(ctx context.Context) error {
	c.drop()
	if c.addr == "" {
		addr, err := c.find(ctx)
		if err != nil {
			return err
		}
		c.addr = addr
	}
	addr := c.addr
	l, err := conn.DialWithin(ctx, c.ctx, &c.o.Conn, addr, read)
	if err != nil {
		c.addr = ""
		return fmt.Errorf("broker %s: %w", addr, err)
	}
	c.link = l
	defer context.AfterFunc(ctx, l.Cut)()
	if err := c.learnVersions(l); err != nil {
		return fmt.Errorf("broker %s: %w", addr, err)
	}
	return nil
}

// find asks one broker who the coordinator is; the next call asks another one.
func (c *Coordinator) find(ctx context.Context) (string, error) {
	addrs := slices.Clone(c.o.Brokers)
	if c.o.Addresses != nil {
		addrs = append(addrs, c.o.Addresses()...)
	}
	addr := c.rotation.Current(addrs)
	c.rotation.Advance()
	l, err := conn.DialWithin(ctx, c.ctx, &c.o.Conn, addr, read)
	if err != nil {
		return "", fmt.Errorf("broker %s: %w", addr, err)
	}
	defer func() { go l.Close() }() // ends with the last call on the broker
	stop := context.AfterFunc(ctx, l.Cut)
	defer stop()
	resp, err := l.Broker.FindCoordinator(&sarama.FindCoordinatorRequest{
		Version: 1, CoordinatorKey: c.o.ID, CoordinatorType: sarama.CoordinatorTransaction,
	})
	switch {
	case err != nil:
		return "", fmt.Errorf("asking broker %s for the transaction coordinator: %w", addr, err)
	case resp.Err != sarama.ErrNoError:
		return "", fmt.Errorf("asking broker %s for the transaction coordinator: %w", addr, resp.Err)
	case resp.Coordinator == nil:
		return "", fmt.Errorf("broker %s names no transaction coordinator", addr)
	}
	return resp.Coordinator.Addr(), nil
}

// drop closes the connection and keeps the coordinator's address.
func (c *Coordinator) drop() {
	if l := c.link; l != nil {
		c.link = nil
		l.Cut()
		go l.Close() // ends with the last call on the broker
	}
}

// initVersion selects the InitProducerId version. Bumping one's own epoch needs at least 3.
func (c *Coordinator) initVersion() int16 {
	if c.o.Conn.Version.IsAtLeast(sarama.V2_7_0_0) {
		return 4
	}
	return 3
}

// txnVersion selects the version of AddPartitionsToTxn and EndTxn.
func (c *Coordinator) txnVersion() int16 {
	if c.o.Conn.Version.IsAtLeast(sarama.V2_8_0_0) {
		return 3
	}
	return 2
}
