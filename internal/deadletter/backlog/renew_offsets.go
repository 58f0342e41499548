package backlog

import (
	"context"
	"time"

	"outbox-relay/internal/kafka/publisher"
)

// This file keeps the states of dead letters from expiring. The states are stored as the committed offsets and metadata
// of a consumer group, which Kafka deletes after offsets.retention.minutes without a commit. Dead letters that were
// redriven or discarded would then be pending again. The Backlog therefore commits the same values again from time to
// time.

// renewalIntervals is the time between two renewals, as a multiple of the interval of Backlog.Run. With the default
// settings, that is about an hour.
const renewalIntervals = 120

// renewOffsetIfDue commits a partition's offset and metadata again, unchanged, if the renewal is due. pc has the values
// that the last count has read. Nothing is committed while a redrive is finishing (Closing), or if the group has no
// offset for the partition.
//
// Kafka has no compare-and-set for offsets, so the commit could overwrite the progress of a command that is running. To
// make that unlikely, the caller must have seen the same values in two consecutive counts, and this function reads them
// once more just before it commits. If it still overwrites progress, the affected dead letters only become pending
// again.
func (b *Backlog) renewOffsetIfDue(
	ctx context.Context, client *publisher.Letters, partition int32, pc *partitionCount,
) {
	if pc.committed.Closing || time.Since(pc.renewedAt) < time.Duration(b.renewInterval.Load()) {
		return
	}

	pc.renewedAt = time.Now()
	if pc.committed.Offset < 0 {
		return
	}

	// Places reads each partition's offset and metadata (Note), and Annotate commits them.
	offsets, err := client.Places(ctx)
	if err == nil && offsets[partition] == pc.committed {
		err = client.Annotate(partition, pc.committed.Offset, pc.committed.Note)
	}
	if err != nil && ctx.Err() == nil {
		b.Logger.Warn("cannot renew the offsets that record the progress of redrive, so Kafka may expire them", "err",
			err.Error())
	}
}
