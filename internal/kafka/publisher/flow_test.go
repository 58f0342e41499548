package publisher_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/testkit/sandbox"
)

// produceRequests counts produce requests at the cluster.
func produceRequests(c *kfake.Cluster) *kfake.FaultHandle {
	return c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, Count: -1})
}

func TestOneRecordIsSentByFlushOnly(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	requests := produceRequests(cluster)
	h := start(t, brokers, nil)
	h.publish("t", 1, 1)
	h.drain(5 * time.Second)
	before := requests.Hits()
	h.publish("t", 1, 10)
	time.Sleep(50 * time.Millisecond)
	if n := requests.Hits() - before; n != 0 {
		t.Errorf("%d requests without a Flush", n)
	}
	h.p.Flush()
	h.awaitAcked(11, 5*time.Second)
	if n := requests.Hits() - before; n != 1 {
		t.Errorf("%d requests for one Flush", n)
	}
}

// While a request is in flight, what comes in small pieces for other partitions gathers: the broker would look at none of it before.
func TestLittleGathersBehindARequestInFlight(t *testing.T) {
	t.Parallel()
	const partitions = 8
	cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(partitions, "t"))
	h := start(t, brokers, nil)
	h.publish("t", 1, 100)
	h.drain(5 * time.Second)
	h.p.AssumeNearbyBrokers()
	requests, held, hold := 0, make(chan struct{}), make(chan struct{})
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if requests++; requests == 1 {
			close(held)
			<-hold
		}
		return nil, nil, false
	})
	for i := range int32(partitions) {
		h.seq++
		r := record("t", "k", h.seq)
		r.Partition = i
		h.send(r)
		h.p.Flush()
		<-held
		time.Sleep(20 * time.Millisecond) // time for a request that must not be sent
	}
	close(hold)
	h.drain(5 * time.Second)
	if requests != 2 {
		t.Errorf("%d requests for one record and %d behind it, want 2", requests, partitions-1)
	}
}

// A record of a rare partition is not left behind while a stream of others goes on without a Flush.
func TestRarePartitionGoesOnInABusyStream(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.SeedTopics(1, "rare", "busy"))
	h := start(t, brokers, nil)
	h.publish("rare", 1, 1)
	h.publish("busy", 1, 1)
	h.drain(5 * time.Second)
	h.publish("rare", 1, 1)
	rare := h.seq
	deadline := time.Now().Add(10 * time.Second)
	for {
		h.publish("busy", 1, 100)
		h.mu.Lock()
		done := h.acked[rare] > 0
		h.mu.Unlock()
		if done {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("the rare record was not sent")
		}
	}
}

// Nothing is sent without permission, and the wait for it holds the window.
func TestSendsNothingWithoutPermission(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(2, "t"))
	requests := produceRequests(cluster)
	var allowed atomic.Bool
	var asked atomic.Int32
	h := start(t, brokers, func(o *setup) {
		o.Window = 128 << 10
		o.Allowed = func() bool { asked.Add(1); return allowed.Load() }
	})
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	var err error
	for err == nil {
		h.seq++
		if err = h.p.Publish(ctx, record("t", fmt.Sprintf("key-%d", h.seq%10), h.seq), h.seq); err == nil {
			h.published[h.seq] = sent{"t", fmt.Sprintf("key-%d", h.seq%10)}
		}
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
	h.awaitStats("a second request for permission", patience, func(publisher.State) bool { return asked.Load() >= 2 })
	if n := requests.Hits(); n != 0 {
		t.Errorf("%d requests without permission", n)
	}
	if used, kept := h.p.Memory(); used > 128<<10+64<<10 || used < 64<<10 || used+kept > 256<<10 {
		t.Errorf("%d bytes used and %d kept of a window of 128 KiB", used, kept)
	}
	allowed.Store(true)
	h.drain(5 * time.Second)
	h.verify("t")
}

func TestLargeRecordIsLetIntoASmallWindowAlone(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.SeedTopics(1, "t"))
	h := start(t, brokers, func(o *setup) { o.Window = 64 << 10 })
	for range 5 {
		h.publish("t", 1, 20)
		h.seq++
		r := record("t", "k", h.seq)
		r.Value = append(r.Value, make([]byte, 500<<10)...)
		h.send(r)
	}
	h.drain(10 * time.Second)
	h.verify("t")
	if used, kept := h.p.Memory(); used != 0 || kept > 64<<10 {
		t.Errorf("%d bytes used and %d kept at rest", used, kept)
	}
}

// frozen is a connection to a broker that was stopped: writes are taken, nothing is read.
type frozen struct {
	net.Conn
	once   sync.Once
	closed chan struct{}
}

func (c *frozen) Read([]byte) (int, error) { <-c.closed; return 0, net.ErrClosed }

