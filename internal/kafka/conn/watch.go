package conn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

// watchRead is the timeout of a Watch's requests.
const watchRead = 2 * time.Second

// Watch keeps a connection to every broker of a cluster, to find out cheaply which brokers this host can reach. The
// metadata from one broker does not show that, because a firewall can block the path to any other.
//
// Watch also notices a change of the brokers, or of some topics' leaders and visibility. It does not ask for authorized
// operations, because Amazon MSK would log a denial for each one that the user lacks. A Watch is not safe for
// concurrent use.
type Watch struct {
	o      Options
	topics []string
	life   time.Duration

	alive context.Context // closes the links when it ends
	stop  context.CancelFunc
	links map[string]*Link // by address

	facts, previous []string // the results of factsOf at the last two successful polls
}

// StartWatch returns a watch that connects at its first Poll. topics must not be empty. The connections close after
// life, in case the polls have stopped.
func StartWatch(ctx context.Context, o Options, topics []string, life time.Duration) *Watch {
	w := &Watch{o: o, topics: topics, life: life, stop: func() {}}
	w.Renew(ctx)
	return w
}

// Renew closes the connections and begins the watch's life again, so that the next Poll dials every broker and logs in.
// The end of ctx does not end that life.
func (w *Watch) Renew(ctx context.Context) {
	w.stop()
	w.alive, w.stop = context.WithTimeout(context.WithoutCancel(ctx), w.life)
	w.links = map[string]*Link{}
}

// Unchanged reports whether the last two successful polls got the same metadata. It says nothing about which brokers
// can be reached.
func (w *Watch) Unchanged() bool { return w.previous != nil && slices.Equal(w.previous, w.facts) }

// Poll sends a request to every broker, and dials the brokers to which no connection works. It returns the error of
// each broker that it cannot use. If no broker responds, err is set instead.
func (w *Watch) Poll(ctx context.Context) (failed Failures, err error) {
	if w.alive.Err() != nil {
		w.Renew(ctx)
	}

	meta := w.askConnected(ctx)
	if meta == nil {
		if meta, err = w.askBootstrap(ctx); err != nil {
			return nil, err
		}
	}

	w.previous, w.facts = w.facts, factsOf(meta)
	return w.dialMissing(ctx, meta.Brokers), nil
}

// askConnected requests the metadata on all connections at once, and closes the connections that fail. It returns nil
// if all of them do.
func (w *Watch) askConnected(ctx context.Context) (meta *sarama.MetadataResponse) {
	ctx, cancel := withTestDeadline(ctx)
	defer cancel()

	addrs := slices.Sorted(maps.Keys(w.links))
	responses := make([]*sarama.MetadataResponse, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { responses[i], _ = metadata(ctx, w.links[addr], w.topics) }) // the next dial explains a failure
	}
	wg.Wait()

	for i, addr := range addrs {
		if responses[i] == nil {
			w.drop(addr)
		} else {
			meta = responses[i]
		}
	}
	return meta
}

// askBootstrap requests the metadata from the first bootstrap address that responds, and keeps that connection.
func (w *Watch) askBootstrap(ctx context.Context) (meta *sarama.MetadataResponse, err error) {
	ctx, cancel := withTestDeadline(ctx)
	defer cancel()

	link, errs := dialFirstWithin(ctx, w.alive, &w.o, watchRead, func(l *Link) (err error) {
		meta, err = metadata(ctx, l, w.topics)
		return err
	})
	if link == nil {
		return nil, Merge(errs)
	}
	w.keep(link)
	return meta, nil
}

// dialMissing dials, all at once, the brokers to which there is no connection. It closes the connections to any other
// address, such as a load balancer in o.Bootstrap.
func (w *Watch) dialMissing(ctx context.Context, brokers []*sarama.Broker) Failures {
	for addr := range w.links {
		if !slices.ContainsFunc(brokers, func(b *sarama.Broker) bool { return b.Addr() == addr }) {
			w.drop(addr)
		}
	}

	ctx, cancel := withTestDeadline(ctx)
	defer cancel()
	dials := newDials(ctx, w.alive, &w.o, watchRead)
	defer dials.abandon()
	for _, b := range brokers {
		if w.links[b.Addr()] == nil {
			dials.start(b.Addr())
		}
	}

	failed := Failures{}
	for dials.pending > 0 {
		if d, _ := dials.next(nil); d.err != nil {
			failed[d.addr] = w.o.Explain(nil, d.addr, d.err)
		} else {
			w.keep(d.link)
		}
	}
	return failed
}

func (w *Watch) keep(link *Link) {
	context.AfterFunc(w.alive, link.Close)
	w.links[link.Broker.Addr()] = link
}

func (w *Watch) drop(addr string) {
	w.links[addr].Close()
	delete(w.links, addr)
}

// Needed returns the addresses of the brokers that a publisher depends on. Those are the leaders of the visible topics
// for which writes returns true, and the coordinator of transactionalID, unless that is empty. Needed requests the
// metadata of all topics, which is slow on a large cluster. Call it only after a Poll in which a broker has responded.
func (w *Watch) Needed(ctx context.Context, writes func(topic string) bool, transactionalID string) ([]string, error) {
	if len(w.links) == 0 {
		return nil, errors.New("none of the advertised brokers can be used")
	}
	link := w.links[slices.Min(slices.Collect(maps.Keys(w.links)))]
	meta, err := metadata(ctx, link, nil)
	if err != nil {
		return nil, err
	}

	leads := map[int32]bool{}
	for _, t := range meta.Topics {
		if writes(t.Name) {
			for _, p := range t.Partitions {
				leads[p.Leader] = true
			}
		}
	}
	var addrs []string
	for _, b := range meta.Brokers {
		if leads[b.ID()] {
			addrs = append(addrs, b.Addr())
		}
	}

	if transactionalID == "" {
		return addrs, nil
	}
	found, err := link.Broker.FindCoordinator(&sarama.FindCoordinatorRequest{
		Version: 1, CoordinatorKey: transactionalID, CoordinatorType: sarama.CoordinatorTransaction,
	})
	if err == nil && found.Err == sarama.ErrNoError && found.Coordinator != nil {
		addrs = append(addrs, found.Coordinator.Addr())
	}
	return addrs, err
}

// metadata requests the metadata of topics, or of all topics if that is nil. The end of ctx cuts the link.
func metadata(ctx context.Context, link *Link, topics []string) (*sarama.MetadataResponse, error) {
	defer context.AfterFunc(ctx, link.Cut)()
	meta, err := link.Broker.GetMetadata(sarama.NewMetadataRequest(sarama.V3_7_0_0, topics))
	if err == nil && len(meta.Brokers) == 0 {
		return nil, ErrNoBrokers
	}
	return meta, err
}

// factsOf returns the metadata in a form that can be compared.
func factsOf(meta *sarama.MetadataResponse) (facts []string) {
	for _, b := range meta.Brokers {
		facts = append(facts, b.Addr())
	}
	for _, t := range meta.Topics {
		facts = append(facts, fmt.Sprintf("%s %d", t.Name, t.Err))
		for _, p := range t.Partitions {
			facts = append(facts, fmt.Sprintf("%s/%d %d", t.Name, p.ID, p.Leader))
		}
	}
	slices.Sort(facts)
	return facts
}
