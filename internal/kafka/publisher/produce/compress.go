package produce

import (
	"errors"
	"io"

	"github.com/IBM/sarama"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// compressor keeps the codecs' state between batches. Each codec is created on first use.
type compressor struct {
	output    boundedWriter
	lz4       *lz4.Writer
	gzip      *gzip.Writer
	zstd      *zstd.Encoder
	snappyOut []byte // snappy's output
}

// boundedWriter collects a codec's output, and fails once that is larger than the input.
type boundedWriter struct {
	buf   []byte
	limit int // the greatest length of buf
}

var errNotSmaller = errors.New("it does not get smaller")

// Write implements io.Writer.
func (s *boundedWriter) Write(b []byte) (int, error) {
	if len(s.buf)+len(b) > s.limit {
		return 0, errNotSmaller
	}
	s.buf = append(s.buf, b...)
	return len(b), nil
}

// append appends src, compressed in Kafka's format. If that is not smaller, it appends src unchanged and returns false.
func (c *compressor) append(dst, src []byte, codec sarama.CompressionCodec) ([]byte, bool) {
	from := len(dst)
	c.output.limit = from + len(src)
	var err error
	switch codec {
	case sarama.CompressionLZ4:
		dst, err = c.appendLZ4(dst, src)
	case sarama.CompressionZSTD:
		dst, err = c.appendZstd(dst, src)
	case sarama.CompressionGZIP:
		dst, err = c.appendGzip(dst, src)
	case sarama.CompressionSnappy:
		// Kafka's Java client wraps snappy's blocks in the framing of the xerial library.
		c.snappyOut = xerial.Encode(c.snappyOut[:0], src)
		dst = append(dst, c.snappyOut...)
	default:
		err = errNotSmaller
	}

	// A batch is valid without compression too, so a codec's error need not be reported.
	if err != nil || len(dst)-from >= len(src) {
		return append(dst[:from], src...), false
	}
	return dst, true
}

func (c *compressor) appendLZ4(dst, src []byte) ([]byte, error) {
	if c.lz4 == nil {
		c.lz4 = lz4.NewWriter(nil)
		if err := c.lz4.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false)); err != nil {
			return dst, err
		}
	}
	return c.appendStreamed(c.lz4, dst, src)
}

func (c *compressor) appendGzip(dst, src []byte) ([]byte, error) {
	if c.gzip == nil {
		c.gzip = gzip.NewWriter(nil)
	}
	return c.appendStreamed(c.gzip, dst, src)
}

// appendStreamed appends src as compressed by a streaming codec.
func (c *compressor) appendStreamed(codec interface {
	io.WriteCloser
	Reset(io.Writer)
}, dst, src []byte,
) ([]byte, error) {
	c.output.buf = dst
	codec.Reset(&c.output)
	_, err := codec.Write(src)
	if closeErr := codec.Close(); err == nil {
		err = closeErr
	}
	dst, c.output.buf = c.output.buf, nil // the writer must not keep a huge request's buffer alive
	return dst, err
}

func (c *compressor) appendZstd(dst, src []byte) ([]byte, error) {
	if c.zstd == nil {
		var err error
		if c.zstd, err = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false)); err != nil {
			return dst, err
		}
	}
	return c.zstd.EncodeAll(src, dst), nil
}
