package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/newtopic"
)

// creationTime is how long a topic that the publisher creates may be missing before it stalls. A refusal stalls it at
// once.
const creationTime = 10 * time.Second

// noteAbsentLocked records that a topic is missing from the metadata. If it is going to be created, it gets
// creationTime to appear.
func (p *Publisher) noteAbsentLocked(t *topic, now time.Time) {
	creates := p.opts.CreateTopics.Enabled || p.opts.CreateTopics.ByBroker
	if creates && !t.isCheckpoint && !t.absent {
		t.creationDeadline = now.Add(creationTime)
	}
	t.absent = true
}

func (t *topic) beingCreated(now time.Time) bool { return now.Before(t.creationDeadline) }

// create creates the topics that a metadata response reports as missing, if the options allow it. A failed attempt is
// repeated at the topic's next refresh. The checkpoint topic is left to its store, which knows the settings it needs.
// An idle topic stays deleted.
func (c *control) create(ctx context.Context, meta *sarama.MetadataResponse) error {
	p := c.p
	var missing []string
	p.mu.Lock()
	for _, m := range meta.Topics {
		if t := p.topics[m.Name]; t != nil && !t.isCheckpoint && !t.idle() && m.Err == sarama.ErrUnknownTopicOrPartition {
			missing = append(missing, m.Name)
		}
	}
	p.mu.Unlock()
	switch {
	case len(missing) == 0:
	case p.opts.CreateTopics.Enabled:
		return c.createTopics(ctx, missing)
	case p.opts.CreateTopics.ByBroker:
		return c.autoCreate(ctx, missing)
	}
	return nil
}

// createTopics creates topics with the settings in Options.CreateTopics. A topic that cannot be created stalls.
func (c *control) createTopics(ctx context.Context, names []string) error {
	p := c.p
	details := make(map[string]*sarama.TopicDetail)
	for _, name := range names {
		details[name] = p.opts.CreateTopics.detail()
	}
	req := sarama.NewCreateTopicsRequest(p.opts.version, details, controlReadTimeout/2, false)
	var results map[string]*sarama.TopicError
	err := c.call(ctx, func(b *sarama.Broker) (err error) {
		results, err = newtopic.Create(b, p.opts.version, req)
		return err
	})

	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	if err != nil {
		for _, name := range names {
			p.stallTopicLocked(p.topics[name], StallCreation, err, time.Now())
		}
		if errors.Is(err, sarama.ErrUnsupportedVersion) {
			return nil
		}
		return fmt.Errorf("creating topics: %w", err)
	}

	for name, e := range results {
		t := p.topics[name]
		if t == nil {
			continue
		}
		switch e.Err {
		case sarama.ErrNoError:
			p.opts.Logger.Info("topic created", "topic", name)
			fallthrough
		case sarama.ErrTopicAlreadyExists:
			t.failures = 0
			p.scheduleRefreshLocked(t, minRefreshInterval)
		case sarama.ErrNotController: // brokers in ZooKeeper mode do not forward the request
			c.disconnect()
			p.scheduleRefreshLocked(t, minRefreshInterval)
		default:
			p.stallTopicLocked(t, StallCreation, e, time.Now())
		}
	}
	return nil
}

// autoCreate triggers the broker's auto-creation. The next refresh shows whether it worked.
func (c *control) autoCreate(ctx context.Context, names []string) error {
	p := c.p
	req := sarama.NewMetadataRequest(p.opts.version, names)
	req.AllowAutoTopicCreation = true
	var resp *sarama.MetadataResponse
	err := c.call(ctx, func(b *sarama.Broker) (err error) {
		resp, err = b.GetMetadata(req)
		return err
	})
	if err != nil {
		return fmt.Errorf("creating topics: %w", err)
	}
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	for _, m := range resp.Topics {
		switch m.Err {
		case sarama.ErrNoError, sarama.ErrLeaderNotAvailable, sarama.ErrUnknownTopicOrPartition:
		default:
			if t := p.topics[m.Name]; t != nil {
				p.stallTopicLocked(t, StallCreation, m.Err, time.Now())
			}
		}
	}
	return nil
}

func (c CreateTopics) detail() *sarama.TopicDetail {
	d := &sarama.TopicDetail{NumPartitions: c.Partitions, ReplicationFactor: c.ReplicationFactor}
	if len(c.Configs) > 0 {
		d.ConfigEntries = make(map[string]*string, len(c.Configs))
		for k, v := range c.Configs {
			d.ConfigEntries[k] = &v
		}
	}
	return d
}
