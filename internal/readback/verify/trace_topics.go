package verify

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

// This file searches the rules' topics for records that cannot be built, because their rows are gone.

// recordsWithID returns the records that have s.ID in a header.
func (v *Verifier) recordsWithID(ctx context.Context, s outboxread.Selection) (found []TracedRecord, err error) {
	headers := v.IDHeaders
	if s.IDColumn != "" {
		headers = []string{s.IDColumn}
	}
	hasID := func(h *sarama.RecordHeader) bool {
		return string(h.Value) == s.ID && slices.Contains(headers, string(h.Key))
	}

	search := topicSearch{since: s.Since, hint: "--since makes this faster"}
	err = v.readRuleTopics(ctx, search, func(m *sarama.ConsumerMessage) {
		if len(found) < maxTraced && slices.ContainsFunc(m.Headers, hasID) {
			found = append(found, TracedRecord{Location: Location{m.Topic, m.Partition, m.Offset}})
		}
	})
	return found, err
}

// topicSearch says what to read of the rules' topics.
type topicSearch struct {
	since      time.Time
	hint       string                  // ends the announcement of a long read
	skipsTopic func(topic string) bool // may be nil
}

func (v *Verifier) readRuleTopics(ctx context.Context, s topicSearch, visit func(*sarama.ConsumerMessage)) error {
	topics, err := v.Cluster.Topics()
	if err != nil {
		return err
	}

	uses := v.Rows.Router.Topics()
	for _, name := range slices.Sorted(slices.Values(topics)) {
		ofRule := slices.ContainsFunc(uses, func(u router.TopicUse) bool {
			return u.Matches(name) || u.Matches(name+"~") // a column at the end of the template may be empty
		})
		skipped := s.skipsTopic != nil && s.skipsTopic(name)
		if strings.HasPrefix(name, "__") || !ofRule || skipped {
			continue
		}
		v.Progress.Begin("searching topic " + name)
		partitions, err := v.Cluster.Partitions(ctx, name)
		if err != nil {
			return err
		}
		parts, err := v.offsetsSince(ctx, map[string]int32{name: partitions}, s.since.UnixMilli())(name)
		if err != nil {
			return err
		}

		var offsets int64
		for _, p := range parts {
			offsets += p.end - p.recentFrom
		}
		if offsets >= minOffsetsToAnnounce {
			v.Progress.Announce("searching topic %s, about %d records; %s", name, offsets, s.hint)
		}

		for n := range partitions {
			p := parts[n]
			err = v.Cluster.Read(ctx, name, n, p.recentFrom, p.end, func(m *sarama.ConsumerMessage) error {
				v.Progress.Count()
				visit(m)
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
