package kafkaread

import (
	"context"
	"os"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/support/spool"
)

// Several audits in one process may read the same topic, and each would fetch the same records from Kafka. A Share
// avoids that in two ways. It caches the blocks of each fetch response, where a block is the part for one partition.
// It also tracks the pending fetch from each broker, so that a second reader can wait for that response instead of
// sending the same request.

const (
	// A Share caches no more blocks once it has reached either of these limits.
	maxCachedBytes, maxCachedBlocks = 256 << 20, 50_000
	// maxPendingAge is how long after a fetch was sent other readers stop waiting for it. Its connection may be dead.
	maxPendingAge = 250 * time.Millisecond
)

// Share lets the readers of a process fetch a topic once. It keeps their raw responses in a temporary file, and each
// reader decodes them for itself. Whatever it lacks comes from the broker, so it reports no errors. It is safe for
// concurrent use.
type Share struct {
	dir   string
	keep  time.Duration
	sizes sizes // a reader that seldom fetches would not learn them

	mu      sync.Mutex
	readers map[string]topicReaders
	useful  bool
	pending map[string]pendingFetch // the latest unfinished fetch from each broker, by address
	file    *os.File                // holds the data of the cached blocks; nil while there are none
	written int64                   // bytes in file
	count   int                     // blocks in cached
	cached  map[ledPartition][]cachedBlock
}

// topicReaders tells a topic that is worth keeping from one that only its first reader wants.
type topicReaders struct {
	first   string
	several bool
}

// pendingFetch is a fetch request whose response other readers can wait for.
type pendingFetch struct {
	sent time.Time
	done chan struct{} // closed once the response has been cached, or the request has failed
}

type ledPartition struct {
	partitionOf

	leader string
}

// cachedBlock locates one partition's part of a fetch response in the Share's file. The file has the block's list of
// aborted transactions, followed by its complete record batches.
type cachedBlock struct {
	// from is the offset that was requested, and next is the offset after the last batch. The first batch may begin
	// before from, but the list of aborted transactions does not cover those earlier records.
	from, next    int64
	sent          time.Time // when the request was sent
	file          *os.File  // closed once the block has expired
	at            int64     // where the block begins in file
	aborted, size int       // the bytes of the aborted transactions, and of the whole block
}

// NewShare returns a Share that keeps each response for at most keep, in dir. It needs no closing.
func NewShare(dir string, keep time.Duration) *Share {
	return &Share{
		dir: dir, keep: keep,
		readers: map[string]topicReaders{},
		pending: map[string]pendingFetch{},
		cached:  map[ledPartition][]cachedBlock{},
	}
}

// Expect notes that a reader is going to read some topics.
func (s *Share) Expect(reader string, topics []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.readers) > maxTopics {
		clear(s.readers)
	}

	for _, topic := range topics {
		if known, ok := s.readers[topic]; !ok {
			s.readers[topic] = topicReaders{first: reader}
		} else if known.first != reader {
			s.readers[topic], s.useful = topicReaders{several: true}, true
		}
	}
}

// IsUseful reports whether two readers have expected the same topic.
func (s *Share) IsUseful() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.useful
}

// Since returns the view for one read, which has only the responses to requests that were sent at t or later. An
// earlier one could show a record that Kafka had lost by then.
func (s *Share) Since(t time.Time) *Shared { return &Shared{share: s, since: t} }

// Shared is a part of a Share.
type Shared struct {
	share *Share
	since time.Time
}

// covers reports whether several readers want a topic. v may be nil.
func (v *Shared) covers(topic string) bool {
	if v == nil {
		return false
	}
	v.share.mu.Lock()
	defer v.share.mu.Unlock()
	return v.share.readers[topic].several
}

// find returns the cached block that contains the cursor's next offset. Without one, it returns the offset up to which
// the records must be fetched from the broker. The caller holds mu.
func (v *Shared) find(leader string, u *cursor) (found *cachedBlock, until int64) {
	until = u.End
	for _, c := range v.share.cached[ledPartition{u.partitionOf, leader}] {
		switch {
		case c.sent.Before(v.since), c.next <= u.From:
		case c.from <= u.From:
			return new(c), u.From
		default:
			until = min(until, c.from)
		}
	}
	return nil, until
}

