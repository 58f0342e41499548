package kafkaread

import "context"

// The bounds of a step, in bytes. A broker sends the first batch whole, whatever its size.
const (
	SmallestStep = 8 << 10
	LargestStep  = togetherBytes
)

// stepAttempts allows for one response that a quota has left empty.
const stepAttempts = 2

// Stepper reads one response at a time, for a caller that stops once it has found some records. One goroutine uses it.
type Stepper struct {
	cluster *Cluster
	fetcher fetcher
}

// NewStepper returns a Stepper, which the caller closes.
func (c *Cluster) NewStepper() *Stepper {
	return &Stepper{cluster: c, fetcher: fetcher{clientID: c.o.ClientID}}
}

// Close releases the buffers.
func (s *Stepper) Close() { s.fetcher.close() }

// Step visits the committed records in about the first bytes of a range, and returns the offset after them. That is
// part.From if the range needs the retries or the patience of ReadTopics. The error is that of visit or ctx.
func (s *Stepper) Step(
	ctx context.Context, topic string, partition int32, part Range, bytes int32, visit Visit,
) (next int64, _ error) {
	s.fetcher.visit = visit
	u := &cursor{partitionOf: partitionOf{topic, partition}, Range: part, limit: bytes}

	for attempt := 0; attempt < stepAttempts && u.From == part.From; attempt++ {
		leader, err := s.cluster.client.Leader(topic, partition)
		if err != nil {
			break
		}
		response, err := s.cluster.roundTrip(ctx, &s.fetcher, leader.Addr(), []*cursor{u})
		if err != nil {
			break
		}
		if _, err := s.fetcher.readBlocks(blocksOf(response, []*cursor{u})); err != nil {
			return part.From, err
		}
	}
	return min(u.From, part.End), ctx.Err()
}
