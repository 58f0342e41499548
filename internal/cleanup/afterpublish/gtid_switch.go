package afterpublish

import (
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
)

// This file handles a server that switches to GTIDs while the follower is behind the relay. With a delayed delete, the
// follower can be a day behind. It then still needs binlog files whose transactions have no GTID (anonymous
// transactions), and with gtid_mode=ON the server refuses to send those files. The follower would fail for ever, so it
// skips each refused file.

// skipAnonymousFile checks whether err is the server's refusal to send a file with anonymous transactions. If so, it
// advances Marked past that file and returns true. The file's rows stay in their tables, as they do after a purge.
//
// Nothing is skipped while position, the relay's own position, is still a file and offset. The server then refuses the
// relay too, so the operator has to set gtid_mode=ON_PERMISSIVE again, which lets the follower read every file.
func (s *binlogSegment) skipAnonymousFile(err error, position *gtid.Set) bool {
	halt, ok := errors.AsType[*binlog.SourceError](err)
	// ReasonGTIDMode is the refusal, and Missing is what must be skipped to get past the file. If Marked already contains
	// Missing, skipping again would not help. Missing must also consist of file offsets, because with GTIDs the halt is
	// not about a file from before the switch.
	refused := ok && halt.Reason == binlog.ReasonGTIDMode && halt.Missing != nil && !s.Marked.ContainsSet(halt.Missing)
	if !refused || halt.Missing.Kind() != gtid.KindFile || position.Kind() == gtid.KindFile {
		return false
	}

	marked := s.Marked.Clone()
	for r := range halt.Missing.Ranges() {
		// Skip the file from its start. Missing begins where the reader stopped, which may be ahead of Marked.
		r.First = 1
		marked.AddRange(r)
	}
	// Drop the stored column layouts, because the skipped file may contain an ALTER TABLE.
	s.advanceMarked(marked, nil)
	return true
}

// partCoveredBy returns the part of done, the follower's progress, that the relay's position also covers. That is
// usually the intersection of the two sets. However, a position that has switched to GTIDs no longer contains file
// offsets, although it lies after all of them. Such a position therefore covers all the file offsets in done.
func partCoveredBy(position, done *gtid.Set) *gtid.Set {
	covered := gtid.Intersect(done, position)
	if position.IsEmpty() || position.Kind() == gtid.KindFile {
		return covered
	}

	for r := range done.Ranges() {
		if r.UUID.Kind() == gtid.KindFile {
			covered.AddRange(r)
		}
	}
	return covered
}
