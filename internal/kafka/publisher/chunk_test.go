package publisher

import "testing"

// Memory that is given up for other sizes is not held by the lists any more.
func TestDroppedChunksAreLetGo(t *testing.T) {
	t.Parallel()
	c := chunks{limit: 8 * maxReusedChunk}
	take := func(n, size int) (out [][]byte) {
		for range n {
			out = append(out, c.get(size, 0))
		}
		return out
	}
	for _, b := range take(8, maxReusedChunk) {
		c.put(b)
	}
	take(4, maxReusedChunk)
	take(4, maxReusedChunk+1) // there is no room beside them for the four that are left
	if c.kept != 0 {
		t.Errorf("%d bytes are kept", c.kept)
	}
	list := c.free[chunkClasses-1]
	for i, b := range list[:cap(list)] {
		if b != nil {
			t.Errorf("slot %d still holds a chunk", i)
		}
	}
}
