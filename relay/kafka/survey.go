package kafka

import (
	"context"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/conn"
)

// This file looks for written topics that were deleted or re-created, also those that get no more records, or got their
// last from an earlier process.

// surveyRetry is the wait after a survey that has failed or has left something open.
const surveyRetry = time.Second

// surveyWanted receives when somebody waits for a survey. It is nil for a publisher that reports no losses.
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
		names = nil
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

	if err != nil || !p.reportReplaced(s.Compare(p.opts.Cluster.ID(), found), found) || !p.tails.upToDate(shown) {
		c.surveyAt, c.surveyFailed = time.Now().Add(surveyRetry), true
		return
	}
	s.Confirm()
	c.surveyAt, c.surveyFailed = time.Now().Add(refreshEvery), false
}

// shownTopics returns those of the named topics that Kafka shows, or all.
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

// reportReplaced reports the loss of topics that have another id now. It returns false if that is left to the refresh
// of one that is in use, which has more to do.
func (p *Publisher) reportReplaced(names []string, ids map[string]string) (reported bool) {
	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	reported = true
	for _, name := range names {
		if t := p.topics[name]; t != nil {
			p.scheduleRefreshLocked(t, 0)
			reported = false
		} else {
			p.reportDeletedLocked(name, ids[name])
		}
	}
	return reported
}
