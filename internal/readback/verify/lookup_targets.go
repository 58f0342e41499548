package verify

import (
	"cmp"
	"slices"
)

// A search (lookup_search.go) reads Kafka only until it has seen a record for each row. This file keeps track of which
// rows have been found so far, and of which row to look for next in each partition.
//
// A target is one expected record of a row. A row has several targets if its rules have changed, and finding any of
// them finds the row. Targets are matched by a shortened hash. A collision is harmless: it ends the search too early,
// the comparison then finds no record for the row, and the row's topic is read in full.

// targetIndexMask selects the low 21 bits of an element of searchTargets.keys, which hold an index into targets. The
// other 43 bits are the high bits of the target's content hash.
const targetIndexMask = 1<<21 - 1

// searchTargets holds the targets of a search, in 20 bytes for each target.
type searchTargets struct {
	targets     []searchTarget      // the targets of one row are adjacent
	keys        []uint64            // a hash and an index for each target; see targetIndexMask
	queues      map[queueID][]int32 // for each partition, the indexes of its targets, oldest first
	sorted      bool
	foundRows   int  // the number of rows that have been found
	hasOwnedRow bool // the records of some row are recognized by the primary key in their position header

	buffer []entry // reused by addRow
}

// searchTarget is one expected record that the search looks for.
type searchTarget struct {
	second       uint32 // the row's time, as a Unix time
	isFirstOfRow bool   // this is the first of its row's targets
	rowHasFailed bool   // the row is marked as failed or was skipped, so only a command can have published it
	found        bool   // a record has matched this target, or another target of the same row
}

// queueID identifies the partition in which a target is expected. topic is the topic's number in the comparison.
// partition is router.AnyPartition (-1) if the record may be in any partition.
type queueID struct{ topic, partition int32 }

// addRow adds the targets of a row. If the row has no target that a search can confirm, or the indexes have run out,
// addRow instead flags the row's topic t, which is then read in full.
func (s *searchTargets) addRow(row *entry, t *topic) {
	if s.queues == nil {
		s.queues = map[queueID][]int32{}
	}

	before := len(s.targets)
	s.buffer = row.appendAllExpected(s.buffer[:0])
	for i := range s.buffer {
		f, number := &s.buffer[i], len(s.targets)
		// An expected record without a timestamp of its own takes the row's.
		f.kafkaMillis = cmp.Or(f.kafkaMillis, row.kafkaMillis)
		s.hasOwnedRow = s.hasOwnedRow || f.owner != 0
		if !f.isSearchable() || number > targetIndexMask {
			continue
		}

		id := queueID{f.topic, f.partition}
		s.queues[id] = append(s.queues[id], int32(number))
		s.keys = append(s.keys, f.content&^targetIndexMask|uint64(number))
		s.targets = append(s.targets, searchTarget{
			second: uint32(f.kafkaMillis / 1000), isFirstOfRow: number == before, rowHasFailed: row.state.has(isFailedOrSkipped),
		})
	}

	if len(s.targets) == before {
		t.hasUnsearchableRow = true
	}
}

// sort prepares the targets for the search. It must be called after the last addRow and before the first markFound.
func (s *searchTargets) sort() {
	if s.sorted {
		return
	}
	s.sorted = true

	slices.Sort(s.keys)
	for _, queue := range s.queues {
		slices.SortFunc(queue, func(a, b int32) int { return cmp.Compare(s.targets[a].second, s.targets[b].second) })
	}
}

// markFound marks the rows that have a target equal to record as found.
func (s *searchTargets) markFound(record *entry) {
	content := record.content &^ targetIndexMask
	i, _ := slices.BinarySearch(s.keys, content)

	for ; i < len(s.keys) && s.keys[i]&^targetIndexMask == content; i++ {
		number := int(s.keys[i] & targetIndexMask)
		if s.targets[number].found { // an earlier copy of the record has already marked these rows
			return
		}
		s.foundRows++

		// Mark all targets of the row: go back to its first target, and then forward to the start of the next row.
		for !s.targets[number].isFirstOfRow {
			number--
		}
		s.targets[number].found = true
		for number++; number < len(s.targets) && !s.targets[number].isFirstOfRow; number++ {
			s.targets[number].found = true
		}
	}
}

// oldestNotFound returns the oldest target of a partition that has not been found, or nil. It removes the found targets
// from the front of the partition's queue.
func (s *searchTargets) oldestNotFound(id queueID) *searchTarget {
	queue := s.queues[id]
	i := slices.IndexFunc(queue, func(number int32) bool { return !s.targets[number].found })
	if i < 0 {
		delete(s.queues, id)
		return nil
	}

	s.queues[id] = queue[i:]
	return &s.targets[queue[i]]
}

// anyNotFound returns a target of the topic that has not been found, or nil. partitions is the topic's partition count.
func (s *searchTargets) anyNotFound(topic, partitions int32) *searchTarget {
	for n := int32(-1); n < partitions; n++ { // -1 is router.AnyPartition
		if f := s.oldestNotFound(queueID{topic, n}); f != nil {
			return f
		}
	}
	return nil
}
