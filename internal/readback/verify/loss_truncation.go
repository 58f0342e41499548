package verify

import "slices"

// A partition is truncated when Kafka loses its newest records, as after an unclean leader election. The resulting
// possible loss has no known start, so it seems to include old rows that were deleted and are no longer in the binlog,
// and those rows cannot be compared. But a truncation removes only the end of a partition. If a record has survived, no
// earlier record of its partition was truncated. Report.UnverifiedTables uses this to rule the old rows out.
//
// For example, the binlog has the rows 17 to 110. A partition lost the rows 105 and 108, which fix has published again,
// and it still has the relay's original record of row 20. The partition therefore lost none of the rows 1 to 16.

// survivingRecords remembers the earliest delivered rows of each partition. A row is represented by its
// entry.insertSeq, which numbers the INSERTs in binlog order and is 0 for a row whose INSERT was not read.
type survivingRecords struct {
	// firstByRelay has the earliest row whose original record from the relay has survived. firstByRepair has the earliest
	// row that a command had to publish again. The keys identify partitions, so their offsets are 0.
	firstByRelay, firstByRepair map[recordLocation]int64
}

// add takes account of the delivered row e, whose record is at e.at.
func (s *survivingRecords) add(e *entry) {
	if s.firstByRelay == nil {
		s.firstByRelay, s.firstByRepair = map[recordLocation]int64{}, map[recordLocation]int64{}
	}

	firsts := s.firstByRepair
	if e.provenance.has(wasPublishedByRelay) {
		// A surviving row from before the binlog proves too little: deleted rows may lie between that row and the start of
		// the binlog, and those rows may have been lost.
		if e.insertSeq == 0 {
			return
		}
		firsts = s.firstByRelay
	}

	partition := recordLocation{topic: e.at.topic, partition: e.at.partition}
	if first, seen := firsts[partition]; !seen || e.insertSeq < first {
		firsts[partition] = e.insertSeq
	}
}

// lossBeganWithinBinlog reports whether every truncated record belongs to a row that the binlog still has. That is so
// if, in each repaired partition, an original record precedes the first repaired row. If no row was repaired at all,
// the result is false, because the truncation may have removed only rows that are older than the binlog.
func (s *survivingRecords) lossBeganWithinBinlog() bool {
	for partition, lost := range s.firstByRepair {
		if kept, found := s.firstByRelay[partition]; !found || kept > lost {
			return false
		}
	}
	return len(s.firstByRepair) > 0
}

// expiredBySizeLimit reports whether the record of the row e was removed by retention.bytes, and not by the truncation.
// That is so if Kafka has deleted the start of the row's partition, and the first remaining record is newer than the
// row but was written well before the loss.
func (j *joiner) expiredBySizeLimit(e *entry) bool {
	t := j.topics.list[e.topic]
	// The topic must have retention.bytes. The row's commit time must be known, and the records' timestamps must be commit
	// times too, which they are not if the rule takes them from a column.
	if !t.SizeLimit || e.commitMillis == 0 || j.tables.list[e.table].ruleSetsTime {
		return false
	}

	wellBeforeLoss := j.request.Loss.To.Add(-lookBackMargin).UnixMilli()
	// The truncation remains a possible cause if Kafka has deleted nothing from the partition, if no record was read, or
	// if the first record that was read (firstMillis) is older than the row or too close to the loss. The result is true
	// only if that applies to none of the partitions in which the row's record could be.
	mayHaveLost := func(p partition) bool {
		return p.start == 0 || p.recordCount == 0 || p.firstMillis < e.commitMillis || p.firstMillis > wellBeforeLoss
	}
	return !slices.ContainsFunc(t.candidatePartitions(e), mayHaveLost)
}
