package kafkaread

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// sealed returns a batch around the bytes of some records.
func sealed(first int64, count int32, attributes int16, records []byte) []byte {
	b := kmsg.RecordBatch{
		FirstOffset: first, Magic: 2, Attributes: attributes, LastOffsetDelta: max(count-1, 0), NumRecords: count,
		Records: records,
	}
	const lengthEnd, crcAt, crcEnd = 12, 17, 21
	b.Length = int32(len(b.AppendTo(nil)) - lengthEnd)
	raw := b.AppendTo(nil)
	binary.BigEndian.PutUint32(raw[crcAt:], crc32.Checksum(raw[crcEnd:], castagnoli))
	return raw
}

func twoRecords() (records []byte) {
	for n := range int32(2) {
		r := kmsg.Record{OffsetDelta: n, Value: []byte("v"), Headers: []kmsg.Header{{Key: "id", Value: []byte("1")}}}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		records = r.AppendTo(records)
	}
	return records
}

func offsetsIn(records []byte, part Range) (offsets []int64, next int64, err error) {
	var d batches
	defer d.close()
	u := cursor{Range: part}
	err = d.read(&u, records, nil, func(m *sarama.ConsumerMessage) error {
		offsets = append(offsets, m.Offset)
		return nil
	})
	return offsets, u.From, err
}

func TestACutOrDamagedBatchIsLeftUnread(t *testing.T) {
	t.Parallel()
	whole := slices.Concat(sealed(0, 2, 0, twoRecords()), sealed(2, 0, 0, nil))
	last := sealed(3, 2, 0, twoRecords())
	expect := func(tail []byte, wantNext int64, want ...int64) {
		t.Helper()
		got, next, err := offsetsIn(slices.Concat(whole, tail), Range{From: 1, End: 9})
		if err != nil || next != wantNext || !slices.Equal(got, want) {
			t.Errorf("after %x: offsets %v, next %d, %v", tail, got, next, err)
		}
	}
	expect(last, 5, 1, 3, 4)
	const checkedFrom = 16 // the magic byte; the checksum covers all that follows it
	for n := range len(last) {
		expect(last[:n], 3, 1)
		if damaged := slices.Clone(last); n >= checkedFrom {
			damaged[n] ^= 0x10
			expect(damaged, 3, 1)
		}
	}
}

func FuzzBatches(f *testing.F) {
	f.Add(int32(2), int16(0), twoRecords())
	f.Add(int32(1), int16(control|transactional), twoRecords())
	f.Add(int32(2), int16(sarama.CompressionLZ4), twoRecords())
	f.Fuzz(func(t *testing.T, count int32, attributes int16, records []byte) {
		codec := sarama.CompressionCodec(attributes & codecMask)
		if codec == sarama.CompressionSnappy || codec == sarama.CompressionZSTD {
			return // their libraries allocate what the input asks for
		}
		part := Range{From: 1, End: 50}
		offsets, _, _ := offsetsIn(sealed(0, count, attributes, records), part)
		if slices.ContainsFunc(offsets, func(n int64) bool { return n < part.From || n >= part.End }) {
			t.Errorf("offsets %v", offsets)
		}
		u := &cursor{topic: "t", Range: part}
		reader := fetcher{visit: func(*sarama.ConsumerMessage) error { return nil }}
		_, _ = reader.readBlocks(blocksOf(records, []*cursor{u}))
		if e := extentOf(records); e.bytes > len(records) {
			t.Errorf("%+v in %d bytes", e, len(records))
		}
	})
}
