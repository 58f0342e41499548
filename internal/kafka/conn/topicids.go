package conn

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// maxTopicIDs bounds TopicIDs, which is part of every checkpoint.
const maxTopicIDs = 1000

// TopicIDs remembers which topics have acknowledged records, so that a later process can tell that one was deleted and
// created again. It keeps short digests. The zero value is ready, and safe for concurrent use.
type TopicIDs struct {
	mu      sync.Mutex
	cluster string
	ids     map[string]string // by the topic's name; empty if the brokers report none
	encoded string            // empty if it is outdated
	ends    map[string]Ends   // by topic; they are not stored, and outlast Load

	unreported               int // calls of Freeze without their Thaw
	frozenIDs, frozenOffsets string

	sampled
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
	known, written := t.ids[name]
	if !written && len(t.ids) >= maxTopicIDs {
		return
	}

	t.names[name] = topic
	if id != "" && known == "" {
		t.ids[name], t.encoded = digest(id), ""
	} else if !written {
		t.ids[name], t.encoded = "", ""
	}
}

// Names returns the written topics whose names are known. A checkpoint has no names.
func (t *TopicIDs) Names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.names))
}

// reset forgets all topics. cluster is a digest. mu must be held.
func (t *TopicIDs) reset(cluster string) {
	t.cluster, t.ids, t.encoded = cluster, map[string]string{}, ""
	t.bounds = map[PartitionKey]bound{}
	t.surveyed = surveyed{names: map[string]string{}, wanted: t.wanted}
}

// Replaced reports whether records were written to a topic of this name that had another id.
func (t *TopicIDs) Replaced(cluster, topic, id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.ids[digest(topic)]
	return t.cluster == digest(cluster) && id != "" && known != "" && known != digest(id)
}

// Unwritten reports whether the topic has acknowledged no records, or has been forgotten since. It is false if t is
// full, and on brokers without ids, whose topics earlier releases did not note.
func (t *TopicIDs) Unwritten(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	identified := !slices.Contains(slices.Collect(maps.Values(t.ids)), "")
	return identified && len(t.ids) < maxTopicIDs && t.ids[digest(topic)] == ""
}

// Lacks is like Unwritten, but is false if t is empty, as it is for a checkpoint of a release that noted no topics.
func (t *TopicIDs) Lacks(topic string) bool { return t.State() != "" && t.Unwritten(topic) }

// Forget removes a topic that is retired, or whose loss is about to be reported. Deleting waits for the next survey.
func (t *TopicIDs) Forget(topic string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, written := t.ids[digest(topic)]; !written {
		return
	}

	t.confirmed = time.Time{}
	delete(t.ids, digest(topic))
	delete(t.names, digest(topic))
	delete(t.absent, digest(topic))
	maps.DeleteFunc(t.bounds, func(key PartitionKey, _ bound) bool { return key.topic == digest(topic) })
	t.encoded = ""
}

// Freeze keeps the results of State and Offsets as they are until Thaw. A publisher drops the evidence of a loss before
// it can report it, and no checkpoint may lack both.
func (t *TopicIDs) Freeze() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreported == 0 {
		t.frozenIDs, t.frozenOffsets = t.encodeIDs(), t.encodeOffsets()
	}
	t.unreported++
}

// Thaw ends one Freeze.
func (t *TopicIDs) Thaw() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unreported--
}

// State returns the argument of Load. It is empty if no topic is known.
func (t *TopicIDs) State() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreported > 0 {
		return t.frozenIDs
	}
	return t.encodeIDs()
}

func (t *TopicIDs) encodeIDs() string {
	if t.encoded == "" && len(t.ids) > 0 {
		fields := []string{t.cluster}
		for _, topic := range slices.Sorted(maps.Keys(t.ids)) {
			// A topic without an id is stored without "=".
			fields = append(fields, strings.TrimSuffix(topic+"="+t.ids[topic], "="))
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
		topic, id, _ := strings.Cut(field, "=")
		t.ids[topic] = id
	}
}
