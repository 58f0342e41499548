package verify

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

func TestARowWaitsIfAnyVersionOfTheRulesSendsItToAStalledTopic(t *testing.T) {
	const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562:"
	read, _ := gtid.ParseSet(server + "1-9")
	stored := &checkpoint.Checkpoint{Stalled: &checkpoint.Stalled{
		Through: read, Waiting: []checkpoint.WaitingTopics{{Topics: []string{"oder", ""}}},
	}}
	sentTo := func(topic string) expectedRecord { return expectedRecord{rec: router.Record{Topic: topic}} }
	ignored := expectedRecord{routing: matchesNoRule}

	for name, c := range map[string]struct {
		today, earlier expectedRecord
		waits          bool
	}{
		"today's topic is stalled":      {sentTo("oder"), sentTo("order"), true},
		"the earlier topic is stalled":  {sentTo("order"), sentTo("oder"), true},
		"neither topic is stalled":      {sentTo("order"), sentTo("refund"), false},
		"earlier rules ignored the row": {sentTo("order"), ignored, false},
	} {
		d := expectedSet{expectedRecord: c.today, alternatives: []expectedRecord{c.earlier}}
		waits := d.switchToWaitingRecord(&outboxread.Row{Position: []byte(server + "3")}, stored)
		if waits != c.waits || waits && d.rec.Topic != "oder" {
			t.Errorf("%s: got %t and topic %q", name, waits, d.rec.Topic)
		}
	}
}
