package kafkaread

import (
	"bytes"
	"errors"
	"io"

	"github.com/IBM/sarama"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

var errCodec = errors.New("unknown compression")

// codecs keeps the state of the decompressors, which are created on first use. The caller calls close.
type codecs struct {
	in   bytes.Reader
	out  bytes.Buffer
	lz4  *lz4.Reader
	gzip gzip.Reader
	zstd *zstd.Decoder
	flat []byte // the output of snappy or zstd
}

// decompress returns bytes that are valid until the next call.
func (c *codecs) decompress(codec sarama.CompressionCodec, data []byte) (_ []byte, err error) {
	c.in.Reset(data)
	switch codec {
	case sarama.CompressionNone:
		return data, nil
	case sarama.CompressionLZ4:
		if c.lz4 == nil {
			c.lz4 = lz4.NewReader(nil)
		}
		c.lz4.Reset(&c.in)
		return c.drain(c.lz4)
	case sarama.CompressionGZIP:
		if err := c.gzip.Reset(&c.in); err != nil {
			return nil, err
		}
		return c.drain(&c.gzip)
	case sarama.CompressionSnappy:
		c.flat, err = xerial.DecodeInto(c.flat[:0], data)
		return c.flat, err
	case sarama.CompressionZSTD:
		if c.zstd == nil {
			if c.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)); err != nil {
				return nil, err
			}
		}
		c.flat, err = c.zstd.DecodeAll(data, c.flat[:0])
		return c.flat, err
	}
	return nil, errCodec
}

func (c *codecs) drain(r io.Reader) ([]byte, error) {
	c.out.Reset()
	_, err := c.out.ReadFrom(r)
	return c.out.Bytes(), err
}

func (c *codecs) close() {
	if c.zstd != nil {
		c.zstd.Close()
	}
}
