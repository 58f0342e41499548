package checkpoint

import (
	"errors"

	"outbox-relay/binlog/gtid"
)

// Stalled records which rows after the checkpoint's position are already published, while that position waits for
// stalled topics. A restart reads the binlog from the position, and omits those rows. It is always safe to drop a
// Stalled, because that only causes duplicates.
type Stalled struct {
	// Through holds the transactions whose rows are published, except those of the Waiting topics.
	Through *gtid.Set       `json:"through"`
	Waiting []WaitingTopics `json:"waiting,omitempty"`
	// LatestMicros is the latest commit time that was read. A later transaction in Through has reused its GTID.
	LatestMicros int64 `json:"latest_micros"`
	// Last is the last transaction of Through, or nil if unknown.
	Last *Last `json:"last,omitempty"`
	// Rules is a fingerprint of the rules that chose the rows' topics.
	Rules string `json:"rules"`
}

// WaitingTopics is a group of topics with waiting rows, all of which are published up to the same transactions.
type WaitingTopics struct {
	// Topics has an empty name for the rows that have no valid topic.
	Topics []string `json:"topics"`
	// Through holds those transactions. It is nil if it equals the checkpoint's position.
	Through *gtid.Set `json:"through,omitempty"`
}

// TopicSkip is an operator's decision to discard the rows that were waiting for a topic. It is removed once the
// checkpoint has passed those rows.
type TopicSkip struct {
	Topic string `json:"topic"`
	// Through holds the transactions that had been read, and LatestMicros is their latest commit time.
	Through      *gtid.Set `json:"through"`
	LatestMicros int64     `json:"latest_micros"`
	// Listed is the part of Through in which a row was waiting only if it is at or after one of First. It may be nil.
	Listed *gtid.Set `json:"listed,omitempty"`
	// First has the positions of the first waiting rows, by partition. Partitions is the number of partitions by which
	// they were assigned. Rows without a key have the index after the last partition, and -1 stands for all partitions.
	First      map[int32][]string `json:"first,omitempty"`
	Partitions int32              `json:"partitions,omitempty"`
	// Snapshot includes the topic's rows in the checkpoint's unfinished snapshot.
	Snapshot bool `json:"snapshot,omitempty"`
	// DeadLetter sends the rows to the dead-letter topic instead of dropping them.
	DeadLetter bool `json:"dead_letter,omitempty"`
	// Rules is as in Stalled. Under other rules the topic may have rows that were never waiting for it.
	Rules string `json:"rules,omitempty"`
}

func (c *Checkpoint) validateStalls() error {
	if c.Stalled != nil && c.Stalled.Through == nil {
		return errors.New("it lists stalled topics without the position of the others")
	}
	for _, s := range c.TopicSkips {
		if s.Topic == "" || s.Through == nil {
			return errors.New("it has a skip without a topic or a position")
		}
	}
	return nil
}
