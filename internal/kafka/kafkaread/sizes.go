package kafkaread

import "sync"

// Fetch has no end offset: a broker sends as many bytes as it is asked for. So a request is sized by the offsets that
// remain. A wrong size costs bytes or another request, and never a record. The first batch of a response comes whole:
// https://cwiki.apache.org/confluence/display/KAFKA/KIP-74%3A+Add+Fetch+Response+Size+Limit+in+Bytes

const (
	// sizeMargin spares most partitions a second request.
	sizeMargin = 1.05
	// sizeMemory is how many bytes of a topic the estimate rests on, roughly.
	sizeMemory = 1 << 20
	// pacedBytes is what a paced read asks of each partition. A broker sends a response on a thread that also serves
	// producers and consumers, and takes milliseconds to encrypt a large one.
	pacedBytes = 16 << 10
	// maxTopics bounds what is remembered by topic.
	maxTopics = 10_000
)

// extent is the whole batches at the start of a partition's response.
type extent struct {
	first, next int64 // offsets
	bytes       int
	batches     int
	cut         int32 // the size of a batch of which only a part follows; 0 if that is unknown
}

// extentOf reads only the heads of the batches: https://kafka.apache.org/documentation/#recordbatch
func extentOf(records []byte) (e extent) {
	const (
		beforeBody  = 12 // first offset, length
		beforeDelta = 11 // leader epoch, magic, checksum, attributes
	)
	for all := (input{rest: records}); len(all.rest) >= beforeBody; {
		first, length := all.int64(), all.int32()
		body := input{rest: all.take(int64(length))}
		body.take(beforeDelta)
		delta := body.int32()
		if body.short {
			e.cut = min(length, togetherBytes) + beforeBody
			break
		}

		if e.bytes == 0 {
			e.first = first
		}
		e.next, e.bytes = first+int64(delta)+1, len(records)-len(all.rest)
		e.batches++
	}
	return e
}

// sizes knows how many bytes an offset of each topic has taken lately. The zero value is ready.
type sizes struct {
	mu     sync.Mutex
	topics map[string]density
}

type density struct{ bytes, offsets, batches float64 }

// firstGuess is low, because another request costs less than the records after the range.
var firstGuess = density{bytes: 8000, offsets: 40, batches: 1}

func (s *sizes) learn(topic string, e extent) {
	if e.next <= e.first {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.topics == nil || len(s.topics) > maxTopics {
		s.topics = map[string]density{}
	}
	d := s.topics[topic]
	if d.bytes > sizeMemory {
		d = density{d.bytes / 2, d.offsets / 2, d.batches / 2}
	}
	d.bytes += float64(e.bytes)
	d.offsets += float64(e.next - e.first)
	d.batches += float64(e.batches)
	s.topics[topic] = d
}

// limit returns the bytes to ask for, so that a cursor gets to an offset. It exceeds most only to fit a whole batch.
func (s *sizes) limit(u *cursor, until int64, most int) int32 {
	s.mu.Lock()
	d, known := s.topics[u.topic]
	s.mu.Unlock()
	if !known {
		d = firstGuess
	}

	estimate := sizeMargin * max(min(float64(until-u.From)*d.bytes/d.offsets, float64(most)), d.bytes/d.batches)
	return int32(min(max(estimate+1, float64(u.least)), togetherBytes))
}

// noteResponse sets the least size of the cursor's next request. room is what the response has left unused.
func (u *cursor) noteResponse(e extent, room int) {
	if e.bytes > 0 || e.cut > 0 {
		u.least = e.cut
	} else if room > int(u.limit) { // the broker has left out a batch that exceeds the limit
		u.least = 2 * u.limit
	}
}
