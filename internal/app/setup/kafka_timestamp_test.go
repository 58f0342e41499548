package setup

import (
	"testing"

	"outbox-relay/config"
)

// A repair can build a record with earlier rules, of which there were more.
func TestARecordOfARemovedRuleGetsTheTimeOfPublishing(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Tables: []config.Table{{}}}
	cfg.Kafka.Timestamp = config.TimestampPublish
	if !KafkaOptions(cfg).PublishTime(1) {
		t.Error("it keeps its commit time")
	}
}
