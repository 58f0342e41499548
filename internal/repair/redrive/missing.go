package redrive

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/kafka"
)

// maxNamed bounds the dead letters that a MissingTopicError names.
const maxNamed = 500

// MissingTopicError reports the dead letters that stay pending because their topics do not exist. Those of other
// topics were published.
type MissingTopicError struct {
	Count     int
	Topics    []string // of Locations
	Locations []string // of the first ones
}

func (e *MissingTopicError) Error() string {
	return fmt.Sprintf("%s pending: the topics %q do not exist, or ACLs hide them",
		quote.Counted(e.Count, "dead letter stays", "dead letters stay"), e.Topics)
}

// missingTopics finds the dead letters that a run steps over. The zero value finds none.
type missingTopics struct {
	existing []string // sorted
	found    MissingTopicError
}

// missingTopics lists the topics once, so that no dead letter overtakes another one of a topic that appears later.
func (q *Queue) missingTopics(ctx context.Context) (missingTopics, error) {
	if create := q.o.Kafka.CreateTopics; create.Enabled || create.ByBroker {
		return missingTopics{}, nil
	}
	existing, err := kafka.ListTopics(ctx, q.o.Kafka)
	return missingTopics{existing: existing}, err
}

// holds reports whether a publishable dead letter has to wait for its topic, and counts it if so.
func (m *missingTopics) holds(e *Entry) bool {
	_, exists := slices.BinarySearch(m.existing, e.Topic)
	if exists || m.existing == nil {
		return false
	}
	m.found.Count++
	if m.found.Count <= maxNamed {
		m.found.Locations = append(m.found.Locations, e.Location.String())
		if !slices.Contains(m.found.Topics, e.Topic) {
			m.found.Topics = append(m.found.Topics, e.Topic)
		}
	}
	return true
}

func (m *missingTopics) err() error {
	if m.found.Count == 0 {
		return nil
	}
	return &m.found
}
