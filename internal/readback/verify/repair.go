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

// This file publishes the rows that a comparison has found missing or different. verify --repair, fix and the audit
// call it on the comparison's Report. The report has only hashes of the rows (as entry values), so a repair reads the
// rows again, and publishes those whose hashes are unchanged.
//
// Compacted topics need extra care, because consumers keep only the last record of each key. If the repair published an
// old row just after the relay had published a newer row with the same key, the old value would win. compactedKeyGuard
// prevents that.

const (
	// maxRepairRows is the most rows that one repair publishes. It limits the memory that the repair needs.
	maxRepairRows = 2_000_000
	// guardedChunk is the number of rows to read in one MySQL transaction when a compacted topic is repaired. Each such
	// row waits for Kafka, so a smaller chunk keeps the transactions short.
	guardedChunk = 1000
)

// ErrNoTopic means that a repair has left out the rows of a topic that does not exist, instead of waiting for the topic
// to be created.
var ErrNoTopic = errors.New("does not exist")

// CheckRepair returns an error if the report has too many rows for one repair.
func (r *Report) CheckRepair() error {
	if r.Repairable > maxRepairRows {
		return fmt.Errorf(`%d rows need to be repaired, but the limit for one repair is %d, `+
			`so none of them were published; narrow the range, and run "outbox-relay verify --repair" on one part at a `+
			`time (with --since and --until, or --ids), or use "outbox-relay replay"`,
			r.Repairable, maxRepairRows)
	}
	return nil
}

// rowVersion returns a hash of the row's table and id, its content, and whether it was read from the table or from the
// binlog. A row that is read again has the same version only if it has not changed.
func (e *entry) rowVersion() uint64 {
	return combineHashes(combineHashes(e.content, e.origin), uint64(e.kind))
}

// Repair publishes the repairable rows, oldest first, and returns how many of them Kafka has acknowledged. It leaves
// out a row that has changed since the comparison, or whose key has since received a record in a compacted topic. If
// Kafka rejects a row or its topic does not exist, Repair publishes the other rows and then returns an error.
//
// A successful repair also marks its rows as published, and reports a failure to do so in MarkErr.
// Request.ListedStatuses must include Missing and Different. Verifier.Cluster must stay connected after ctx ends,
// because Repair still waits for the records that it has sent.
func (r *Report) Repair(ctx context.Context) (repaired int64, err error) {
	return r.RepairFrom(ctx, context.WithoutCancel(ctx), r.run.source.repairReaders, rate.Inf)
}

// RowReaders has the functions with which a repair reads the compared rows again, from the binlog and from the tables.
type RowReaders struct {
	Binlog func(context.Context, func(*outboxread.Row) error) error
	Tables func(context.Context, outboxread.Scan, func(*outboxread.Row) error) error
}

// RepairFrom is like Repair, but reads the rows with the given readers, and publishes at most perSecond records per
// second. It works in three steps:
//  1. Collect the rowVersion of each repairable finding in wanted.
//  2. Read the rows again. eachRowInRepairOrder visits only those whose version is in wanted, oldest first.
//  3. Publish each visited row, through the guard if its topic is compacted, and mark the rows in batches.
//
// When ctx ends, no further row is published, but RepairFrom waits for the records already sent until drainCtx ends.
// Otherwise it could stop after overwriting a newer value in a compacted topic and before restoring that value.
func (r *Report) RepairFrom(ctx, drainCtx context.Context, rows RowReaders,
	perSecond rate.Limit) (repaired int64, err error) {
	if err := r.CheckRepair(); err != nil || r.Repairable == 0 {
		return 0, err
	}

	// Collect the versions of the rows to publish, and the keys to guard in compacted topics.
	wanted := &rowsToRepair{list: make([]rowToRepair, 0, r.Repairable), kinds: map[entryKind]bool{}}
	guard := r.run.newKeyGuard()
	// The limiter allows bursts of a tenth of a chunk.
	scan, limit := outboxread.Scan{InOrder: true}, rate.NewLimiter(perSecond, guardedChunk/10)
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
			// Adding the key to the map is what makes the guard watch it.
			guard.hasNewRecord[e.key], scan.ChunkRows = false, guardedChunk
		}
		return nil
	}, nil)
	if err != nil {
		return 0, err
	}
	wanted.sort()

	publisher, err := republish.StartPublisher(drainCtx, r.run.Kafka)
	if err != nil {
		return 0, err
	}
	defer publisher.Close()
	// A record that Kafka rejects causes no error in Publish or Drain. Such a record counts in Sent but not in Acked,
	// and Rejected returns the first rejection from then on.
	guard.publisher = publisher

	// A row may be marked only after Kafka has acknowledged its record. markSent therefore waits for all sent records. If
	// Kafka has rejected any record, no further rows are marked, since the queue may include the rejected row.
	toMark := afterpublish.NewMarkQueue(r.run.Marking, r.run.Rows.FoldCase)
	defer toMark.Close()
	markSent := func() error {
		err := publisher.Drain()
		if err == nil && publisher.Rejected() == nil && r.MarkErr == nil {
			r.MarkErr = toMark.Flush(ctx)
		}
		toMark.Clear()
		r.Marked = toMark.Written()
		return err
	}

	// eachRowInRepairOrder fills expected with the expected records of a row before it calls publish for that row.
	var expected expectedSet
	publish := func(row *outboxread.Row) (err error) {
		if err := limit.Wait(ctx); err != nil {
			return err
		}
		// Build the record to send, under the rules of the expected record. ok is false if there is none, as for a poison
		// row.
		if ok, err := expected.rules.Record(ctx, row, &expected.rec); !ok {
			return err
		}

		before := publisher.Sent()
		if _, compacted := guard.hasNewRecord[expected.key]; compacted {
			err = guard.publish(drainCtx, &expected.rec, expected.key)
		} else {
			err = publisher.Publish(&expected.rec)
		}

		if publisher.Sent() > before && r.run.needsMark(row) { // the guard may have left the row out
			toMark.Add(ctx, r.run.Rows.TableOf(row), &row.Row)
		}
		if err == nil && toMark.Waiting() >= cleanupBatchSize {
			err = markSent()
		}
		return err
	}

	err = r.run.eachRowInRepairOrder(ctx, rows, scan, wanted, &expected, publish)
	if err == nil {
		err = markSent()
	}

	err = cmp.Or(err, publisher.Drain(), publisher.Rejected(), noTopic)
	return publisher.Acked() - guard.restored, err // records that the guard has restored are not repaired rows
}

