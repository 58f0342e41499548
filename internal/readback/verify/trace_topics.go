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

// A comparison normally builds a row's record, and so knows which topic to read. This file handles the two cases in
// which that is impossible, by scanning every topic that a rule could publish to. Trace looks for the records of an id
// whose row is gone. The comparison looks for the record of a corrected row that was deleted, whose topic is unknown.

// recordsWithID returns up to maxTraced records that have s.ID in an id header, or if there are none, as their key. If
// s.IDColumn names another column than id, it checks only the header with that name.
func (v *Verifier) recordsWithID(ctx context.Context, s outboxread.Selection) (found []TracedRecord, err error) {
	headers := append([]string{"idempotency_key"}, v.IDHeaders...)
	if s.IDColumn != "" && s.IDColumn != "id" {
		headers = []string{s.IDColumn}
	}
	hasID := func(h *sarama.RecordHeader) bool {
		return string(h.Value) == s.ID && slices.Contains(headers, string(h.Key))
	}

	search := topicSearch{since: s.Since, hint: "--since makes this faster"}
	var withKey []TracedRecord
	err = v.readRuleTopics(ctx, search, func(m *sarama.ConsumerMessage) {
		switch {
		case len(found) < maxTraced && slices.ContainsFunc(m.Headers, hasID):
			found = append(found, TracedRecord{Location: *locateRecord(0, m).inTopic(m.Topic)})
		case len(withKey) < maxTraced && s.IDColumn == "" && string(m.Key) == s.ID:
			withKey = append(withKey, TracedRecord{Location: *locateRecord(0, m).inTopic(m.Topic), IsKey: true})
		}
	})
	if len(found) == 0 {
		return withKey, err
	}
	return found, err
}

// topicSearch says which records readRuleTopics reads.
type topicSearch struct {
	since      time.Time               // older records are not read
	hint       string                  // is appended to the message that announces a long read
	skipsTopic func(topic string) bool // reports whether to leave a topic out; may be nil
}

// readRuleTopics calls visit for the records of each existing topic that matches the topic template of a rule. It
// leaves out Kafka's internal topics, whose names begin with "__".
func (v *Verifier) readRuleTopics(ctx context.Context, s topicSearch, visit func(*sarama.ConsumerMessage)) error {
	topics, err := v.Cluster.Topics()
	if err != nil {
		return err
	}

	uses := v.Rows.Router.Topics()
	for _, name := range slices.Sorted(slices.Values(topics)) {
		ofRule := slices.ContainsFunc(uses, func(u router.TopicUse) bool {
			// Matches requires at least one character for each column in the template. A column at the end of the template may
			// be empty, so also try the name with an arbitrary character appended.
			return u.Matches(name) || u.Matches(name+"~")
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
		// For each partition, get the offsets from the first record at or after s.since (recentFrom) to the end.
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
