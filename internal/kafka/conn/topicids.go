package conn

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"sync"
)

// maxTopicIDs bounds TopicIDs, which is part of every checkpoint.
const maxTopicIDs = 1000

// TopicIDs remembers which topics have acknowledged records, so that a later process can tell that one was deleted and
// created again. It keeps short digests. The zero value is ready, and safe for concurrent use.
type TopicIDs struct {
	mu      sync.Mutex
	cluster string
	ids     map[string]string // by the topic's name
	encoded string            // empty if it is outdated

	surveyed
}

func digest(text string) string { return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(text))) }

// Wrote notes that a topic has acknowledged records. It forgets the topics of any other cluster.
func (t *TopicIDs) Wrote(cluster, topic, id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cluster != digest(cluster) {
		t.reset(digest(cluster))
	}
	name := digest(topic)
	if id != "" && t.ids[name] == "" && len(t.ids) < maxTopicIDs {
		t.ids[name], t.encoded = digest(id), ""
	}
	if t.ids[name] != "" {
		t.names[name] = topic
	}
}

// reset forgets all topics. cluster is a digest. mu must be held.
func (t *TopicIDs) reset(cluster string) {
	t.cluster, t.ids, t.encoded = cluster, map[string]string{}, ""
	t.surveyed = surveyed{names: map[string]string{}, wanted: t.wanted}
}

// Replaced reports whether records were written to a topic of this name that had another id.
func (t *TopicIDs) Replaced(cluster, topic, id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.ids[digest(topic)]
	return t.cluster == digest(cluster) && id != "" && known != "" && known != digest(id)
}

// Lacks reports whether only other topics have acknowledged records. It is false if t is empty or full.
func (t *TopicIDs) Lacks(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.ids) > 0 && len(t.ids) < maxTopicIDs && t.ids[digest(topic)] == ""
}

// Forget removes a topic whose loss was reported.
func (t *TopicIDs) Forget(topic string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.ids, digest(topic))
	delete(t.names, digest(topic))
	delete(t.absent, digest(topic))
	t.encoded = ""
}

// State returns the argument of Load. It is empty if no topic is known.
func (t *TopicIDs) State() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.encoded == "" && len(t.ids) > 0 {
		fields := []string{t.cluster}
		for _, topic := range slices.Sorted(maps.Keys(t.ids)) {
			fields = append(fields, topic+"="+t.ids[topic])
		}
		t.encoded = strings.Join(fields, " ")
	}
	return t.encoded
}

// Load replaces all that t knows with a result of State.
func (t *TopicIDs) Load(state string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	cluster, topics, _ := strings.Cut(state, " ")
	t.reset(cluster)
	for field := range strings.FieldsSeq(topics) {
		if topic, id, ok := strings.Cut(field, "="); ok {
			t.ids[topic] = id
		}
	}
}
