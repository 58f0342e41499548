package afterpublish

import (
	"errors"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
)

// This file has the follower that still reads by file and offset after the relay has changed over to GTIDs.

// skipAnonymousFile moves the span past a file that the server refuses under gtid_mode=ON, and reports whether err was such
// a refusal. The rows of that file stay in their tables, as after a purge.
//
// It waits until the relay's position has changed over. A relay that is refused too needs ON_PERMISSIVE again, and
// the follower can then read everything.
func (s *binlogSegment) skipAnonymousFile(err error, position *gtid.Set) bool {
	halt, ok := errors.AsType[*binlog.SourceError](err)
	refused := ok && halt.Reason == binlog.ReasonGTIDMode && halt.Missing != nil && !s.Marked.ContainsSet(halt.Missing)
	if !refused || halt.Missing.Kind() != gtid.KindFile || position.Kind() == gtid.KindFile {
		return false
	}

	marked := s.Marked.Clone()
	for r := range halt.Missing.Ranges() {
		r.First = 1 // the reader may have been ahead of Marked
		marked.AddRange(r)
	}
	s.advanceMarked(marked, nil) // the file may have changed the columns
	return true
}

// partCoveredBy returns the part of done that a position has passed. One that has changed over has passed every offset,
// although it is stored without them.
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
