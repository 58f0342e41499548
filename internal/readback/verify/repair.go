package verify

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/IBM/sarama"
	"golang.org/x/time/rate"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/kafka/republish"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/router"
)

const (
	// maxRepairRows bounds the memory of a repair.
	maxRepairRows = 2_000_000
	// guardedChunk keeps MySQL transactions short while each row waits for Kafka.
	guardedChunk = 1000
)

// ErrNoTopic means that a repair has left out the rows of a topic that does not exist, instead of waiting for it.
var ErrNoTopic = errors.New("does not exist")

// CheckRepair reports whether the repair is within its size limit.
func (r *Report) CheckRepair() error {
	if r.Repairable > maxRepairRows {
		return fmt.Errorf(`%d rows need to be repaired, but the limit for one repair is %d, `+
			`so none of them were published; narrow the range, and run "outbox-relay verify --repair" on one part at a `+
			`time (with --since and --until, or --ids), or use "outbox-relay replay"`,
			r.Repairable, maxRepairRows)
	}
	return nil
}

// rowVersion identifies a row with the content that it had in the comparison.
func (e *entry) rowVersion() uint64 {
	return combineHashes(combineHashes(e.content, e.origin), uint64(e.kind))
}

// Repair publishes the repairable rows, oldest first, and returns how many Kafka acknowledged. It reads them again, and
// leaves out those that have changed or whose key has got a record in a compacted topic. A row that Kafka rejects or
// has no topic for is an error, but the others are published. Request.List must include Missing and Different. The
// Cluster must stay connected after ctx ends. A repair that succeeds marks its rows, or sets MarkErr.
func (r *Report) Repair(ctx context.Context) (repaired int64, err error) {
	return r.RepairFrom(ctx, context.WithoutCancel(ctx), r.run.source.repairReaders, rate.Inf)
}

// RowReaders reads the rows of a comparison again.
type RowReaders struct {
	Binlog func(context.Context, func(*outboxread.Row) error) error
	Tables func(context.Context, outboxread.Scan, func(*outboxread.Row) error) error
}

// RepairFrom is Repair for the repairable ones among rows, with a limit on the records per second. Records
// that were sent are waited for until lasting ends, so that a stop does not come between overwriting a value and
// restoring it.
func (r *Report) RepairFrom(ctx, drainCtx context.Context, rows RowReaders, perSecond rate.Limit) (repaired int64, err error) {
	if err := r.CheckRepair(); err != nil || r.Repairable == 0 {
		return 0, err
	}
	wanted := &rowsToRepair{list: make([]rowToRepair, 0, r.Repairable), kinds: map[entryKind]bool{}}
	guard := r.run.newKeyGuard()
	how, limit := outboxread.Scan{InOrder: true}, rate.NewLimiter(perSecond, guardedChunk/10)
	var noTopic error
	err = r.findings.each(ctx, func(e *entry) error {
		if !e.isRepairable() {
			return nil
		}
		if name := r.run.topics.absentTopic(e); name != "" {
			noTopic = cmp.Or(noTopic, fmt.Errorf("topic %s %w", name, ErrNoTopic))
			return nil
		}
		wanted.add(e)
		if r.run.topics.list[e.topic].Compacted {
			guard.hasNewRecord[e.key], how.ChunkRows = false, guardedChunk
		}
		return nil
	}, nil)
	if err != nil {
		return 0, err
	}
	wanted.sort()
	p, err := republish.StartPublisher(drainCtx, r.run.Kafka)
	if err != nil {
		return 0, err
	}
	defer p.Close()
	guard.publisher, p.SkipsRejected = p, true
	sent := afterpublish.NewMarkQueue(r.run.Marking, r.run.Rows.FoldCase)
	defer sent.Close()
	markSent := func() error {
		err := p.Drain()
		if err == nil && p.Rejected() == nil && r.MarkErr == nil {
			r.MarkErr = sent.Flush(ctx)
		}
		sent.Clear()
		r.Marked = sent.Written()
		return err
	}
	var d expectedSet
	publish := func(row *outboxread.Row) (err error) {
		if err := limit.Wait(ctx); err != nil {
			return err
		}
		if ok, err := d.rules.Record(ctx, row, &d.rec); !ok {
			return err
		}
		before := p.Sent()
		if _, compacted := guard.hasNewRecord[d.key]; compacted {
			err = guard.publish(drainCtx, &d.rec, d.key)
		} else {
			err = p.Publish(&d.rec)
		}
		if p.Sent() > before && r.run.needsMark(row) {
			sent.Add(ctx, r.run.Rows.TableOf(row), &row.Row)
		}
		if err == nil && sent.Waiting() >= cleanupBatchSize {
			err = markSent()
		}
		return err
	}
	err = r.run.eachRowInRepairOrder(ctx, rows, how, wanted, &d, publish)
	if err == nil {
		err = markSent()
	}
	err = cmp.Or(err, p.Drain(), p.Rejected(), noTopic)
	return p.Acked() - guard.restored, err
}

