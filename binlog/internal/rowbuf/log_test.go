package rowbuf

import "testing"

// Pages that are given up for a large row are not held by their list any more.
func TestDroppedPagesAreLetGo(t *testing.T) {
	t.Parallel()
	m := Memory{Limit: 8 * pageSize}
	var pages [][]byte
	for range 8 {
		pages = append(pages, m.take(pageSize))
	}
	for _, b := range pages {
		m.put(b)
	}
	if len(m.free) != 8 || m.Used != 0 {
		t.Fatalf("%d pages are free and %d bytes used", len(m.free), m.Used)
	}
	m.take(8 * pageSize)
	for i, b := range m.free[:cap(m.free)] {
		if b != nil {
			t.Errorf("page %d was dropped and is still held", i)
		}
	}
}
