package publisher

// Records wait in chunks of memory that are reused, so that a steady stream does not keep the garbage collector busy.
// The chunks of a batch double in size from minChunk to maxGrownChunk. Only a record that needs more gets a larger
// chunk.
//
// For example, a record of 100 KiB gets a chunk of 128 KiB, which is reused afterwards. A record of 3 MiB gets a chunk
// of exactly its size, which is left to the garbage collector.

const (
	minChunk      = 4 << 10
	maxGrownChunk = 64 << 10
	// A class is one of the sizes that are reused: 4 KiB, 8 KiB and so on, up to maxReusedChunk.
	chunkClasses   = 9
	maxReusedChunk = minChunk << (chunkClasses - 1) // 1 MiB
)

// chunks allocates and accounts for the memory in which records wait. Publisher.mu guards it, and all its methods need
// that lock.
type chunks struct {
	limit     int64 // of used + kept
	used      int64 // capacity handed out
	kept      int64 // capacity on the free lists
	uncounted int64 // capacity handed out that is not counted in used; see batch.stopCounting
	free      [chunkClasses][][]byte
}

// get returns an empty chunk of at least n bytes. size is the preferred capacity, capped at maxGrownChunk.
func (c *chunks) get(n, size int) []byte {
	room := n
	if n <= maxReusedChunk {
		// The preferred size is capped, but the record's own size is not. The result is rounded up to a class.
		var class int
		class, room = classOf(max(n, min(size, maxGrownChunk)))
		if len(c.free[class]) > 0 {
			c.used += int64(room)
			return c.pop(class)
		}
	}

	// Free chunks count against the limit too, so they give way to the new chunk.
	c.used += int64(room)
	for c.kept > 0 && c.used+c.kept > c.limit {
		c.dropOne()
	}
	return make([]byte, 0, room)
}

// exact returns an empty chunk of exactly n bytes, which may be less than minChunk.
func (c *chunks) exact(n int) []byte {
	c.used += int64(n)
	return make([]byte, 0, n)
}

// put frees a chunk. Nothing may still point into it.
func (c *chunks) put(b []byte) {
	c.used -= int64(cap(b))
	if cap(b) > maxReusedChunk || c.used+c.kept+int64(cap(b)) > c.limit {
		return
	}
	if class, size := classOf(cap(b)); size == cap(b) { // a chunk from exact may fit no class
		c.free[class] = append(c.free[class], b[:0])
		c.kept += int64(cap(b))
	}
}

// dropOne leaves the largest free chunk to the garbage collector.
func (c *chunks) dropOne() {
	for class := chunkClasses - 1; class >= 0; class-- {
		if len(c.free[class]) > 0 {
			c.pop(class)
			return
		}
	}
}

func (c *chunks) pop(class int) []byte {
	list := c.free[class]
	b := list[len(list)-1]
	list[len(list)-1] = nil
	c.free[class] = list[:len(list)-1]
	c.kept -= int64(cap(b))
	return b
}

// classOf returns the smallest class whose chunks hold n bytes, and the size of those chunks.
func classOf(n int) (class, size int) {
	size = minChunk
	for size < n {
		size <<= 1
		class++
	}
	return class, size
}
