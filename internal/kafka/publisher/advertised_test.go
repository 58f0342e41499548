package publisher_test

import (
	"context"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/publisher"
)

func TestAnUnreachableAdvertisedAddressIsNotBlamedOnTheConfiguration(t *testing.T) {
	t.Parallel()
	const configured = "bootstrap.invalid:9092"
	_, brokers := fake(t, kfake.NumBrokers(1))
	for _, cause := range []error{syscall.ECONNREFUSED, syscall.EHOSTUNREACH, os.ErrDeadlineExceeded, &net.DNSError{}} {
		o := publisher.Options{Brokers: []string{configured}}
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr != configured {
				return nil, cause
			}
			return new(net.Dialer).DialContext(ctx, network, brokers[0])
		}
		in, err := publisher.Inspect(t.Context(), o, nil)
		if err != nil {
			t.Fatal(err)
		}
		said := publisher.Explain(o, in.Brokers[0].Addr, in.Brokers[0].Err)
		if !strings.Contains(said, "advertised.listeners") || strings.Contains(said, "kafka.brokers") {
			t.Errorf("the advertised address: %s", said)
		}
		if said := publisher.Explain(o, configured, cause); strings.Contains(said, "advertises") {
			t.Errorf("the configured address: %s", said)
		}
	}
}
