package backlog

import (
	"context"
	"time"

	"outbox-relay/relay/kafka"
)

// renewalIntervals is after how many intervals of a Backlog the progress of redrive is stored again.
const renewalIntervals = 120

// renewOffsetIfDue stores a partition's progress again if that is due. Kafka would otherwise forget it after
// offsets.retention.minutes, and dead letters that were redriven or discarded would be pending again.
//
// Kafka cannot compare and set an offset. So call it only for a place that two counts have seen. It reads the place
// again right before it writes. If it still undoes a command's step, those dead letters are only listed again.
func (b *Backlog) renewOffsetIfDue(ctx context.Context, client *kafka.Letters, partition int32, pc *partitionCount) {
	if pc.committed.Closing || time.Since(pc.renewedAt) < time.Duration(b.renewInterval.Load()) {
		return
	}
	pc.renewedAt = time.Now()
	if pc.committed.Offset < 0 {
		return
	}
	offsets, err := client.Places(ctx)
	if err == nil && offsets[partition] == pc.committed {
		err = client.Annotate(partition, pc.committed.Offset, pc.committed.Note)
	}
	if err != nil && ctx.Err() == nil {
		b.Logger.Warn("cannot renew the offsets that record the progress of redrive, so Kafka may expire them", "err",
			err.Error())
	}
}
