package publisher_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/problem/loss"
)

// wantLoss requires possible losses, all of one reason and for these topics. The empty reason requires none.
func (h *harness) wantLoss(reason loss.Reason, topics ...string) {
	h.t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	other := func(l loss.Loss) bool { return l.Reason != reason || !slices.Equal(l.Topics, topics) }
	if reason != "" && len(h.losses) == 0 || slices.ContainsFunc(h.losses, other) {
		h.t.Errorf("got the possible losses %+v, want %q for %v", h.losses, reason, topics)
	}
}

// network is a dialer whose addresses can be given to other servers.
type network struct {
	lossy
	routes sync.Map // address to address; the empty one refuses connections
	dials  sync.Map // address to *atomic.Int64
}

func (n *network) use(o *setup) { o.Dialer = n.connect }

func (n *network) count(addr string) *atomic.Int64 {
	count, _ := n.dials.LoadOrStore(addr, new(atomic.Int64))
	return count.(*atomic.Int64)
}

func (n *network) connect(ctx context.Context, kind, addr string) (net.Conn, error) {
	n.count(addr).Add(1)
	if to, ok := n.routes.Load(addr); ok {
		if addr = to.(string); addr == "" {
			return nil, syscall.ECONNREFUSED
		}
	}
	return n.dial(ctx, kind, addr)
}

func mustDo(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestRecordsDoNotFollowAnAddressIntoAnotherCluster(t *testing.T) {
	t.Parallel()
	for name, configured := range map[string]int{"an advertised address": 1, "one of the configured addresses": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, own := fake(t, kfake.NumBrokers(2), kfake.ClusterID("own"), kfake.SeedTopics(4, "t"))
			_, other := fake(t, kfake.NumBrokers(1), kfake.ClusterID("other"), kfake.SeedTopics(4, "t"))
			var n network
			h := start(t, own[:configured], n.use)
			h.publish("t", 20, 20)
			h.drain(patience)

			n.routes.Store(own[0], "")
			n.routes.Store(own[1], other[0])
			n.cut()
			h.publish("t", 20, 20)
			h.p.Flush()
			enough := n.count(own[1]).Load() + 6
			h.awaitStats("attempts at the reused address", patience, func(publisher.State) bool {
				return n.count(own[1]).Load() >= enough || h.ackedCount() > 20
			})
			n.routes.Clear()
			h.drain(patience)
			if stray := consume(t, other, "t"); len(stray) > 0 {
				t.Errorf("the other cluster got %d records", len(stray))
			}
			h.verify("t")
			h.noEpochs()
		})
	}
}

func TestRetiredBrokerIsNotDialed(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(2), kfake.SeedTopics(1, "t"))
	mustDo(t, cluster.MoveTopicPartition("t", 0, 1))
	var n network
	h := start(t, brokers[:1], n.use)
	h.publish("t", 1, 1)
	h.drain(patience)
	mustDo(t, cluster.RemoveNode(1))
	n.cut()
	h.publish("t", 1, 1)
	h.drain(patience)

	n.routes.Store(brokers[0], "")
	n.cut()
	h.publish("t", 1, 1)
	h.p.Flush()
	retired, enough := n.count(brokers[1]).Load(), n.count(brokers[0]).Load()+10
	h.awaitStats("attempts", patience, func(publisher.State) bool { return n.count(brokers[0]).Load() >= enough })
	if more := n.count(brokers[1]).Load() - retired; more > 1 { // one may have been under way
		t.Errorf("the retired broker was dialed %d times", more)
	}
}

func TestTruncatedPartitionIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	type response struct {
		code   int16
		offset int64
	}
	gap := response{code: kerr.OutOfOrderSequenceNumber.Code}
	for name, responses := range map[string][]response{
		"the offset goes back":                {{offset: 4}},
		"code 45, and the offset goes back":   {gap, {offset: 4}},
		"code 45, and others have written":    {gap, {offset: 9}},
		"code 45 for a forgotten producer id": {gap, {offset: 5}},
	} {
		for _, version := range []int16{10, 13} {
			t.Run(fmt.Sprint(name, ", Produce ", version), func(t *testing.T) {
				t.Parallel()
				cluster, brokers := fake(t, kfake.SeedTopics(1, "t"), upTo(kmsg.Produce, version))
				h := start(t, brokers, nil)
				h.publish("t", 1, 5)
				h.drain(patience)
				h.wantLoss("")
				left := responses
				cluster.ControlKey(kmsg.Produce.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
					next := left[0]
					if left = left[1:]; len(left) > 0 {
						cluster.KeepControl()
					} else {
						cluster.DropControl()
					}
					asked, resp := req.(*kmsg.ProduceRequest).Topics[0], req.ResponseKind().(*kmsg.ProduceResponse)
					p := kmsg.NewProduceResponseTopicPartition()
					p.ErrorCode, p.BaseOffset = next.code, next.offset
					resp.Topics = []kmsg.ProduceResponseTopic{
						{Topic: asked.Topic, TopicID: asked.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{p}},
					}
					return resp, nil, true
				})
				h.publish("t", 1, 1)
				h.drain(patience)
				if responses[len(responses)-1].offset == 5 { // right after the acknowledged records
					h.wantLoss("")
				} else {
					h.wantLoss(loss.KafkaTruncated)
				}
			})
		}
	}
}