func (c *frozen) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// Run ends within a second although no broker says anything: while connecting, and with requests in flight.
func TestStopsWithFrozenBrokers(t *testing.T) {
	t.Parallel()
	for _, after := range []string{"at once", "in flight"} {
		t.Run(after, func(t *testing.T) {
			t.Parallel()
			_, brokers := fake(t, kfake.SeedTopics(3, "t"))
			var freeze atomic.Bool
			freeze.Store(after == "at once")
			h := start(t, brokers, func(o *setup) {
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					c, err := new(net.Dialer).DialContext(ctx, network, addr)
					if err != nil {
						return nil, err
					}
					return &thawed{Conn: c, closed: make(chan struct{}), freeze: &freeze}, nil
				}
			})
			if after == "in flight" {
				h.publish("t", 10, 100)
				h.drain(5 * time.Second)
			}
			freeze.Store(true)
			h.publish("t", 10, 5000)
			h.p.Flush()
			time.Sleep(300 * time.Millisecond) // let it run into the silence
			elapsed := sandbox.Stopwatch()
			if err := h.stop(); err != nil {
				t.Error(err)
			}
			if d := elapsed(); d > 700*time.Millisecond { // Run gives up on its goroutines after 900 ms
				t.Errorf("stopped after %v", d)
			}
		})
	}
}

// thawed reads until freeze is set.
type thawed struct {
	frozen
	freeze *atomic.Bool
}

func (c *thawed) Read(b []byte) (int, error) {
	if c.freeze.Load() {
		return c.frozen.Read(b)
	}
	n, err := c.Conn.Read(b)
	if err == nil && c.freeze.Load() {
		return c.frozen.Read(b)
	}
	return n, err
}

// Start, publish, stop at any moment, again and again: no goroutine stays, nothing hangs, the log is never wrong.
func TestStartStopStress(t *testing.T) {
	cluster, brokers := fake(t, kfake.SeedTopics(3, "t"))
	defer cluster.Close()
	runtime.GC()
	before := runtime.NumGoroutine()
	for i := range 60 {
		p, err := publisher.New(publisher.Options{Brokers: brokers, Window: 64 << 10}, publisher.IgnoringHooks())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := p.Run(ctx); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			for s := uint64(1); ; s++ {
				if err := p.Publish(ctx, record("t", fmt.Sprint(s%10), s), s); err != nil {
					if !errors.Is(err, publisher.ErrClosed) && !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
					return
				}
				if s%100 == 0 {
					p.Flush()
				}
			}
		})
		wg.Go(func() {
			_ = p.Drain(ctx)
			_ = p.State()
		})
		time.Sleep(time.Duration(i) * time.Millisecond)
		cancel()
		wg.Wait()
		if err := p.Drain(t.Context()); err == nil && p.State().Records > 0 {
			t.Error("Drain of a closed publisher with records in flight")
		}
	}
	if !sandbox.Within(5*time.Second, func() bool { return runtime.NumGoroutine() <= before+3 }) {
		buf := make([]byte, 1<<20)
		t.Fatalf("%d goroutines before, %d after\n%s", before, runtime.NumGoroutine(), buf[:runtime.Stack(buf, true)])
	}
}

// Without anything to send the state still tells whether Kafka is there.
//
//tier:long
func TestNoticesTheLossOfAnIdleCluster(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	h := start(t, brokers, nil)
	h.publish("t", 1, 1)
	h.drain(5 * time.Second)
	first := h.p.State().LastAnswer
	if first.IsZero() {
		t.Error("no answer after an acknowledgement")
	}
	h.awaitStats("a sign of life", time.Minute, func(s publisher.State) bool {
		return s.LastAnswer.After(first.Add(time.Second))
	})
	cluster.Close()
	h.awaitStats("the loss", 10*time.Second, func(s publisher.State) bool { return s.LastError != nil })
	if s := h.p.State(); s.LastErrorAt.Before(s.LastAnswer) {
		t.Errorf("%+v", s)
	}
}

func TestOptionsAreCheckedAtOnce(t *testing.T) {
	t.Parallel()
	_, err := publisher.New(publisher.Options{
		Brokers: []string{"host"}, Version: "0.9", Compression: "brotli", Partitioner: "random", Window: 1, MaxBatch: 5 << 20, Idle: -1,
		CreateTopics: publisher.CreateTopics{Enabled: true}, SASL: conn.SASL{Mechanism: "gssapi"},
	}, sink.Hooks{})
	if err == nil {
		t.Fatal("accepted")
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || len(joined.Unwrap()) != 10 {
		t.Errorf("%v", err)
	}
}

// A leader freezes with a request in flight, and the controller gives the partition to another broker. The connection, on which nothing
// will ever come, is cut as soon as metadata names the new leader.
func TestLeavesAFrozenLeaderWhenThereIsAnother(t *testing.T) {
	t.Parallel()
	cluster, _ := fake(t, kfake.SeedTopics(1, "t"))
	leader := cluster.LeaderFor("t", 0)
	other := (leader + 1) % 3
	addrs := cluster.ListenAddrs()
	var freeze atomic.Bool
	h := start(t, []string{addrs[other]}, func(o *setup) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil || addr != addrs[leader] {
				return c, err
			}
			return &thawed{Conn: c, closed: make(chan struct{}), freeze: &freeze}, nil
		}
	})
	h.publish("t", 1, 10)
	h.drain(5 * time.Second)
	freeze.Store(true)
	h.publish("t", 1, 10)
	h.p.Flush()
	time.Sleep(100 * time.Millisecond) // the request is with the old leader, which appends it: its fate is unknown here
	if err := cluster.MoveTopicPartition("t", 0, other); err != nil {
		t.Fatal(err)
	}
	h.publish("t", 1, 10)
	h.drain(15 * time.Second)
	h.noEpochs()
	h.brokers = addrs
	h.verify("t")
}

