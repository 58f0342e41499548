package conn

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// This file keeps how far some partitions were written, so that a later process can tell that Kafka has lost records.
//
// For example, a checkpoint says that partition 0 of orders has acknowledged the offsets below 7. Offsets are never
// used twice, not even those of an aborted transaction. So if the next process gets offset 5 there, the partition was
// truncated. An outdated bound is only too low, and cannot cause a false alarm. A sample of partitions is enough,
// because one truncation puts all topics in doubt.

// With these two, a stored bound has at most 30 bytes, and all of them have less than 4 kB.
const (
	maxOffsets = 128
	offsetBase = 36
)

// PartitionKey identifies a partition in a checkpoint. Its length does not depend on the topic's name.
type PartitionKey struct{ topic, index string }

// KeyOf returns the key of a partition.
func KeyOf(topic string, index int32) PartitionKey {
	return PartitionKey{digest(topic), strconv.FormatInt(int64(index), offsetBase)}
}

// bound is a lower bound of a partition's end.
type bound struct {
	offset int64
	order  uint64 // a higher one was noted later
}

// sampled is the part of TopicIDs that has the bounds. They are dropped with the id of their topic or cluster.
type sampled struct {
	bounds map[PartitionKey]bound
	notes  uint64
}

// Reached notes the offset after a partition's last acknowledged record, if Wrote has noted its topic.
func (t *TopicIDs) Reached(key PartitionKey, offset int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, written := t.ids[key.topic]; written {
		t.notes++
		t.bounds[key] = bound{offset, t.notes}
	}
}

// Bound returns an offset that a partition has reached in a cluster, or 0.
func (t *TopicIDs) Bound(cluster string, key PartitionKey) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.cluster != digest(cluster) {
		return 0
	}
	return t.bounds[key].offset
}

// ForgetEnds drops all bounds, and all that Identity.KeepEnds has stored.
func (t *TopicIDs) ForgetEnds() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.bounds)
	clear(t.ends)
}

// Offsets returns the bounds of the partitions that were written last, for LoadOffsets. It forgets the others.
func (t *TopicIDs) Offsets() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unreported > 0 {
		return t.frozenOffsets
	}
	return t.encodeOffsets()
}

func (t *TopicIDs) encodeOffsets() string {
	keys := slices.SortedFunc(maps.Keys(t.bounds), func(a, b PartitionKey) int {
		return cmp.Compare(t.bounds[a].order, t.bounds[b].order)
	})
	excess := max(len(keys)-maxOffsets, 0)
	for _, key := range keys[:excess] {
		delete(t.bounds, key)
	}

	var fields []string
	for _, key := range keys[excess:] {
		fields = append(fields, key.topic+":"+key.index+"="+strconv.FormatInt(t.bounds[key].offset, offsetBase))
	}
	return strings.Join(fields, " ")
}

// LoadOffsets adds a result of Offsets, after Load. It ignores fields that it cannot read.
func (t *TopicIDs) LoadOffsets(state string) {
	for field := range strings.FieldsSeq(state) {
		key, number, _ := strings.Cut(field, "=")
		topic, index, _ := strings.Cut(key, ":")
		if offset, err := strconv.ParseInt(number, offsetBase, 64); err == nil {
			t.Reached(PartitionKey{topic, index}, offset)
		}
	}
}
