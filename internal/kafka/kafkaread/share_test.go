package kafkaread

import (
	"encoding/binary"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

func cursorAt(v *Shared, from, end int64) *cursor {
	return &cursor{topic: "t", From: from, End: end, Shared: v}
}

// keepResponse adds the offsets 10 to 15, of which 12 and 13 are aborted, and a cut batch.
func keepResponse(s *Share, sent time.Time) {
	records := slices.Concat(sealed(10, 2, 0, twoRecords()), sealed(12, 2, transactional, twoRecords()),
		sealed(14, 2, 0, twoRecords()), sealed(16, 2, 0, twoRecords())[:30])
	aborted := binary.BigEndian.AppendUint64(make([]byte, 8), 12)
	s.add("leader", sent, &block{extentOf(records), cursorAt(nil, 10, 20), aborted, records})
}

func TestWhatAReaderGetsFromAShare(t *testing.T) {
	t.Parallel()
	sent := time.Now()
	for name, c := range map[string]struct {
		before, after   func(*Share)
		since           time.Duration
		otherLeader     string
		from, end, next int64
		want            []int64
	}{
		"all":                      {from: 10, end: 20, next: 16, want: []int64{10, 11, 14, 15}},
		"from an aborted record":   {from: 13, end: 15, next: 16, want: []int64{14}},
		"an earlier offset":        {from: 9, end: 20, next: 9},
		"a later offset":           {from: 16, end: 20, next: 16},
		"fetched within its delay": {since: time.Nanosecond, from: 10, end: 20, next: 10},
		"from another leader":      {otherLeader: "2", from: 10, end: 20, next: 10},
		"expired":                  {after: (*Share).expire, from: 10, end: 20, next: 10},
		"unreadable":               {after: func(s *Share) { s.file.Close() }, from: 10, end: 20, next: 10},
		"too many bytes":           {before: func(s *Share) { s.written = maxCachedBytes }, from: 10, end: 20, next: 10},
		"too many blocks":          {before: func(s *Share) { s.count = maxCachedBlocks }, from: 10, end: 20, next: 10},
		"no directory": {
			before: func(s *Share) { s.dir = filepath.Join("/dev/null", "absent") }, from: 10, end: 20, next: 10,
		},
	} {
		s := NewShare(t.TempDir(), time.Hour)
		if c.before != nil {
			c.before(s)
		}
		keepResponse(s, sent)
		if c.after != nil {
			c.after(s)
		}

		var got []int64
		f := fetcher{visit: func(m *sarama.ConsumerMessage) error {
			got = append(got, m.Offset)
			return nil
		}}
		u := cursorAt(s.Since(sent.Add(c.since)), c.from, c.end)
		sandbox.Require(t, u.Shared.replay(t.Context(), &f, "leader"+c.otherLeader, u))
		if !slices.Equal(got, c.want) || u.From != c.next {
			t.Errorf("%s: offsets %v, next %d", name, got, u.From)
		}
	}
}

func TestOnlyATopicOfSeveralReadersIsKept(t *testing.T) {
	t.Parallel()
	s := NewShare("", time.Hour)
	s.Expect("a", []string{"both", "own"})
	if s.IsUseful() {
		t.Error("it is useful for one reader")
	}

	s.Expect("b", []string{"both"})
	s.Expect("a", []string{"both", "own"})
	if v := s.Since(time.Now()); !s.IsUseful() || !v.covers("both") || v.covers("own") || v.covers("unknown") {
		t.Errorf("%+v", s.readers)
	}
}

func TestAReaderWithADeadConnectionHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	s := NewShare(t.TempDir(), time.Hour)
	cursors := []*cursor{cursorAt(s.Since(time.Now()), 10, 20)}
	if s.claim("leader", cursors) == nil {
		t.Fatal("the first reader may not fetch")
	}

	release := s.claim("leader", cursors)
	if release == nil { // it has waited
		release = s.claim("leader", cursors)
	}
	if release == nil {
		t.Fatal("the second reader waits again")
	}
	keepResponse(s, time.Now())
	release()
	if s.claim("leader", cursors) != nil {
		t.Error("a third reader fetches what has just come")
	}
}