// The same for a partition of which nothing is under way: what waits for it behind the request of another does not wait for that request's end.
func TestWhatWaitsBehindAFrozenLeaderGoesToAnother(t *testing.T) {
	t.Parallel()
	cluster, _ := fake(t, kfake.SeedTopics(1, "stays", "moves"))
	leader := cluster.LeaderFor("stays", 0)
	other := (leader + 1) % 3
	if err := cluster.MoveTopicPartition("moves", 0, leader); err != nil {
		t.Fatal(err)
	}
	addrs := cluster.ListenAddrs()
	var freeze atomic.Bool
	var mu sync.Mutex
	var last *thawed
	h := start(t, []string{addrs[other]}, func(o *setup) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil || addr != addrs[leader] {
				return c, err
			}
			mu.Lock()
			defer mu.Unlock()
			last = &thawed{Conn: c, closed: make(chan struct{}), freeze: &freeze}
			return last, nil
		}
	})
	h.publish("stays", 1, 1)
	h.publish("moves", 1, 1)
	h.drain(5 * time.Second)
	mu.Lock()
	silent := last
	mu.Unlock()
	freeze.Store(true)
	requests := produceRequests(cluster)
	// No small request follows a large one early, even if a busy machine makes the broker seem distant. So the next
	// record waits, instead of being sent on the frozen connection.
	h.seq++
	large := record("stays", "key-0", h.seq)
	large.Value = append(large.Value, make([]byte, 100<<10)...)
	h.send(large)
	h.p.Flush()
	h.awaitStats("the request", patience, func(publisher.State) bool { return requests.Hits() > 0 })
	h.publish("moves", 1, 1)
	h.p.Flush()
	if err := cluster.MoveTopicPartition("moves", 0, other); err != nil {
		t.Fatal(err)
	}
	h.awaitAcked(3, 15*time.Second)
	select {
	case <-silent.closed:
		t.Error("the record waited until the request before it was given up")
	default:
	}
	freeze.Store(false)
	h.drain(15 * time.Second)
	h.brokers = addrs
	h.verify("stays", "moves")
}

func TestInspectNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(2, "good", "hidden"))
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: "hidden", Err: kerr.TopicAuthorizationFailed, Count: -1})
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.ClusterAuthorizationFailed, Count: -1})
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Resource: "good", Err: kerr.TopicAuthorizationFailed, Count: -1})
	closed := sandbox.ReserveAddr(t)
	in, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: append([]string{closed}, brokers...)},
		[]string{"hidden", "good", "none"})
	if err != nil {
		t.Fatal(err)
	}
	if len(in.Seeds) != 4 || in.Seeds[0].Err == nil || in.Seeds[1].Err != nil || len(in.Brokers) != 3 || in.Brokers[2].Err != nil {
		t.Errorf("brokers %+v, %+v", in.Seeds, in.Brokers)
	}
	if !errors.Is(in.ProducerID, sarama.ErrClusterAuthorizationFailed) {
		t.Errorf("producer id: %v", in.ProducerID)
	}
	if hidden := in.Topics[0]; hidden.Exists || hidden.Write != publisher.PermissionDenied ||
		!errors.Is(hidden.Err, sarama.ErrTopicAuthorizationFailed) {
		t.Errorf("%+v", hidden)
	}
	if good := in.Topics[1]; !good.Exists || good.Partitions != 2 || good.Err != nil || !errors.Is(good.ConfigErr, sarama.ErrTopicAuthorizationFailed) {
		t.Errorf("%+v", good)
	}
	if none := in.Topics[2]; none.Exists || none.Err != nil {
		t.Errorf("%+v", none)
	}
	if _, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: []string{closed}}, nil); err == nil {
		t.Error("no broker, no error")
	}
	if _, err := publisher.Inspect(t.Context(), publisher.Options{Brokers: brokers}, nil); err != nil {
		t.Errorf("without topics: %v", err)
	}
}