// compactedKeyGuard publishes to compacted topics while the relay does. Kafka has no conditional write, so the guard reads the
// end of the partition before and after each record.
type compactedKeyGuard struct {
	*Verifier
	topics *topicSet
	hasher *recordHasher

	publisher interface {
		Publish(*router.Record) error
		Drain() error
		Mark() []byte
	}
	hasNewRecord map[uint64]bool // by key to repair: whether it has got a record since the comparison
	restored     int64
}

func (r *run) newKeyGuard() *compactedKeyGuard {
	return &compactedKeyGuard{Verifier: r.Verifier, topics: r.topics, hasher: &r.builder.hasher, hasNewRecord: map[uint64]bool{}}
}

// publish sends rec unless its key has a new record. If one arrives just ahead of rec, it is sent again after rec.
func (g *compactedKeyGuard) publish(ctx context.Context, rec *router.Record, key uint64) error {
	t := g.topics.list[g.topics.index[rec.Topic]]
	rec.Partition = g.Kafka.PartitionOf(rec, t.Partitions)
	if rec.Partition < 0 || rec.Partition >= t.Partitions {
		return nil // Kafka would reject it
	}
	if _, err := g.readTail(ctx, t, rec.Partition, key); err != nil || g.hasNewRecord[key] {
		return err
	}
	for next, restoring := rec, false; next != nil; restoring = true {
		err := cmp.Or(g.publisher.Publish(next), g.publisher.Drain())
		if err == nil {
			if restoring {
				g.restored++
			}
			next, err = g.readTail(ctx, t, rec.Partition, key)
		}
		if err != nil {
			return fmt.Errorf("%w; check the latest value of key %q in topic %s", err, rec.Key, t.name)
		}
	}
	return nil
}

// readTail reads the new records of a partition. It returns the last one of key that someone else wrote, if one of
// this repair follows it.
func (g *compactedKeyGuard) readTail(
	ctx context.Context, t *topic, n int32, key uint64,
) (overwritten *router.Record, err error) {
	end, err := g.Cluster.Offset(ctx, t.name, n, sarama.OffsetNewest)
	if err != nil {
		return nil, err
	}
	own := func(h router.Header) bool {
		return h.Key == republish.Header && bytes.Equal(h.Value, g.publisher.Mark())
	}
	var latest *router.Record
	err = g.Cluster.Read(ctx, t.name, n, t.partitions[n].end, end, func(m *sarama.ConsumerMessage) error {
		rec := new(router.Record)
		fillRecord(rec, m)
		found := g.hasher.entryOf(rec).key
		if _, watched := g.hasNewRecord[found]; watched {
			g.hasNewRecord[found] = true
		}
		switch {
		case found != key:
		case slices.ContainsFunc(rec.Headers, own):
			overwritten = latest
		default:
			latest, overwritten = rec, nil
		}
		return nil
	})
	t.partitions[n].end = end
	return overwritten, err
}
