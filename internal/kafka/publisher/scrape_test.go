package publisher_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/router"
)

// idlePublisher returns a publisher that is not running. It takes records, and meets their topics, all the same.
func idlePublisher(t *testing.T, reg prometheus.Registerer) *publisher.Publisher {
	t.Helper()
	p, err := publisher.New(publisher.Options{
		Brokers: []string{"unused:9092"}, Registerer: reg, TopicsLimit: 5000, Window: 1 << 30,
	}, publisher.IgnoringHooks())
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// meetTopics publishes a record to each of some new topics, and fails the test if that stops making progress.
func meetTopics(t *testing.T, p *publisher.Publisher, from, to int) {
	t.Helper()
	met := make(chan error)
	go func() {
		defer close(met)
		for i := from; i < to; i++ {
			met <- p.Publish(t.Context(), &router.Record{Topic: fmt.Sprint("t", i)}, uint64(i))
		}
	}()
	for i := from; i < to; i++ {
		select {
		case err := <-met:
			if err != nil {
				t.Fatal(err)
			}
		case <-time.After(patience):
			t.Fatalf("the publisher froze at topic %d", i)
		}
	}
}

// collectors is a Registerer that keeps what it is given.
type collectors struct {
	prometheus.Registerer
	all []prometheus.Collector
}

func (c *collectors) Register(one prometheus.Collector) error {
	c.all = append(c.all, one)
	return nil
}

// A registry may stop reading a collector's metrics while it waits for a gauge that takes the publisher's lock.
func TestNewTopicDoesNotWaitForAScrape(t *testing.T) {
	t.Parallel()
	var reg collectors
	p := idlePublisher(t, &reg)
	meetTopics(t, p, 0, 2)
	for i, c := range reg.all {
		metrics := make(chan prometheus.Metric)
		go func() {
			defer close(metrics)
			c.Collect(metrics)
		}()
		<-metrics
		meetTopics(t, p, 2+i, 3+i)
		for range metrics { //nolint:revive // lets the collector finish
		}
	}
}

func TestManyNewTopicsDuringScrapesDoNotFreezeThePublisher(t *testing.T) {
	t.Parallel()
	reg := prometheus.NewRegistry()
	p := idlePublisher(t, reg)
	done := make(chan struct{})
	var scrapers sync.WaitGroup
	scraped := make(chan struct{}, 1)
	for range 2 {
		scrapers.Go(func() {
			for {
				if _, err := reg.Gather(); err != nil {
					t.Error(err)
				}
				select {
				case <-done:
					return
				case scraped <- struct{}{}:
				default:
				}
			}
		})
	}
	for from := 0; from < 5000; from += 250 {
		meetTopics(t, p, from, from+250)
		select {
		case <-scraped: // so that the topics are spread over many scrapes
		case <-time.After(patience):
			t.Fatal("the scrapes froze")
		}
	}
	close(done)
	scrapers.Wait()
}