func TestRecreatedTopicDoesNotSplitAKey(t *testing.T) {
	t.Parallel()
	for _, version := range []int16{10, 13} {
		for _, partitions := range []int32{2, 3, 5} {
			t.Run(fmt.Sprintf("Produce %d, %d partitions", version, partitions), func(t *testing.T) {
				t.Parallel()
				cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(3, "t"), upTo(kmsg.Produce, version))
				h := start(t, brokers, nil)
				h.publish("t", 12, 24)
				h.drain(patience)
				mustDo(t, cluster.DeleteTopic("t"), cluster.CreateTopic("t", partitions, nil))
				h.publish("t", 12, 24)
				h.drain(patience)
				var placed []uint64
				for _, g := range consume(t, brokers, "t") {
					if g.partition == publisher.PartitionOf("murmur2", g.msg.Key, partitions) {
						placed = append(placed, g.seq)
					} else if version == 13 { // by name, the first batch reveals the new topic
						t.Errorf("key %s is in partition %d", g.msg.Key, g.partition)
					}
				}
				if slices.Sort(placed); len(slices.Compact(placed)) != 24 {
					t.Errorf("only the records %v are in their keys' partitions", placed)
				}
				if version < 13 { // by name, an offset goes back before metadata shows why
					h.mu.Lock()
					h.losses = slices.DeleteFunc(h.losses, loss.IsTruncationOfAnyTopic)
					h.mu.Unlock()
				}
				h.wantLoss(loss.KafkaTruncated, "t")
			})
		}
	}
}

func TestRecreatedTopicAbortsTheTransaction(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]int{"in a partition that was written": 0, "in another partition": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(2, "t", "checkpoints"))
			var lost atomic.Bool
			x := startTransactor(t, brokers, "checkpoints", "id", func(o *setup, _ *txn.Options) {
				o.Lost = func(l loss.Loss) { lost.Store(l.Reason == loss.KafkaTruncated) }
			})
			commitTo := func(partition int) error {
				rec := record("t", "k", 0)
				rec.Partition = int32(partition)
				mustDo(t, x.p.Publish(t.Context(), rec, 0))
				x.cut()
				return x.p.Commit(ctxTimeout(t, patience))
			}
			mustDo(t, commitTo(0), cluster.DeleteTopic("t"), cluster.CreateTopic("t", 3, nil))
			x.p.Age("t", time.Minute)
			err := commitTo(next)
			if err != nil {
				<-x.ended // Commit can return before the loss is reported, but Run cannot
			}
			if !errors.Is(err, txn.ErrAborted) || !lost.Load() {
				t.Errorf("the commit returns %v; possible loss: %v", err, lost.Load())
			}
		})
	}
}

func TestAbortedRepeatOfACommitIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t", "checkpoints"))
	lost := make(chan loss.Loss, 1)
	x := startTransactor(t, brokers, "checkpoints", "id", func(o *setup, _ *txn.Options) {
		o.Lost = func(l loss.Loss) { lost <- l }
	})
	x.publish("t", 0, 1)
	x.cut()
	x.commit()
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Err: kerr.InvalidProducerEpoch, Count: 1})
	if err := x.coordinator.Recommit(t.Context(), map[string][]int32{"t": {0}}); !errors.Is(err, txn.ErrAborted) {
		t.Errorf("Recommit returns %v", err)
	}
	x.stop()
	<-x.ended
	select {
	case l := <-lost:
		if l.Reason != loss.KafkaMarker || !slices.Equal(l.Topics, []string{"t"}) {
			t.Errorf("got %+v", l)
		}
	default:
		t.Error("no possible loss")
	}
}

func TestFailingTopicStallsBesideABusyOne(t *testing.T) {
	t.Parallel()
	for _, code := range []*kerr.Error{
		kerr.UnknownServerError, kerr.CorruptMessage, kerr.KafkaStorageError, kerr.UnknownProducerID, {Code: 30_000},
	} {
		t.Run(fmt.Sprint("code ", code.Code), func(t *testing.T) {
			t.Parallel()
			cluster, brokers := fake(t, kfake.SeedTopics(1, "busy", "failing"))
			fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "failing", Err: code, Count: -1})
			h := start(t, brokers, nil)
			h.publish("failing", 1, 1)
			s := h.awaitStats("the stall", patience, func(s publisher.State) bool {
				h.publish("busy", 1, 1)
				h.p.Flush()
				return len(s.Stalls) > 0
			})
			if got := s.Stalls[0]; got.Topic != "failing" || !strings.Contains(fmt.Sprint(got.Err), "failing partition") {
				t.Errorf("stalled: %+v", s.Stalls)
			}
			fault.Remove()
			h.drain(patience)
			h.verify("busy", "failing")
			if s := h.p.State(); len(s.Stalls) > 0 {
				t.Errorf("still stalled: %+v", s.Stalls)
			}
		})
	}
}

func TestEventHubsGetsALongProduceTimeout(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	var millis atomic.Int32
	cluster.ControlKey(kmsg.Produce.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		millis.Store(req.(*kmsg.ProduceRequest).TimeoutMillis)
		return nil, nil, false
	})
	const namespace = "orders.servicebus.invalid:9093"
	var n network
	n.routes.Store(namespace, brokers[0])
	h := start(t, []string{namespace}, n.use)
	h.publish("t", 1, 1)
	h.drain(patience)
	if millis.Load() <= 20_000 {
		t.Errorf("the timeout is %d ms", millis.Load())
	}
}
