package conn_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/kafka/conn"
)

func TestUnreachableBrokersAreDialedTogetherAndReportedTogether(t *testing.T) {
	t.Parallel()
	o := conn.Options{ClientID: "test", Bootstrap: []string{"a.invalid:9092", "b.invalid:9092", "c.invalid:9092"}}
	var dials atomic.Int32
	allBegun := make(chan struct{})
	o.Dialer = func(_ context.Context, _, addr string) (net.Conn, error) {
		if dials.Add(1) == 3 {
			close(allBegun)
		}
		select {
		case <-allBegun:
		case <-time.After(20 * time.Second):
			t.Errorf("the other addresses wait for %s", addr)
		}
		return nil, os.ErrDeadlineExceeded
	}

	watch := conn.StartWatch(t.Context(), o, []string{"t"}, time.Minute)
	defer watch.Renew(t.Context())
	_, err := watch.Poll(t.Context())
	for _, want := range append([]string{"network path"}, o.Bootstrap...) {
		if text := fmt.Sprint(err); strings.Count(text, want) != 1 || strings.Contains(text, "tls") {
			t.Errorf("want %q once, and nothing about TLS: %v", want, err)
		}
	}
}

func TestTheEndOfItsContextEndsADialAtOnce(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	o := &conn.Options{ClientID: "test", Dialer: func(dialing context.Context, _, _ string) (net.Conn, error) {
		cancel()
		<-dialing.Done()
		return nil, dialing.Err()
	}}

	if _, err := conn.DialWithin(ctx, t.Context(), o, "d.invalid:9092", time.Second); !errors.Is(err, context.Canceled) {
		t.Errorf("the dial has waited for its own timeout: %v", err)
	}
}

func TestOnlyAFailedDialIsBlamedOnTheNetwork(t *testing.T) {
	t.Parallel()
	for failure, want := range map[error]bool{
		os.ErrDeadlineExceeded: true, syscall.EHOSTUNREACH: true, syscall.ENETUNREACH: true, syscall.ECONNREFUSED: false,
	} {
		o := &conn.Options{ClientID: "test", Bootstrap: []string{"seed.invalid:9092"}}
		o.Dialer = func(context.Context, string, string) (net.Conn, error) { return nil, failure }
		for _, addr := range []string{"seed.invalid:9092", "advertised.invalid:9092"} {
			_, err := conn.Dial(t.Context(), o, addr, time.Second, nil)
			if got := strings.Contains(err.Error(), "firewalls"); got != want {
				t.Errorf("%v: %v", failure, err)
			}
		}
	}

	var o conn.Options
	if err := o.Explain(nil, "k:9092", os.ErrDeadlineExceeded); strings.Contains(err.Error(), "firewalls") {
		t.Errorf("a broker that has accepted the connection: %v", err)
	}
	if err := o.Explain(nil, "k:9092", syscall.ECONNRESET); !strings.Contains(err.Error(), "max.connections.per.ip") {
		t.Errorf("a broker that closes the connection: %v", err)
	}
}
