package publisher

import (
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem/loss"
)

// A confirmed survey lets the cleanup delete rows.
func TestASurveyIsConfirmedOnlyIfItLeavesNothingOpen(t *testing.T) {
	for name, c := range map[string]struct {
		code                                       sarama.KError
		noBrokers, recreated, inUse, early, silent bool
		confirmed, lacks                           bool
		losses                                     int
	}{
		"the topic is the same":         {confirmed: true},
		"it was deleted":                {code: sarama.ErrUnknownTopicOrPartition, confirmed: true, lacks: true},
		"it is denied":                  {code: sarama.ErrTopicAuthorizationFailed, confirmed: true, lacks: true},
		"it was re-created":             {recreated: true, confirmed: true, losses: 1},
		"that loss is not yet reported": {recreated: true, inUse: true, lacks: true},
		"the broker is starting":        {noBrokers: true},
		"the survey is not due":         {early: true},
		"nobody would hear of a loss":   {silent: true},
	} {
		t.Run(name, func(t *testing.T) {
			broker, written := sarama.NewMockBroker(t, 1), sarama.Uuid{1}
			defer broker.Close()
			parts := []*sarama.PartitionMetadata{{Replicas: []int32{1}, Isr: []int32{1}, OfflineReplicas: []int32{}}}
			shown := &sarama.TopicMetadata{Name: "t", Uuid: written, Err: c.code, Partitions: parts}
			if c.recreated {
				shown.Uuid = sarama.Uuid{2}
			}
			metadata := &sarama.MetadataResponse{Version: 10, Topics: []*sarama.TopicMetadata{shown}}
			if !c.noBrokers {
				metadata.AddBroker(broker.Addr(), 1)
			}
			atLogin := sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1)
			const metadataKey = 3
			versions := []sarama.ApiVersionsResponseKey{{ApiKey: metadataKey, MaxVersion: 10}}
			broker.SetHandlerByMap(map[string]sarama.MockResponse{
				"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys(versions),
				"MetadataRequest":    sarama.NewMockSequence(atLogin, metadata),
			})

			losses := 0
			hooks := IgnoringHooks()
			if !c.silent {
				hooks.Lost = func(loss.Loss) { losses++ }
			}
			p, err := New(Options{Brokers: []string{broker.Addr()}}, hooks)
			if err != nil {
				t.Fatal(err)
			}
			defer p.control.disconnect()
			p.opts.Cluster.Topics.Wrote(p.opts.Cluster.ID(), "t", string(written[:]))
			if c.inUse {
				p.topicLocked("t")
			}
			if c.early {
				p.control.surveyAt = time.Now().Add(time.Hour)
			}

			for range 2 {
				p.control.survey(t.Context())
				confirmed, lacks := p.opts.Cluster.Topics.Surveyed(time.Time{})
				if confirmed != c.confirmed || lacks != c.lacks || losses != c.losses {
					t.Errorf("confirmed: %t, a topic is absent: %t, %d losses", confirmed, lacks, losses)
				}
			}
		})
	}
}

func TestAnOffsetThatGoesBackIsReportedAsALoss(t *testing.T) {
	for name, c := range map[string]struct {
		offset        int64
		topicID       string
		gap, accepted bool
		losses        int
	}{
		"it is the next":                    {5, "", false, true, 0},
		"a duplicate has none":              {-1, "", false, true, 0},
		"the topic may have been replaced":  {4, "", false, false, 1},
		"no offset rules out a gap":         {-1, "", true, true, 1},
		"the topic was addressed by its id": {4, "id", false, true, 1},
	} {
		p, known := knownTopic(t, 1)
		known.parts[0].nextOffset, known.parts[0].sequenceGap = 5, c.gap
		got := p.acceptOffsetLocked(known.parts[0], &batch{count: 1, topicID: c.topicID}, c.offset)
		if got != c.accepted || len(p.losses) != c.losses {
			t.Errorf("%s: the batch is acknowledged: %t, with %d losses", name, got, len(p.losses))
		}
	}
}
