package start

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/snapshot"
	"outbox-relay/router"
)

// lastRecord is a record near the end of a partition that was made from a binlog row, or by a snapshot.
type lastRecord struct {
	topic     string
	templated bool      // no rule has the topic's name in full
	position  string    // of its row
	gtid      gtid.GTID // zero for a snapshot
	time      time.Time
	id        string // empty without such a header

	// anonymous is set if the position does not identify a server. Only such a record has a content.
	anonymous bool
	content   [sha256.Size]byte // from contentOf
}

// readLastRecords visits up to depth records at the end of each partition of the rules' topics. It goes on after a
// topic that it cannot read.
func readLastRecords(ctx context.Context, cfg *config.Config, depth int64, visit func(lastRecord)) error {
	rules, err := router.New(setup.Routes(cfg))
	if err != nil {
		return err
	}
	cluster, err := kafkaread.Connect(ctx, cfg.Kafka.Brokers, setup.KafkaConn(cfg))
	if err != nil {
		return err
	}
	defer cluster.Close()
	topics, err := cluster.Topics()
	uses, reserved, ids := rules.Topics(), setup.Routes(cfg).Reserved, inspect.IDHeaders(cfg)
	for _, topic := range topics {
		_, own := reserved[topic]
		if own || ctx.Err() != nil || !slices.ContainsFunc(uses, func(u router.TopicUse) bool { return u.Matches(topic) }) {
			continue
		}
		templated := !slices.ContainsFunc(uses, func(u router.TopicUse) bool { return u.Topic == topic })
		err = errors.Join(err, readEnds(ctx, cluster, topic, depth, func(m *sarama.ConsumerMessage) error {
			if r, ok := lastRecordOf(m, ids); ok {
				r.topic, r.templated, r.time = topic, templated, m.Timestamp
				visit(r)
			}
			return nil
		}))
	}
	return err
}

func readEnds(
	ctx context.Context, cluster *kafkaread.Cluster, topic string, depth int64, visit func(*sarama.ConsumerMessage) error,
) error {
	n, err := cluster.Partitions(ctx, topic)
	if err != nil || n == 0 {
		return err
	}
	ends, err := cluster.Offsets(ctx, topic, n, sarama.OffsetNewest)
	if err != nil || slices.Max(ends) == 0 {
		return err
	}
	oldest, err := cluster.Offsets(ctx, topic, n, sarama.OffsetOldest)
	if err != nil {
		return err
	}
	ranges := make([]kafkaread.Range, n)
	for i, end := range ends {
		ranges[i] = kafkaread.Range{From: max(oldest[i], end-depth), End: end}
	}
	_, err = cluster.ReadAll(ctx, topic, ranges, visit)
	return err
}

func lastRecordOf(m *sarama.ConsumerMessage, idHeaders []string) (r lastRecord, ok bool) {
	for _, h := range m.Headers {
		switch name := string(h.Key); {
		case name == router.PositionHeader:
			r.position = string(h.Value)
		case slices.Contains(idHeaders, name):
			r.id = string(h.Value)
		}
	}

	g, _, logged := poison.ParsePosition(r.position)
	switch {
	case strings.HasPrefix(r.position, snapshot.PositionPrefix):
		r.anonymous = true
	case !logged:
		return r, false
	default:
		r.gtid, r.anonymous = g, g.UUID.Kind() == gtid.KindFile // every server has the same offsets
	}
	if r.anonymous {
		r.content = contentOf(m.Topic, r.id, m.Key, m.Value)
	}
	return r, !r.anonymous || r.id != ""
}
