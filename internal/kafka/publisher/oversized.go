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

	framing := aloneSize(e.bodySize()) - e.bodySize()
	if !p.gzipTrial.fits(e.wire(), min(t.limits.maxMessage, p.opts.MaxRequestSize)-framing) {
		return err
	}
	tooLarge.FitsWithGzip = true
	return tooLarge
}

// gzipTrial finds out whether data would fit into some space if it were compressed. It keeps its compressor, which
// takes far longer to allocate than a small record takes to compress. The zero value is ready to use.
type gzipTrial struct {
	writer *gzip.Writer
	room   byteBudget
}

// fits stops compressing once the output exceeds limit, so a row that cannot fit holds the caller's lock only briefly.
func (g *gzipTrial) fits(data []byte, limit int) bool {
	if g.writer == nil {
		g.writer = gzip.NewWriter(nil)
	}
	g.room = byteBudget(limit)
	g.writer.Reset(&g.room)

	_, err := g.writer.Write(data)
	return err == nil && g.writer.Close() == nil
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