// replay advances a cursor through the cached blocks, and sizes its next request.
func (v *Shared) replay(ctx context.Context, f *fetcher, leader string, u *cursor) error {
	for !u.done() && ctx.Err() == nil {
		v.share.mu.Lock()
		c, until := v.find(leader, u)
		v.share.mu.Unlock()
		if c == nil {
			u.limit = v.share.sizes.limit(u, until, togetherBytes)
			return nil
		}

		before := u.From
		f.buf = slices.Grow(f.buf[:0], c.size)[:c.size]
		if _, err := c.file.ReadAt(f.buf, c.at); err == nil {
			if err := f.read(u, f.buf[c.aborted:], f.buf[:c.aborted], f.visit); err != nil {
				return err
			}
		}
		if u.From == before { // it has just expired, or cannot be decoded
			u.Shared = nil
			return nil
		}
		u.least = 0
	}
	return ctx.Err()
}

// claim decides whether the caller should fetch from a broker itself. If so, it registers a pending fetch, and the
// caller sends the request, adds the response's blocks and calls release.
//
// It returns nil if the caller should look in the cache again, either because a cursor's next block is there already,
// or because claim has waited for another reader's fetch from the same broker. It never waits while that reader
// processes the records.
func (s *Share) claim(leader string, cursors []*cursor) (release func()) {
	s.mu.Lock()
	isCached := slices.ContainsFunc(cursors, func(u *cursor) bool {
		if u.Shared == nil {
			return false
		}
		c, _ := u.Shared.find(leader, u)
		return c != nil
	})
	other := s.pending[leader]
	wait := time.Until(other.sent.Add(maxPendingAge))
	free := !isCached && (wait <= 0 || s.isFull())
	own := pendingFetch{time.Now(), make(chan struct{})}
	if free {
		s.pending[leader] = own
	}
	s.mu.Unlock()

	if free {
		return func() { s.finishFetch(leader, own) }
	}
	if !isCached {
		select {
		case <-other.done:
		case <-time.After(wait):
		}
	}
	return nil
}

// finishFetch wakes the readers that wait for f. A later fetch may have replaced f in s.pending, and then stays there.
func (s *Share) finishFetch(leader string, f pendingFetch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending[leader].done == f.done {
		delete(s.pending, leader)
	}
	close(f.done)
}

// isFull needs mu.
func (s *Share) isFull() bool { return s.written >= maxCachedBytes || s.count >= maxCachedBlocks }

// add caches a block. The block's cursor must not have moved since the request.
func (s *Share) add(leader string, sent time.Time, b *block) {
	s.sizes.learn(b.cursor.topic, b.extent)
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.next <= b.cursor.From || s.isFull() {
		return
	}
	if s.file == nil {
		file, err := spool.CreateUnlinked(s.dir)
		if err != nil {
			return
		}
		s.file = file
		time.AfterFunc(s.keep, s.expire)
	}

	c := cachedBlock{
		from: b.cursor.From, next: b.next, sent: sent, file: s.file, at: s.written, aborted: len(b.aborted),
	}
	for _, part := range [][]byte{b.aborted, b.records[:b.bytes]} {
		if _, err := s.file.WriteAt(part, c.at+int64(c.size)); err != nil {
			s.drop() // the readers need a full disk's room for their own files
			s.written = maxCachedBytes
			return
		}
		c.size += len(part)
	}

	key := ledPartition{b.cursor.partitionOf, leader}
	s.cached[key] = append(s.cached[key], c)
	s.written += int64(c.size)
	s.count++
}

func (s *Share) expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop()
}

// drop needs mu.
func (s *Share) drop() {
	if s.file != nil {
		s.file.Close()
	}
	s.file, s.written, s.count = nil, 0, 0
	clear(s.cached)
}
