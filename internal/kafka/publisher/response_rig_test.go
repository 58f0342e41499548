package publisher

import (
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// rig is a publisher that is not running, for which a test plays both the sender and the broker. Its topic "t" has two
// partitions on one broker. The records are numbered from 1.
type rig struct {
	*Publisher

	test   *testing.T
	topic  *topic
	part   *partition // the first
	sender *sender    // of the main connection

	published uint64
	offset    int64    // of the next batch that the broker appends
	events    []string // what the publisher has sent and reported
	log       strings.Builder
}

const rigProducerID = 7

// onRig runs f in a bubble, where time passes only while f sleeps.
func onRig(t *testing.T, name string, f func(*testing.T, *rig)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) { f(t, newRig(t)) })
	})
}

func newRig(t *testing.T) *rig {
	t.Helper()
	g := &rig{test: t, offset: 100}
	g.Publisher, g.topic = knownTopic(t, 1, 1)
	g.part, g.producerID, g.running = g.topic.parts[0], rigProducerID, true
	g.topic.metaAt, g.topic.refreshAt = time.Now(), time.Time{}

	g.opts.Logger = slog.New(slog.NewTextHandler(&g.log, nil))
	g.opts.Acked = func(seqs []uint64) { g.note("acked %v", seqs) }
	g.opts.Poisoned = func(e *poison.Poison) { g.note("poison %s", e.Reason) }
	g.stop = func() { g.note("fatal") }

	n := &node{id: 1, addr: "broker:9092"}
	for i := range n.senders {
		n.senders[i] = &sender{p: g.Publisher, node: n, wake: make(chan struct{}, 1)}
	}
	g.nodes[n.id], g.sender = n, n.senders[mainConn]
	g.sender.link = g.newLink()
	for _, part := range g.topic.parts {
		part.sender = g.sender
	}
	return g
}

func (g *rig) note(format string, args ...any) {
	g.events = append(g.events, fmt.Sprintf(format, args...))
}

// newLink returns a link that can be cut. The dial ends before it opens a connection, and leaves no timer running.
func (g *rig) newLink() *conn.Link {
	var link *conn.Link
	var dial sync.WaitGroup
	dial.Go(func() {
		_, err := conn.Dial(g.test.Context(), &g.opts.conn, "broker:9092", time.Second, func(l *conn.Link) {
			link = l
			runtime.Goexit()
		})
		g.test.Errorf("the dial has made no link: %v", err)
	})
	dial.Wait()
	return link
}

// beginTransaction makes the publisher transactional. Call it before the first record.
func (g *rig) beginTransaction() {
	g.txn = &transaction{p: g.Publisher, coordinator: new(txn.Coordinator), pacer: newPacer(time.Minute)}
	g.openTxn, g.sendingTxn = 1, 1
	for _, part := range g.topic.parts {
		part.joinedTxn = 1
	}
}

// publish adds n records to the partition's open batch.
func (g *rig) publish(partition int32, n int) {
	for range n {
		g.published++
		rec := &router.Record{Topic: "t", Partition: partition, TimestampMillis: time.Now().UnixMilli()}
		if err := g.Publish(g.test.Context(), rec, g.published); err != nil {
			g.test.Fatal(err)
		}
	}
}

// send puts the heads of these partitions into one request, and notes each as producer/epoch/sequence and records.
func (g *rig) send(parts ...*partition) *request {
	s := g.sender
	r := &request{sender: s, link: s.link, version: 9, timeout: produceTimeout, sentAt: time.Now()}
	if g.producerID == noProducer {
		g.producerID = rigProducerID + 1
	}
	for _, part := range parts {
		s.ready, part.scheduled = slices.DeleteFunc(s.ready, func(p *partition) bool { return p == part }), false
		g.addHeadLocked(part, r)
	}
	s.requests = append(s.requests, r)
	s.encode(r)
	s.encoder.Forget()

	for _, b := range r.batches {
		g.note("%d/%d/%d %v", b.producerID, b.epoch, b.sequence, b.seqs)
	}
	return r
}

// sendNew sends a batch with one new record to each of these partitions.
func (g *rig) sendNew(partitions ...int32) *request {
	var parts []*partition
	for _, i := range partitions {
		g.publish(i, 1)
		parts = append(parts, g.topic.parts[i])
	}
	return g.send(parts...)
}

// response gives the partitions of r these codes, and omits the remaining ones.
func (g *rig) response(r *request, codes ...sarama.KError) *sarama.ProduceResponse {
	blocks := map[int32]*sarama.ProduceResponseBlock{}
	for i, code := range codes {
		blocks[r.parts[i].index] = &sarama.ProduceResponseBlock{Err: code, Offset: g.offset}
		if code == sarama.ErrNoError {
			g.offset += int64(r.batches[i].count)
		}
	}
	return &sarama.ProduceResponse{Blocks: map[string]map[int32]*sarama.ProduceResponseBlock{"t": blocks}}
}

// handle passes a response or an error to the publisher. Whatever becomes of the batches, the counts must then agree
// with the queues.
func (g *rig) handle(r *request, resp *sarama.ProduceResponse, err error) {
	g.test.Helper()
	g.handleResponse(r, resp, err)

	queued := 0
	for _, part := range g.topic.parts {
		unsent := 0
		for i, b := range part.queue {
			if queued += b.count; i > 0 || part.inFlight == nil {
				unsent += b.size
			}
		}
		if part.unsentBytes != unsent || part.inFlight == r {
			g.test.Errorf("after %q, partition %d counts %d of %d unsent bytes; still in flight: %t",
				g.events, part.index, part.unsentBytes, unsent, part.inFlight == r)
		}
	}
	if g.topic.routed != queued || g.outstanding != queued || slices.Contains(r.sender.requests, r) {
		g.test.Errorf("after %q, %d records are queued, %d are routed and %d are outstanding, in %d requests",
			g.events, queued, g.topic.routed, g.outstanding, len(r.sender.requests))
	}
}

func (g *rig) respond(r *request, codes ...sarama.KError) {
	g.test.Helper()
	g.handle(r, g.response(r, codes...), nil)
}

func (g *rig) logged(message string) int { return strings.Count(g.log.String(), message) }

// signaled reports whether a wake-up channel has a signal, and takes that signal.
func signaled(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
