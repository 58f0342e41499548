package e2e

import (
	"errors"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// setDistance adds a round trip between every broker and its clients, which include the campaign's own consumers.
// Replication is not delayed. A round trip of zero changes nothing, and needs no proxies.
func setDistance(k *sandbox.Kafka, roundTrip time.Duration) error {
	if roundTrip == 0 {
		return nil
	}
	if roundTrip < 0 {
		return errors.New("the distance must not be negative")
	}

	for i := range k.Addrs() {
		proxy := k.Broker(i + 1).Proxy()
		if proxy == nil {
			return errors.New("a distance needs brokers that were started with KafkaOptions.Proxied")
		}
		proxy.Delay(roundTrip / 2)
	}
	return nil
}