// compactedKeyGuard publishes to a compacted topic without overwriting a newer value that the relay publishes at the
// same time. Kafka has no conditional write, so the guard reads the end of the partition before and after each record.
//
// For example, the repair finds no new record for key K, and publishes the old value 1. Just before that record
// arrives, the relay publishes the value 2. The second read shows 2 followed by 1, so the guard publishes 2 again.
type compactedKeyGuard struct {
	*Verifier
	topics *topicSet
	hasher *recordHasher

	publisher interface {
		Publish(*router.Record) error
		Drain() error // waits until Kafka has acknowledged the published records
		Mark() []byte // returns the value of the replay header in this repair's records
	}
	// hasNewRecord has an element for each key to repair, by the hash of its topic and key. The element is true once the
	// key has received a record since the comparison. This repair's own records count too, so the guard publishes at most
	// one row of each key.
	hasNewRecord map[uint64]bool
	restored     int64 // the number of newer records that the guard has published again
}

func (r *run) newKeyGuard() *compactedKeyGuard {
	return &compactedKeyGuard{Verifier: r.Verifier, topics: r.topics, hasher: &r.builder.hasher,
		hasNewRecord: map[uint64]bool{}}
}

// publish publishes rec, unless its key has received a record since the comparison. If another producer's record
// arrives just ahead of rec, publish sends that record again, so that it stays last. key is the hash of rec's topic and
// key.
func (g *compactedKeyGuard) publish(ctx context.Context, rec *router.Record, key uint64) error {
	t := g.topics.list[g.topics.index[rec.Topic]]
	rec.Partition = g.Kafka.PartitionOf(rec, t.Partitions)
	if rec.Partition < 0 || rec.Partition >= t.Partitions {
		return nil // Kafka would reject it
	}

	if _, err := g.readTail(ctx, t, rec.Partition, key); err != nil || g.hasNewRecord[key] {
		return err
	}

	// A restored record can itself overwrite an even newer record, so repeat until nothing was overwritten.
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

// readTail reads the records that partition n has received since it was last read, and updates hasNewRecord. It starts
// at t.partitions[n].end, where the comparison or the previous call stopped, and advances that offset. Each record is
// therefore read only once, and must update hasNewRecord for whichever key it has, not only for key.
//
// If this repair has overwritten another producer's latest record for key, readTail returns that record. Otherwise it
// returns nil. A record is this repair's own if its replay header has the value of publisher.Mark, which has nothing to
// do with marking rows.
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
	var latest *router.Record // the last record for key from another producer
	err = g.Cluster.Read(ctx, t.name, n, t.partitions[n].end, end, func(m *sarama.ConsumerMessage) error {
		rec := new(router.Record)
		fillRecord(rec, m)
		recKey := g.hasher.entryOf(rec).key
		if _, watched := g.hasNewRecord[recKey]; watched {
			g.hasNewRecord[recKey] = true
		}

		switch {
		case recKey != key:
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
