package compat

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// oneTopicWithoutID matches the digests of a cluster and of a topic's name, without "=" and an id.
var oneTopicWithoutID = regexp.MustCompile(`^[0-9a-f]{8} [0-9a-f]{8}$`)

// Topics without ids have no format version. A build that dropped one would not notice that it is gone, and would
// delete its rows.
func TestTopicsWithoutIDsSurviveAnUpgradeAndARollback(t *testing.T) {
	t.Parallel()
	since(t, seventh)
	withoutIDs := sandbox.RunKafka(t, sandbox.KafkaWithoutTopicIDs())

	eachDirectionAndStore(t, seventh, func(t *testing.T, from, to *build, store string) {
		s := newSite(t)
		s.moveTo(withoutIDs)
		catchUp := []string{"run", "--until-caught-up", store}
		run(t, s.dir, from.binary, catchUp...)
		s.insert(`('a', 'Placed', '1')`)
		run(t, s.dir, from.binary, catchUp...)
		before := s.loadCheckpoint(store)
		if !oneTopicWithoutID.MatchString(before.TopicIDs) {
			t.Fatalf("%s has stored the topics %q, want one without an id", from.name, before.TopicIDs)
		}

		s.sql("CREATE TABLE moves_the_position (id INT)")
		run(t, s.dir, to.binary, catchUp...)
		after := s.loadCheckpoint(store)
		if after.Instance == before.Instance {
			t.Fatalf("%s has not saved the checkpoint", to.name)
		}
		kittest.Equal(t, after.TopicIDs, before.TopicIDs)
	})
}

// The topics are a string to the checkpoint, so TestCheckpointVersions does not show that they can be read.
func TestAStoredTopicWithoutAnIDIsMissedWhenItIsGone(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("testdata/checkpoint-v8-topics.json")
	must(t, err)
	c, err := checkpoint.Unmarshal(stored, "orders")
	must(t, err)

	var topics conn.TopicIDs
	topics.Load(c.TopicIDs)
	kittest.Equal(t, topics.State(), c.TopicIDs)

	survey := topics.BeginSurvey()
	survey.Compare(c.KafkaCluster, nil)
	survey.Confirm()
	kittest.Equal(t, topics.Absent("orders"), true)
}

// moveTo creates the site's topics on another cluster, and names that in the configuration.
func (s *site) moveTo(k *sandbox.Kafka) {
	s.t.Helper()
	for _, topic := range []string{s.topic, s.dead} {
		must(s.t, k.CreateTopic(s.t.Context(), topic, 1, 0, nil))
	}

	file := filepath.Join(s.dir, "outbox-relay.yaml")
	text, err := os.ReadFile(file)
	must(s.t, err)
	moved := strings.Replace(string(text), sandbox.SharedKafka(s.t).Addrs()[0], k.Addrs()[0], 1)
	must(s.t, os.WriteFile(file, []byte(moved), 0o600))
}
