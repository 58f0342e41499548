package publisher_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/publisher"
)

func TestAnUnansweredRequestIsAbandonedOnceSendingIsNotAllowed(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	var forbidden atomic.Bool
	cluster.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		forbidden.Store(true)
		return nil, nil, true // no response
	})
	h := start(t, brokers, func(o *setup) { o.Allowed = func() bool { return !forbidden.Load() } })
	h.publish("t", 1, 1)

	// The request's own timeout would cut the connection too, but only after a standby could have taken over.
	st := h.awaitStats("the request has failed", patience, func(s publisher.State) bool { return s.LastError != nil })
	if strings.Contains(st.LastError.Error(), "did not respond in time") {
		t.Errorf("the request was kept until its timeout: %v", st.LastError)
	}

	forbidden.Store(false)
	h.drain(patience)
	h.verify("t")
}

func TestAStallNamesEveryUnreachableBrokerAndTheBeginningOfTheOutage(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(3, "t"))
	for partition := range int32(3) {
		if err := cluster.MoveTopicPartition("t", partition, partition); err != nil {
			t.Fatal(err)
		}
	}
	h := start(t, brokers[:1], func(o *setup) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr != brokers[0] {
				return nil, syscall.EHOSTUNREACH
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	})
	h.publish("t", 30, 30)
	h.p.Flush() // the records that are published after the first metadata wait for a flush

	st := h.awaitStats("a stall that names both brokers", patience, func(s publisher.State) bool {
		return len(s.Stalls) == 1 && strings.Contains(fmt.Sprint(s.Stalls[0].Err), brokers[1]) &&
			strings.Contains(fmt.Sprint(s.Stalls[0].Err), brokers[2])
	})
	if stalledFor := time.Since(st.Stalls[0].Since); stalledFor < st.OldestAge-time.Second {
		t.Errorf("stalled for %v, but the oldest record has waited %v", stalledFor, st.OldestAge)
	}
}
