package conn

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

const (
	// watchRead is the timeout of a Watch's requests.
	watchRead = 2 * time.Second
	// lookupPause is the time between two lookups, as a multiple of the time that the first one took. A small cluster
	// thus lists its topics at every poll, and a large one spends at most a hundredth of the time on it.
	lookupPause = 100
)

// Watch keeps a connection to each broker that a publisher needs, to find out cheaply whether this host can reach it.
// The metadata from one broker does not show that, because a firewall can block the path to any other. Watch leaves the
// remaining brokers alone, because a shared cluster may have dozens of them, and one limit for all their connections.
//
// Watch also notices a change of the brokers, or of some topics' leaders and visibility. Poll does not ask for
// authorized operations, because Amazon MSK would log a denial for each one that the user lacks. A Watch is not safe
// for concurrent use.
type Watch struct {
	// The needed brokers are the leaders of the topics given to StartWatch, the leaders of the visible topics in
	// OtherTopics, and the coordinator of TransactionalID. Both fields are optional, and are set before the first Poll.
	OtherTopics     TopicSet
	TransactionalID string

	o      Options
	topics []string
	life   time.Duration

	alive context.Context // closes the links when it ends
	stop  context.CancelFunc
	links map[string]*Link // by address

	facts, previous []string // the results of factsOf at the last two successful polls

	lookedUp  []string  // the addresses of the coordinator and of the leaders of OtherTopics
	lookupDue time.Time // zero if the next poll must look them up again
}

// TopicSet stands for topics whose names are not known in advance.
type TopicSet interface {
	Contains(topic string) bool
}

// StartWatch returns a watch that connects at its first Poll. topics must not be empty. The connections close after
// life, in case the polls have stopped.
func StartWatch(ctx context.Context, o Options, topics []string, life time.Duration) *Watch {
	w := &Watch{o: o, topics: topics, life: life, stop: func() {}}
	w.Renew(ctx)
	return w
}

// Renew closes the connections and begins the watch's life again, so that the next Poll looks up the needed brokers and
// logs in to each. The end of ctx does not end that life.
func (w *Watch) Renew(ctx context.Context) {
	w.stop()
	w.alive, w.stop = context.WithTimeout(context.WithoutCancel(ctx), w.life)
	w.links, w.lookupDue = map[string]*Link{}, time.Time{}
}

// Unchanged reports whether the last two successful polls got the same metadata. It says nothing about which brokers
// can be reached.
func (w *Watch) Unchanged() bool { return w.previous != nil && slices.Equal(w.previous, w.facts) }

// Poll sends a request to each needed broker, and dials those to which no connection works. It returns the error of
// each needed broker that it cannot use. If no broker responds, err is set instead.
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
	if needed := w.needed(ctx, meta); len(needed) > 0 {
		failed = w.connectTo(ctx, needed)
	} else {
		failed = w.connectToAny(ctx, addressesOf(meta))
	}
	if len(failed) > 0 { // an election may soon make those brokers unnecessary
		w.lookupDue = time.Time{}
	}
	return failed, nil
}

// Metadata sends req on one of the kept connections, which saves a login. The last Poll must have found no failure.
func (w *Watch) Metadata(ctx context.Context, req *sarama.MetadataRequest) (*sarama.MetadataResponse, error) {
	link := w.firstLink()
	meta, err := sendMetadata(ctx, link, req)
	if err != nil {
		return nil, w.o.Explain(link, link.Broker.Addr(), err)
	}
	return meta, nil
}

// firstLink returns the connection with the lowest address. There must be a connection.
func (w *Watch) firstLink() *Link { return w.links[slices.Min(slices.Collect(maps.Keys(w.links)))] }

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

