package verify

import (
	"errors"
	"strings"
	"testing"

	"outbox-relay/internal/kafka/kafkaread"
)

func TestARowInFlightShowsWhyItIsWaiting(t *testing.T) {
	exists := kafkaread.Topic{Partitions: 1}
	for name, c := range map[string]struct {
		topic topic
		want  string
	}{
		"missing":    {topic{name: "oder", isStalled: true}, "waiting for topic oder, which does not exist"},
		"stalled":    {topic{name: "order", Topic: exists, isStalled: true}, "waiting for topic order, which is stalled"},
		"healthy":    {topic{name: "order", Topic: exists}, detailNotMarked},
		"unreadable": {topic{name: "order", deniedErr: errors.New("denied")}, detailNotMarked},
		"no topic":   {topic{}, detailNotMarked},
	} {
		j := bareRun(Request{}).newJoiner(t.Context())
		status, detail := j.explainAbsence(&entry{state: awaitsPolling}, &c.topic)
		if status != InFlight || !strings.Contains(detail, c.want) {
			t.Errorf("%s: got %v: %s, want %q", name, status, detail, c.want)
		}
	}
}
