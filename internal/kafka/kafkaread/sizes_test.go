package kafkaread

import (
	"cmp"
	"testing"
)

func TestARequestIsSizedByTheOffsetsThatRemain(t *testing.T) {
	t.Parallel()
	hundredEach := extent{first: 50, next: 60, bytes: 1000, batches: 5}
	for name, c := range map[string]struct {
		learned, last extent
		room, most    int
		offsets       int64
		want          int32
	}{
		"an unknown topic":            {offsets: 2, want: 8401},
		"two offsets":                 {learned: hundredEach, offsets: 2, want: 211},
		"half a batch":                {learned: hundredEach, offsets: 1, want: 211},
		"very many":                   {learned: hundredEach, offsets: 1 << 62, want: togetherBytes},
		"very many, paced":            {learned: hundredEach, most: 1000, offsets: 1 << 62, want: 1051},
		"paced, with larger batches":  {learned: hundredEach, most: 10, offsets: 1 << 62, want: 211},
		"after a cut batch":           {learned: hundredEach, last: extent{cut: 9000}, offsets: 2, want: 9000},
		"its batch was left out":      {learned: hundredEach, room: 5000, offsets: 2, want: 600},
		"others have taken its bytes": {learned: hundredEach, room: 10, offsets: 2, want: 211},
	} {
		var s sizes
		s.learn("t", c.learned)
		u := cursorAt(nil, 0, c.offsets)
		u.limit = 300
		u.noteResponse(c.last, c.room)
		if got := s.limit(u, u.End, cmp.Or(c.most, togetherBytes)); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}