// connectTo dials, all at once, those of addrs to which there is no connection. It closes the connections to any other
// address, such as a load balancer in o.Bootstrap.
func (w *Watch) connectTo(ctx context.Context, addrs []string) Failures {
	for addr := range w.links {
		if !slices.Contains(addrs, addr) {
			w.drop(addr)
		}
	}

	ctx, cancel := withTestDeadline(ctx)
	defer cancel()
	dials := newDials(ctx, w.alive, &w.o, watchRead)
	defer dials.abandon()
	for _, addr := range addrs {
		if w.links[addr] == nil {
			dials.start(addr)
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

// connectToAny keeps a connection to one of the advertised brokers, which is enough while none of the publisher's
// topics exists. It returns failures only if no broker can be used.
func (w *Watch) connectToAny(ctx context.Context, advertised []string) Failures {
	if at := slices.IndexFunc(advertised, func(addr string) bool { return w.links[addr] != nil }); at >= 0 {
		return w.connectTo(ctx, advertised[at:at+1])
	}

	failed := Failures{}
	for _, addr := range ResponsiveFirst(advertised) {
		if maps.Copy(failed, w.connectTo(ctx, []string{addr})); failed[addr] == nil {
			return nil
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

// needed returns the addresses of the needed brokers. meta is the response that this poll has got.
func (w *Watch) needed(ctx context.Context, meta *sarama.MetadataResponse) []string {
	if began := time.Now(); !w.Unchanged() || !began.Before(w.lookupDue) {
		found, err := w.lookUp(ctx)
		w.lookupDue = time.Now().Add(lookupPause * time.Since(began))
		if err == nil {
			w.lookedUp = found
		} else if len(w.lookedUp) == 0 { // without an earlier result, any broker may be needed
			w.lookedUp = addressesOf(meta)
		}
	}

	addrs := append(leadersOf(meta), w.lookedUp...)
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// lookUp returns the addresses of the leaders of OtherTopics, and of the coordinator. For OtherTopics, it requests the
// metadata of all topics, which is slow on a large cluster. There must be a connection.
func (w *Watch) lookUp(ctx context.Context) (addrs []string, _ error) {
	link := w.firstLink()
	if w.OtherTopics != nil {
		all, err := metadata(ctx, link, nil)
		if err != nil {
			return nil, err
		}
		all.Topics = slices.DeleteFunc(all.Topics, func(t *sarama.TopicMetadata) bool {
			return !w.OtherTopics.Contains(t.Name)
		})
		addrs = leadersOf(all)
	}

	if w.TransactionalID == "" {
		return addrs, nil
	}
	found, err := link.Broker.FindCoordinator(&sarama.FindCoordinatorRequest{
		Version: 1, CoordinatorKey: w.TransactionalID, CoordinatorType: sarama.CoordinatorTransaction,
	})
	if err == nil && found.Err == sarama.ErrNoError && found.Coordinator != nil {
		addrs = append(addrs, found.Coordinator.Addr())
	}
	return addrs, err
}

// leadersOf returns the addresses of the brokers that lead a partition in meta.
func leadersOf(meta *sarama.MetadataResponse) (addrs []string) {
	leads := map[int32]bool{}
	for _, t := range meta.Topics {
		for _, p := range t.Partitions {
			leads[p.Leader] = true
		}
	}
	for _, b := range meta.Brokers {
		if leads[b.ID()] {
			addrs = append(addrs, b.Addr())
		}
	}
	return addrs
}

func addressesOf(meta *sarama.MetadataResponse) (addrs []string) {
	for _, b := range meta.Brokers {
		addrs = append(addrs, b.Addr())
	}
	return addrs
}

// metadata requests the metadata of topics, or of all topics if that is nil.
func metadata(ctx context.Context, link *Link, topics []string) (*sarama.MetadataResponse, error) {
	return sendMetadata(ctx, link, sarama.NewMetadataRequest(sarama.V3_7_0_0, topics))
}

// sendMetadata returns ErrNoBrokers if the response to req lists no broker. The end of ctx cuts the link.
func sendMetadata(ctx context.Context, link *Link, req *sarama.MetadataRequest) (*sarama.MetadataResponse, error) {
	defer context.AfterFunc(ctx, link.Cut)()
	meta, err := link.Broker.GetMetadata(req)
	if err == nil && len(meta.Brokers) == 0 {
		return nil, ErrNoBrokers
	}
	return meta, err
}

// factsOf returns the metadata in a form that can be compared.
func factsOf(meta *sarama.MetadataResponse) []string {
	facts := addressesOf(meta)
	for _, t := range meta.Topics {
		facts = append(facts, fmt.Sprintf("%s %d", t.Name, t.Err))
		for _, p := range t.Partitions {
			facts = append(facts, fmt.Sprintf("%s/%d %d", t.Name, p.ID, p.Leader))
		}
	}
	slices.Sort(facts)
	return facts
}
