package verify

import "slices"

// A truncation has no known beginning, and the binlog of an established relay never reaches back to its first row. But
// a partition loses only its end. So a record that has survived proves all earlier ones of its partition.
//
// For example, the binlog has the rows 17 to 110. A partition has lost 105 and 108, which fix has published, and still
// has the relay's own record of 20. Then it has lost none of the rows 1 to 16, although nobody can compare those.

// survivingRecords has the first INSERTs of each partition, by entry.inserted.
type survivingRecords struct {
	firstByRelay, firstByRepair map[recordLocation]int64 // without offsets
}

// add takes a delivered row.
func (s *survivingRecords) add(e *entry) {
	if s.firstByRelay == nil {
		s.firstByRelay, s.firstByRepair = map[recordLocation]int64{}, map[recordLocation]int64{}
	}

	firsts := s.firstByRepair
	if e.record.has(wasPublishedByRelay) {
		if e.insertSeq == 0 { // unknown rows may lie between it and the binlog
			return
		}
		firsts = s.firstByRelay
	}

	partition := recordLocation{topic: e.at.topic, partition: e.at.partition}
	if first, seen := firsts[partition]; !seen || e.insertSeq < first {
		firsts[partition] = e.insertSeq
	}
}

// lossBeganWithinBinlog reports whether the truncation began within the binlog. If no row was repaired, it may have taken only
// older ones.
func (s *survivingRecords) lossBeganWithinBinlog() bool {
	for partition, lost := range s.firstByRepair {
		if kept, found := s.firstByRelay[partition]; !found || kept > lost {
			return false
		}
	}
	return len(s.firstByRepair) > 0
}

// expiredBySizeLimit reports whether retention.bytes has removed a row's record: later ones remain from well before the loss.
func (j *joiner) expiredBySizeLimit(e *entry) bool {
	t := j.topics.list[e.topic]
	if !t.SizeLimit || e.commitMillis == 0 || j.tables.list[e.table].ruleSetsTime {
		return false
	}

	wellBeforeLoss := j.request.Loss.To.Add(-lookBackMargin).UnixMilli()
	mayHaveLost := func(p partition) bool {
		return p.start == 0 || p.recordCount == 0 || p.firstMillis < e.commitMillis || p.firstMillis > wellBeforeLoss
	}
	return !slices.ContainsFunc(t.candidatePartitions(e), mayHaveLost)
}
