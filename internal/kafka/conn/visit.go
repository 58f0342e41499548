package conn

import (
	"context"
	"slices"

	"github.com/IBM/sarama"
)

// VisitBrokers connects once to each bootstrap address and each advertised broker, and returns the result of Dial by
// address. It asks for the metadata of topic, which need not exist, to keep the response small.
func VisitBrokers(ctx context.Context, o Options, topic string) map[string]error {
	results := map[string]error{}
	for queue := slices.Clone(o.Bootstrap); len(queue) > 0; queue = queue[1:] {
		if _, visited := results[queue[0]]; visited {
			continue
		}
		link, err := Dial(ctx, &o, queue[0], watchRead, nil)
		if results[queue[0]] = err; err != nil {
			continue
		}

		if meta, err := link.Broker.GetMetadata(sarama.NewMetadataRequest(sarama.V3_7_0_0, []string{topic})); err == nil {
			for _, broker := range meta.Brokers {
				queue = append(queue, broker.Addr())
			}
		}
		link.Close()
	}
	return results
}
