package backlog

import (
	"context"
	"time"

	"outbox-relay/relay/kafka"
)

// renewalIntervals is after how many intervals of a Backlog the progress of redrive is stored again.
const renewalIntervals = 120

// renew stores a partition's progress again if that is due. Kafka would otherwise forget it after
// offsets.retention.minutes, and dead letters that were redriven or discarded would be pending again.
//
// Kafka cannot compare and set an offset. So call it only for a place that two counts have seen. It reads the place
// again right before it writes. If it still undoes a command's step, those dead letters are only listed again.
func (b *Backlog) renew(ctx context.Context, letters *kafka.Letters, partition int32, t *tally) {
	if t.place.Closing || time.Since(t.renewed) < time.Duration(b.renewal.Load()) {
		return
	}
	t.renewed = time.Now()
	if t.place.Offset < 0 {
		return
	}
	places, err := letters.Places(ctx)
	if err == nil && places[partition] == t.place {
		err = letters.Annotate(partition, t.place.Offset, t.place.Note)
	}
	if err != nil && ctx.Err() == nil {
		b.Logger.Warn("cannot renew the offsets that record the progress of redrive, so Kafka may expire them", "err",
			err.Error())
	}
}
