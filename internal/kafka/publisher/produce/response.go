package produce

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"
)

// ErrMalformed reports a response that is not a valid produce response.
var ErrMalformed = errors.New("malformed produce response")

// parse decodes the part of a response after its correlation id. The format is specified at
// https://kafka.apache.org/protocol#The_Messages_Produce.
func parse(b []byte, version int16) (*sarama.ProduceResponse, error) {
	d := decoder{rest: b, flexible: version >= versionFlexible}
	resp := &sarama.ProduceResponse{Version: version, Blocks: map[string]map[int32]*sarama.ProduceResponseBlock{}}
	d.tags(nil) // of the header

	// The topics, each with the results of its partitions.
	for range d.count() {
		if d.malformed {
			break
		}
		name := d.topic(version)
		parts := make(map[int32]*sarama.ProduceResponseBlock)
		for range d.count() {
			if d.malformed {
				break
			}
			index := int32(d.u32())
			parts[index] = d.block(version)
		}
		d.tags(nil)
		if name == nil {
			d.malformed = true
			break
		}
		resp.Blocks[*name] = parts
	}

	resp.ThrottleTime = time.Duration(int32(d.u32())) * time.Millisecond
	d.tags(func(tag uint64, d *decoder) {
		if tag == 0 { // the addresses of the new leaders (KIP-951)
			resp.NodeEndpoints = d.endpoints()
		}
	})

	if d.malformed || len(d.rest) > 0 {
		return nil, fmt.Errorf("%w of version %d: %d bytes, %d left over", ErrMalformed, version, len(b), len(d.rest))
	}
	return resp, nil
}

// decoder reads a response's fields in order. After an error it sets malformed and returns zero values.
type decoder struct {
	rest      []byte
	flexible  bool
	malformed bool
}

// topic reads the name or the id of a topic.
func (d *decoder) topic(version int16) *string {
	if version >= VersionByID {
		return stringOf(d.take(len(sarama.Uuid{})))
	}
	return d.string()
}

// block reads the result of one batch. It keeps only the record error with the lowest index: there may be thousands,
// and the batch is split at that one.
func (d *decoder) block(version int16) *sarama.ProduceResponseBlock {
	b := &sarama.ProduceResponseBlock{Err: sarama.KError(int16(d.u16())), Offset: int64(d.u64())}
	if millis := int64(d.u64()); millis >= 0 { // -1 unless the topic uses LogAppendTime
		b.Timestamp = time.UnixMilli(millis)
	}
	if version >= versionLogStart {
		b.StartOffset = int64(d.u64())
	}

	if version >= versionRecordErrors {
		for range d.count() {
			if d.malformed {
				break
			}
			index, text := int32(d.u32()), d.stringBytes()
			d.tags(nil)
			if len(b.RecordErrors) == 0 || index < b.RecordErrors[0].BatchIndex {
				b.RecordErrors = []sarama.ProduceResponseRecordError{{BatchIndex: index, BatchIndexErrorMessage: stringOf(text)}}
			}
		}
		b.ErrorMessage = d.string()
	}

	d.tags(func(tag uint64, d *decoder) {
		if tag == 0 { // the partition's new leader (KIP-951)
			b.CurrentLeader = &sarama.ProduceResponseCurrentLeader{LeaderID: int32(d.u32()), LeaderEpoch: int32(d.u32())}
			d.tags(nil)
		}
	})
	return b
}

func (d *decoder) endpoints() (nodes []*sarama.ProduceResponseNodeEndpoint) {
	for range d.count() {
		if d.malformed {
			break
		}
		n := &sarama.ProduceResponseNodeEndpoint{NodeID: int32(d.u32())}
		if host := d.string(); host != nil {
			n.Host = *host
		}
		n.Port, n.Rack = int32(d.u32()), d.string()
		d.tags(nil)
		nodes = append(nodes, n)
	}
	return nodes
}

var zeros [8]byte

// take returns the next n bytes. If fewer are left, it returns up to 8 zeros, so that reading a number needs no check.
func (d *decoder) take(n int) []byte {
	if n < 0 || n > len(d.rest) || d.malformed {
		d.malformed = true
		d.rest = nil
		return zeros[:min(max(n, 0), len(zeros))]
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) u16() uint16 { return binary.BigEndian.Uint16(d.take(2)) }
func (d *decoder) u32() uint32 { return binary.BigEndian.Uint32(d.take(4)) }
func (d *decoder) u64() uint64 { return binary.BigEndian.Uint64(d.take(8)) }

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 || v > 1<<31 {
		d.malformed, d.rest = true, nil
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// count reads the length of an array, which is 0 for null. Each element has at least one byte, so a length above the
// remaining bytes is malformed.
func (d *decoder) count() int {
	n := 0
	if d.flexible {
		n = int(d.uvarint()) - 1
	} else {
		n = int(int32(d.u32()))
	}
	if n > len(d.rest) {
		d.malformed, d.rest = true, nil
	}
	if d.malformed {
		return 0
	}
	return max(n, 0)
}

// string reads a nullable string.
func (d *decoder) string() *string { return stringOf(d.stringBytes()) }

func stringOf(b []byte) *string {
	if b == nil {
		return nil
	}
	s := string(b)
	return &s
}

// stringBytes reads a string's bytes, or nil for null.
func (d *decoder) stringBytes() []byte {
	n := 0
	if d.flexible {
		n = int(d.uvarint()) - 1
	} else {
		n = int(int16(d.u16()))
	}
	if n < 0 || d.malformed {
		return nil
	}
	b := d.take(n)
	if d.malformed {
		return nil
	}
	return b[:n:n]
}

// tags reads the tagged fields of a flexible version, and calls known for each field. Whatever known leaves unread is
// skipped, so tags(nil) skips all fields.
func (d *decoder) tags(known func(tag uint64, field *decoder)) {
	if !d.flexible {
		return
	}
	for range d.uvarint() {
		if d.malformed {
			return
		}
		tag := d.uvarint()
		field := decoder{rest: d.take(int(d.uvarint())), flexible: true}
		if d.malformed {
			return
		}
		if known != nil {
			known(tag, &field)
			d.malformed = d.malformed || field.malformed
		}
	}
}
