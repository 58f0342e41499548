package publisher

import (
	"context"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

// A topic that is deleted and created again loses its records. If the relay sends nothing more to that topic, no
// response reveals the loss. The survey therefore compares the ids of all written topics with Kafka's, including the
// topics that only an earlier process wrote to.

// surveyRetry is the wait after a survey that could not be confirmed.
const surveyRetry = time.Second

// surveyWanted returns a channel that receives when another component waits for a survey. It returns nil for a
// publisher that reports no losses.
func (c *control) surveyWanted() <-chan struct{} {
	if !c.p.opts.reportsLosses {
		return nil
	}
	return c.p.opts.Cluster.Topics.SurveyWanted()
}

// survey compares the written topics with Kafka's, if that is due. A failure must not delay the requests that records
// wait for, so it only postpones the next survey.
func (c *control) survey(ctx context.Context) {
	p := c.p
	if !p.opts.reportsLosses || time.Now().Before(c.surveyAt) {
		return
	}

	s := p.opts.Cluster.Topics.BeginSurvey()
	names := s.Names
	if s.All {
		names = nil // asks for all topics
	}

	var shown map[string]*sarama.TopicMetadata
	var err error
	if s.All || len(names) > 0 {
		shown, err = c.shownTopics(ctx, names)
	}
	found := map[string]string{}
	for name, m := range shown {
		found[name] = idOf(m)
	}

	// The cleanup deletes rows once a survey is confirmed. So every re-created topic must have been reported, and the ends
	// of the partitions must have been checked since their last elections.
	allReported := err == nil && p.reportRecreated(s.Compare(p.opts.Cluster.ID(), found), found)
	if !allReported || !p.tails.ensureChecked(shown) {
		c.surveyAt, c.surveyFailed = time.Now().Add(surveyRetry), true
		return
	}
	s.Confirm()
	c.surveyAt, c.surveyFailed = time.Now().Add(refreshEvery), false
}

// shownTopics returns the metadata of the named topics that exist and that the user may see. Without names, it returns
// all such topics.
func (c *control) shownTopics(ctx context.Context, names []string) (map[string]*sarama.TopicMetadata, error) {
	found := map[string]*sarama.TopicMetadata{}
	err := c.call(ctx, func(b *sarama.Broker) error {
		resp, err := b.GetMetadata(sarama.NewMetadataRequest(c.p.opts.version, names))
		if err != nil {
			return err
		}
		if len(resp.Brokers) == 0 {
			return conn.ErrNoBrokers
		}
		for _, m := range resp.Topics {
			if !isHidden(m) {
				found[m.Name] = m
			}
		}
		return nil
	})
	return found, err
}

// reportRecreated reports the loss of the named topics, which were re-created with the given ids. A topic that is in
// use is left to its next refresh, which also has to move its waiting records. reportRecreated then returns false.
func (p *Publisher) reportRecreated(names []string, ids map[string]string) (reported bool) {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	reported = true
	for _, name := range names {
		if t := p.topics[name]; t != nil {
			p.scheduleRefreshLocked(t, 0)
			reported = false
		} else {
			p.reportLostTopicLocked(name, ids[name])
		}
	}
	return reported
}
