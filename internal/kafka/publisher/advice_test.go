package publisher

import (
	"strings"
	"testing"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/problem"
)

func settingsOf(t *testing.T, o Options) *settings {
	t.Helper()
	s, err := o.clientSettings()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestAMissingTopicIsCreatedAsTheChecklistSays(t *testing.T) {
	t.Parallel()
	s := settingsOf(t, Options{
		Brokers: []string{"k:9092"}, CreateTopics: CreateTopics{Partitions: 6},
		Relay: admin.Relay{DeadLetterTopics: []string{"dead"}},
	})
	for _, c := range []struct {
		topic   string
		brokers int
		want    string
	}{
		{"rows", 0, "--partitions 6"},
		{"rows", 1, "--partitions 6 --replication-factor 1"},
		{"rows", 3, "--replication-factor 3 --config min.insync.replicas=2"},
		{"rows", 9, "--replication-factor 3 --config min.insync.replicas=2"},
		{"dead", 3, "min.insync.replicas=2 --config retention.ms=2592000000 --config max.message.bytes=8388608"},
	} {
		p := s.stallProblem(Stall{Topic: c.topic, Reason: StallMissing}, s.conn.Commands(s.Brokers), c.brokers)
		if command := p.Steps[0].Command; !strings.HasSuffix(command, c.want) {
			t.Errorf("topic %s on %d brokers: got %q, want it to end with %q", c.topic, c.brokers, command, c.want)
		}
	}
}

// The relay stops reading at a poison record, unlike at any other stall.
func TestAPoisonRecordStopsAllTopics(t *testing.T) {
	t.Parallel()
	p := new(settings).stallProblem(Stall{Topic: "rows", Reason: StallPoison}, admin.Commands{}, 1)
	if flow := p.Impact(nil)[0]; !strings.Contains(flow, "new rows of all topics wait") {
		t.Errorf("its impact is %q", flow)
	}
}

func TestAnOversizedRowIsNotBlamedOnTheBrokersBeforeItsHalt(t *testing.T) {
	t.Parallel()
	stalled := new(settings).stallProblem(Stall{Topic: "rows", Reason: StallPoison}, admin.Commands{}, 1)
	if steps := problem.List("relay", []problem.Problem{stalled})[0].Steps; strings.Contains(steps.Line(), "brokers") {
		t.Errorf("the steps are %q", steps.Line())
	}
}
