package verify

import (
	"cmp"
	"slices"
)

// targetIndexMask is the part of a key that numbers its form. The rest is that of the content's hash.
const targetIndexMask = 1<<21 - 1

// searchTargets is the rows that a search has yet to find, in 20 bytes for each form. A collision only ends the search early.
type searchTargets struct {
	targets     []searchTarget
	keys        []uint64
	queues      map[queueID][]int32 // the numbers of the forms, oldest first
	sorted      bool
	foundRows   int  // rows
	hasOwnedRow bool // a row has an owner

	buffer []entry
}

type searchTarget struct {
	second       uint32 // of its row's time
	isFirstOfRow bool   // of its row, whose other forms follow
	rowHasFailed bool   // only a command can have published it
	found        bool   // in this form or another
}

// queueID is where some records should be. The partition may be router.AnyPartition.
type queueID struct{ topic, partition int32 }

// addRow has the search look for a row. If that is of no use, it has the row's topic read throughout.
func (s *searchTargets) addRow(row *entry, t *topic) {
	if s.queues == nil {
		s.queues = map[queueID][]int32{}
	}

	before := len(s.targets)
	s.buffer = row.appendAllExpected(s.buffer[:0])
	for i := range s.buffer {
		f, number := &s.buffer[i], len(s.targets)
		f.millis = cmp.Or(f.millis, row.millis)
		s.hasOwnedRow = s.hasOwnedRow || f.owner != 0
		if !f.isSearchable() || number > targetIndexMask {
			continue
		}

		id := queueID{f.topic, f.partition}
		s.queues[id] = append(s.queues[id], int32(number))
		s.keys = append(s.keys, f.content&^targetIndexMask|uint64(number))
		s.targets = append(s.targets, searchTarget{
			second: uint32(f.millis / 1000), isFirstOfRow: number == before, rowHasFailed: row.state.has(isFailedOrSkipped),
		})
	}

	if len(s.targets) == before {
		t.hasUnsearchableRow = true
	}
}

// sort must follow the last row, and precede the first record.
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

// markFound ends the search for the rows that equal a record.
func (s *searchTargets) markFound(record *entry) {
	content := record.content &^ targetIndexMask
	i, _ := slices.BinarySearch(s.keys, content)

	for ; i < len(s.keys) && s.keys[i]&^targetIndexMask == content; i++ {
		number := int(s.keys[i] & targetIndexMask)
		if s.targets[number].found {
			return
		}
		s.foundRows++

		for !s.targets[number].isFirstOfRow {
			number--
		}
		s.targets[number].found = true
		for number++; number < len(s.targets) && !s.targets[number].isFirstOfRow; number++ {
			s.targets[number].found = true
		}
	}
}

// oldestNotFound returns the oldest form of a queue that was not found, or nil.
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

// anyNotFound returns a form of a topic that was not found, or nil.
func (s *searchTargets) anyNotFound(topic, partitions int32) *searchTarget {
	for n := int32(-1); n < partitions; n++ {
		if f := s.oldestNotFound(queueID{topic, n}); f != nil {
			return f
		}
	}
	return nil
}
