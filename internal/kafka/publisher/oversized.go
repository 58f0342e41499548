package publisher

import (
	"errors"
	"io"

	"github.com/IBM/sarama"
	"github.com/klauspost/compress/gzip"

	"outbox-relay/internal/kafka/admin"
)

// withGzipAdviceLocked sets FitsWithGzip in the rejection of a record that is too large only because it is not
// compressed. It returns any other error unchanged.
func (p *Publisher) withGzipAdviceLocked(err error, topic string, e entry) error {
	tooLarge, ok := errors.AsType[admin.TopicLimitError](err)
	t := p.topics[topic]

	// If the topic's limit cannot be read and a broker rejects a record below the assumed limit, the real one is unknown.
	if !ok || t == nil || p.opts.codec != sarama.CompressionNone || aloneSize(e.bodySize()) <= t.limits.maxMessage {
		return err
	}

	// The compression stops once its output exceeds the limit, so a row that cannot fit holds the lock only briefly.
	framing := aloneSize(e.bodySize()) - e.bodySize()
	room := byteBudget(min(t.limits.maxMessage, p.opts.MaxRequestSize) - framing)
	w := gzip.NewWriter(&room)
	if _, full := w.Write(e.wire()); full != nil || w.Close() != nil {
		return err
	}
	tooLarge.FitsWithGzip = true
	return tooLarge
}

// byteBudget is a writer that discards a number of bytes, and then fails.
type byteBudget int

func (b *byteBudget) Write(data []byte) (int, error) {
	*b -= byteBudget(len(data))
	if *b < 0 {
		return 0, io.ErrShortWrite
	}
	return len(data), nil
}
