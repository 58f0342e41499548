package publisher

import (
	"context"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/permission"
)

// ListTopics returns the sorted names of the topics that the user may see, without internal ones. It uses the
// connection settings of o and the first broker that responds. It blocks for the network.
func ListTopics(ctx context.Context, o Options) ([]string, error) {
	s, err := o.clientSettings()
	if err != nil {
		return nil, err
	}
	meta, err := s.metadata(ctx, sarama.NewMetadataRequest(s.version, nil))
	if err != nil {
		return nil, err
	}
	return permission.VisibleIn(meta), nil
}

// metadata returns the first response from a bootstrap address that lists brokers.
func (s *settings) metadata(ctx context.Context, req *sarama.MetadataRequest) (*sarama.MetadataResponse, error) {
	var meta *sarama.MetadataResponse
	link, failures := conn.DialFirst(ctx, &s.conn, controlReadTimeout, func(l *conn.Link) (err error) {
		meta, err = l.Broker.GetMetadata(req)
		if err == nil && len(meta.Brokers) == 0 {
			return conn.ErrNoBrokers
		}
		return err
	})
	if link == nil {
		return nil, conn.Merge(failures)
	}
	link.Close()
	return meta, nil
}
