package kafkaread

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/IBM/sarama"
)

// This file speaks version 10 of Fetch, so that records can be decoded where they are. It handles only what goes well.
// A partition that it cannot advance is left to a Reader.

const (
	fetchCall = 1
	// togetherBytes bounds a response, apart from its first batch.
	togetherBytes = 512 << 10
)

var errLongResponse = errors.New("the response is too long")

// fetcher has the buffers of one read.
type fetcher struct {
	batches

	clientID string
	visit    Visit
	buf      []byte
}

// fetch returns a response that is valid until the next call. The cursors of a topic must follow each other.
func (f *fetcher) fetch(c net.Conn, cursors []*cursor) ([]byte, error) {
	f.buf = appendFetch(f.buf[:0], f.clientID, cursors)
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		return nil, err
	}
	if _, err := c.Write(f.buf); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(c, f.buf[:4]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(f.buf)
	if size > uint32(sarama.MaxResponseSize) {
		return nil, errLongResponse
	}
	f.buf = slices.Grow(f.buf[:0], int(size))[:size]
	if _, err := io.ReadFull(c, f.buf); err != nil {
		return nil, err
	}
	return f.buf, c.SetDeadline(time.Time{})
}

func appendFetch(b []byte, clientID string, cursors []*cursor) []byte {
	put32 := func(n int32) { b = binary.BigEndian.AppendUint32(b, uint32(n)) }
	put64 := func(n int64) { b = binary.BigEndian.AppendUint64(b, uint64(n)) }
	putText := func(s string) { b = append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...) }
	put32(0) // the size
	put32(fetchCall<<16 | fetchVersion)
	put32(0) // correlation id
	putText(clientID)
	put32(-1) // not a replica
	put32(int32(fetchWait.Milliseconds()))
	put32(1) // bytes to wait for
	put32(togetherBytes)
	b = append(b, byte(sarama.ReadCommitted))
	put32(0)  // no session,
	put32(-1) // and none is wanted
	countAt, topics := len(b), uint32(0)
	put32(0)
	for ; len(cursors) > 0; topics++ {
		n := 1
		for n < len(cursors) && cursors[n].topic == cursors[0].topic {
			n++
		}
		putText(cursors[0].topic)
		put32(int32(n))
		for _, u := range cursors[:n] {
			put32(u.number)
			put32(-1) // any leader epoch
			put64(u.From)
			put64(-1) // a follower's first offset
			put32(u.limit)
		}
		cursors = cursors[n:]
	}
	put32(0) // topics to forget
	binary.BigEndian.PutUint32(b[countAt:], topics)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	return b
}

// block is what a response has for one cursor.
type block struct {
	extent

	cursor           *cursor
	aborted, records []byte
}

// blocksOf splits a response, and leaves out the partitions with errors.
func blocksOf(response []byte, cursors []*cursor) (blocks []block) {
	asked := make(map[partitionOf]*cursor, len(cursors))
	for _, u := range cursors {
		asked[u.partitionOf] = u
	}
	in := input{rest: response}
	in.take(8) // correlation id, throttle time
	if in.int16() != 0 {
		return nil
	}
	in.take(4) // session
	for topics := in.int32(); topics > 0 && !in.short; topics-- {
		topic := string(in.take(int64(in.int16())))
		for partitions := in.int32(); partitions > 0 && !in.short; partitions-- {
			u, code := asked[partitionOf{topic, in.int32()}], in.int16()
			in.take(24) // the partition's end, last stable offset and start
			aborted := in.take(abortedBytes * max(int64(in.int32()), 0))
			records := in.take(max(int64(in.int32()), 0))
			if u != nil && code == 0 && !in.short {
				blocks = append(blocks, block{extentOf(records), u, aborted, records})
			}
		}
	}
	return blocks
}

// readBlocks visits their records, and reports whether any cursor has moved.
func (f *fetcher) readBlocks(blocks []block) (moved bool, _ error) {
	for _, b := range blocks {
		before := b.cursor.From
		if err := f.read(b.cursor, b.records, b.aborted, f.visit); err != nil {
			return false, err
		}
		moved = moved || b.cursor.From > before
	}
	return moved, nil
}

// input reads the protocol's types. After a read beyond its end, short is set and all results are zero.
type input struct {
	rest  []byte
	short bool
}

func (in *input) take(n int64) []byte {
	if n < 0 || n > int64(len(in.rest)) {
		in.rest, in.short = nil, true
		return nil
	}
	b := in.rest[:n:n]
	in.rest = in.rest[n:]
	return b
}

func (in *input) int16() int16 {
	if b := in.take(2); b != nil {
		return int16(binary.BigEndian.Uint16(b))
	}
	return 0
}

func (in *input) int32() int32 {
	if b := in.take(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

func (in *input) int64() int64 {
	if b := in.take(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

func (in *input) varint() int64 {
	if len(in.rest) > 0 && in.rest[0] < 0x80 { // most are short
		n := int64(in.rest[0])
		in.rest = in.rest[1:]
		return n>>1 ^ -(n & 1)
	}
	n, size := binary.Varint(in.rest)
	if size <= 0 {
		in.rest, in.short = nil, true
		return 0
	}
	in.rest = in.rest[size:]
	return n
}

// nullable reads bytes after a varint with their length.
func (in *input) nullable() []byte {
	if n := in.varint(); n >= 0 {
		return in.take(n)
	}
	return nil
}
