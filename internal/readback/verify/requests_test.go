package verify

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/testkit/sandbox"
)

// Each request is one write call.
func TestMoreTopicsCostAPassFewRequests(t *testing.T) {
	t.Parallel()
	const more = 80
	firstOfOne, nextOfOne := requestsOfPasses(t, 1)
	first, next := requestsOfPasses(t, 1+more)
	t.Logf("first pass: %d requests, against %d for one topic; next pass: %d against %d",
		first, firstOfOne, next, nextOfOne)
	if first-firstOfOne > 3*more || next-nextOfOne > more/2 {
		t.Error("too many requests")
	}
}

// requestsOfPasses counts what three brokers receive from a pass that meets some topics, and from one that knows them.
func requestsOfPasses(t *testing.T, n int) (first, next int32) {
	t.Helper()
	var topics []string
	for i := range n {
		topics = append(topics, fmt.Sprint("t", i))
	}
	fake, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(2, topics...))
	sandbox.Require(t, err)
	defer fake.Close()
	cluster, err := kafkaread.Connect(t.Context(), fake.ListenAddrs(), conn.Options{ClientID: "test"})
	sandbox.Require(t, err)
	defer cluster.Close()
	producer, err := kgo.NewClient(kgo.SeedBrokers(fake.ListenAddrs()...), kgo.MetadataMinAge(10*time.Millisecond))
	sandbox.Require(t, err)
	x := newTraffic(rand.New(rand.NewPCG(1, 2)), true, "id", topics)
	for i := range x.rows {
		x.rows[i].topic = topics[i%n]
	}
	x.records = x.rows
	v := x.verifier(t, cluster, producer)
	producer.Close()

	var requests atomic.Int32
	fake.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
		requests.Add(1)
		return nil, nil, false
	})
	x.pass(t, v, nil)
	first = requests.Swap(0)
	x.pass(t, v, topics)
	return first, requests.Load()
}

// pass makes the calls of a clean pass of the audit. known are the topics of the previous one.
func (x *traffic) pass(t *testing.T, v *Verifier, known []string) {
	t.Helper()
	_, err := v.EndOffsets(t.Context(), known)
	sandbox.Require(t, err)
	w := v.NewWindow(t.Context(), false, nil)
	defer w.Close()
	w.ExpectedTopics = known
	for _, s := range x.rows {
		sandbox.Require(t, w.Add(s.row(false), AddOptions{}))
	}
	ends, err := v.EndOffsets(t.Context(), w.Topics())
	sandbox.Require(t, err)
	report, err := w.Compare(t.Context(), ReadBounds{To: ends, Since: time.Now().Add(-time.Hour)})
	sandbox.Require(t, err)
	defer report.Close()
	if report.MatchedByDigest != trafficRows {
		t.Errorf("%d of %d rows are cleared", report.MatchedByDigest, trafficRows)
	}
}
