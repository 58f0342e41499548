package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/examples/orders/internal/shop"
	"outbox-relay/kit/outbox"
)

type partition struct {
	service shop.Role
	number  int32
}

type offsets map[partition]int64

func (o offsets) total() (sum int64) {
	for _, offset := range o {
		sum += offset
	}
	return sum
}

// storedRecord is a record as Kafka holds it.
type storedRecord struct {
	*sarama.Record
	partition
	offset int64
	time   time.Time
}

func (r storedRecord) header(name string) string {
	for _, h := range r.Headers {
		if string(h.Key) == name {
			return string(h.Value)
		}
	}
	return ""
}

// brokerRunning does not ask a broker that is starting, because the sandbox would answer only after the start.
func (s *System) brokerRunning() bool { return !s.brokerStarting.Load() && s.kafka.Broker(1).Running() }

// dial connects to the only broker, which leads every partition and coordinates every group.
func (s *System) dial() (*sarama.Broker, error) {
	conn := sarama.NewBroker(s.kafka.Addrs()[0])
	return conn, conn.Open(nil)
}

// offsets returns where each partition ends and what its consumer has committed.
func (s *System) offsets() (ends, committed offsets, err error) {
	conn, err := s.dial()
	if err != nil {
		return nil, nil, err
	}
	defer conn.Close()
	ends, committed = offsets{}, offsets{}
	for _, service := range shop.Services {
		err := eachOffset(conn, string(service), service.Topic(), func(n int32, end, done int64) {
			ends[partition{service, n}] = end
			committed[partition{service, n}] = done
		})
		if err != nil {
			return nil, nil, err
		}
	}
	return ends, committed, nil
}

// eachOffset visits the partitions of a topic, with the offsets that the named group has committed.
func eachOffset(conn *sarama.Broker, name, topic string, visit func(n int32, end, committed int64)) error {
	groupRequest := &sarama.OffsetFetchRequest{Version: 1, ConsumerGroup: name}
	endRequest := &sarama.OffsetRequest{Version: 1}
	for n := range int32(partitions) {
		groupRequest.AddPartition(topic, n)
		endRequest.AddBlock(topic, n, sarama.OffsetNewest, 1)
	}
	groupResponse, err := conn.FetchOffset(groupRequest)
	if err != nil {
		return err
	}
	endResponse, err := conn.GetAvailableOffsets(endRequest)
	if err != nil {
		return err
	}
	for n := range int32(partitions) {
		group, end := groupResponse.GetBlock(topic, n), endResponse.GetBlock(topic, n)
		if group == nil || end == nil {
			return sarama.ErrIncompleteResponse
		}
		if code := cmp.Or(group.Err, end.Err); !errors.Is(code, sarama.ErrNoError) {
			return code
		}
		visit(n, end.Offset, max(group.Offset, 0))
	}
	return nil
}

// fetch returns the records of a partition from an offset on, up to about 1 MiB.
func fetch(conn *sarama.Broker, p partition, from int64) ([]storedRecord, error) {
	request := &sarama.FetchRequest{Version: 10, MaxBytes: 1 << 20, SessionEpoch: -1}
	request.AddBlock(p.service.Topic(), p.number, from, request.MaxBytes, -1)
	response, err := conn.Fetch(request)
	if err != nil {
		return nil, err
	}
	block := response.GetBlock(p.service.Topic(), p.number)
	if block == nil || !errors.Is(block.Err, sarama.ErrNoError) {
		return nil, fmt.Errorf("cannot fetch partition %d of %s", p.number, p.service.Topic())
	}

	var found []storedRecord
	for _, set := range block.RecordsSet {
		if batch := set.RecordBatch; batch != nil {
			for _, record := range batch.Records {
				if offset := batch.FirstOffset + record.OffsetDelta; offset >= from { // Kafka returns whole batches
					found = append(found, storedRecord{record, p, offset, batch.FirstTimestamp.Add(record.TimestampDelta)})
				}
			}
		}
	}
	return found, nil
}

// firstRecords returns the run's records, up to one fetch from each partition.
func (r *Run) firstRecords(ends offsets) ([]storedRecord, error) {
	conn, err := r.dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	var found []storedRecord
	for p, first := range r.firstOffsets {
		if ends[p] == first {
			continue
		}
		fetched, err := fetch(conn, p, first)
		if err != nil {
			return nil, err
		}
		found = append(found, fetched...)
	}
	slices.SortStableFunc(found, func(a, b storedRecord) int { return cmp.Compare(a.number, b.number) })
	return found, nil
}

func markOffsets(_ context.Context, r *Run) (err error) {
	r.firstOffsets, _, err = r.offsets()
	return err
}

var offsetsCommitted = lag(0)

// lag checks how many records come after the committed offsets.
func lag(want int64) action {
	return func(_ context.Context, r *Run) error {
		ends, committed, err := r.offsets()
		if err != nil {
			return err
		}
		return expect("records after the committed offsets", ends.total()-committed.total(), want)
	}
}

// records checks how many records the run has added to Kafka, apart from error reports.
func records(want int) action {
	return besideErrorReports(func(reports int) action {
		return func(_ context.Context, r *Run) error {
			ends, _, err := r.offsets()
			if err != nil {
				return err
			}
			return expect("Kafka records", ends.total()-r.firstOffsets.total(), int64(want+reports))
		}
	})
}

// copyOrderCreated publishes the run's OrderCreated again, to each of the n partitions after the lowest that has it.
func copyOrderCreated(n int32) action {
	return func(_ context.Context, r *Run) error {
		ends, _, err := r.offsets()
		if err != nil {
			return err
		}
		found, err := r.firstRecords(ends)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(found, func(s storedRecord) bool { return s.header(outbox.HeaderType) == "OrderCreated" })
		if i < 0 {
			return errors.New("no OrderCreated is in Kafka")
		}
		config := sarama.NewConfig()
		config.Producer.Partitioner, config.Producer.Return.Successes = sarama.NewManualPartitioner, true
		producer, err := sarama.NewSyncProducer(r.kafka.Addrs(), config)
		if err != nil {
			return err
		}
		defer producer.Close()
		original := found[i]
		var headers []sarama.RecordHeader
		for _, h := range original.Headers {
			headers = append(headers, *h)
		}
		var copies []*sarama.ProducerMessage
		for k := range n {
			copies = append(copies, &sarama.ProducerMessage{
				Topic: original.service.Topic(), Partition: (original.number + 1 + k) % partitions,
				Key: sarama.ByteEncoder(original.Key), Value: sarama.ByteEncoder(original.Value), Headers: headers,
			})
		}
		return producer.SendMessages(copies)
	}
}
