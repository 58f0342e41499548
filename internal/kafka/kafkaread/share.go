package kafkaread

import (
	"context"
	"os"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/support/spool"
)

const (
	// A Share keeps no more responses once it has so many bytes on disk, or so many pieces.
	sharedBytes, sharedPieces = 256 << 20, 50_000
	// flightPatience is the age from which another reader's request is not waited for. Its connection may be dead.
	flightPatience = 250 * time.Millisecond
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
	flights map[string]flight // by the broker's address
	file    *os.File          // nil while there are no pieces
	written int64
	count   int
	pieces  map[ledPartition][]piece
}

// topicReaders tells a topic that is worth keeping from one that only its first reader wants.
type topicReaders struct {
	first   string
	several bool
}

// flight is a request that is under way.
type flight struct {
	sent time.Time
	done chan struct{}
}

type ledPartition struct {
	partitionOf

	leader string
}

// piece is one partition of one response: its aborted transactions, and then its whole batches.
type piece struct {
	from, next    int64     // offsets; the aborted transactions are known only from the one that was asked for
	sent          time.Time // the request
	file          *os.File  // closed once the piece has expired
	at            int64
	aborted, size int // bytes
}

// NewShare returns a Share that keeps each response for at most keep, in dir. It needs no closing.
func NewShare(dir string, keep time.Duration) *Share {
	return &Share{
		dir: dir, keep: keep,
		readers: map[string]topicReaders{}, flights: map[string]flight{}, pieces: map[ledPartition][]piece{},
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

// find returns the piece that has the cursor's next offset. Without one, it returns the offset up to which the broker
// is needed. The caller holds mu.
func (v *Shared) find(leader string, u *cursor) (found *piece, until int64) {
	until = u.End
	for _, p := range v.share.pieces[ledPartition{u.partitionOf, leader}] {
		switch {
		case p.sent.Before(v.since), p.next <= u.From:
		case p.from <= u.From:
			return new(p), u.From
		default:
			until = min(until, p.from)
		}
	}
	return nil, until
}

// replay advances a cursor as far as the pieces go, and sizes its next request.
func (v *Shared) replay(ctx context.Context, f *fetcher, leader string, u *cursor) error {
	for !u.done() && ctx.Err() == nil {
		v.share.mu.Lock()
		p, until := v.find(leader, u)
		v.share.mu.Unlock()
		if p == nil {
			u.limit = v.share.sizes.limit(u, until)
			return nil
		}

		before := u.From
		f.buf = slices.Grow(f.buf[:0], p.size)[:p.size]
		if _, err := p.file.ReadAt(f.buf, p.at); err == nil {
			if err := f.read(u, f.buf[p.aborted:], f.buf[:p.aborted], f.visit); err != nil {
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

// claim returns nil if the cursors should look for pieces again. Otherwise the caller sends a request, adds its
// response, and calls release. Only a request to the same broker is waited for, and never another reader's own work.
func (s *Share) claim(leader string, cursors []*cursor) (release func()) {
	s.mu.Lock()
	hasPiece := slices.ContainsFunc(cursors, func(u *cursor) bool {
		if u.Shared == nil {
			return false
		}
		p, _ := u.Shared.find(leader, u)
		return p != nil
	})
	other := s.flights[leader]
	wait := time.Until(other.sent.Add(flightPatience))
	free := !hasPiece && (wait <= 0 || s.isFull())
	own := flight{time.Now(), make(chan struct{})}
	if free {
		s.flights[leader] = own
	}
	s.mu.Unlock()

	if free {
		return func() { s.land(leader, own) }
	}
	if !hasPiece {
		select {
		case <-other.done:
		case <-time.After(wait):
		}
	}
	return nil
}

func (s *Share) land(leader string, f flight) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.flights[leader].done == f.done {
		delete(s.flights, leader)
	}
	close(f.done)
}

// isFull needs mu.
func (s *Share) isFull() bool { return s.written >= sharedBytes || s.count >= sharedPieces }

// add keeps a block, whose cursor has not moved since the request.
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

	p := piece{from: b.cursor.From, next: b.next, sent: sent, file: s.file, at: s.written, aborted: len(b.aborted)}
	for _, part := range [][]byte{b.aborted, b.records[:b.bytes]} {
		if _, err := s.file.WriteAt(part, p.at+int64(p.size)); err != nil {
			s.drop() // the readers need a full disk's room for their own files
			s.written = sharedBytes
			return
		}
		p.size += len(part)
	}

	key := ledPartition{b.cursor.partitionOf, leader}
	s.pieces[key] = append(s.pieces[key], p)
	s.written += int64(p.size)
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
	clear(s.pieces)
}
