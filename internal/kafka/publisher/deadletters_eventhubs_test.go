package publisher_test

import (
	"context"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

func TestRedriveKeepsItsOffsetOnEventHubs(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "dead"))

	// The name has the text that sarama looks for. It is never resolved.
	o := publisher.Options{Brokers: []string{"x.servicebus.windows.net.invalid:9093"}}
	o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, brokers[0])
	}
	letters, err := publisher.OpenLetters(t.Context(), o, "dead", "redrive")
	sandbox.Require(t, err)
	defer letters.Close()

	sandbox.Require(t, letters.Annotate(0, 0, "seen"))
	if places, err := letters.Places(t.Context()); err != nil || places[0].Note != "seen" {
		t.Errorf("got %+v, %v", places, err)
	}
}
