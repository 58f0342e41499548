package verify

import (
	"context"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/table/rulehistory"
)

// This file recognizes the rows that an operator has let the relay pass in bulk. The history has no ids for them.

// wasPermitted reports whether a permit has covered a row. due are the periods in which the relay may have read it.
func (b *formBuilder) wasPermitted(
	ctx context.Context, t *tablePast, at *rulehistory.Row, d *description, due rulehistory.PeriodSet,
) bool {
	if d.wasRejected(due) {
		return t.HasPermitFor(at)
	}

	exceeds := func(limit recordsize.Limit) bool { return b.meter.Exceeds(&d.rec, limit) }
	today := func() recordsize.Limit {
		return recordsize.LimitOf(b.topicOf(ctx, d).MaxMessage, b.Kafka.MaxRequestSize, b.Kafka.Compression)
	}
	return t.HasPermitForOversized(at, d.rec.Topic, exceeds, today)
}

// wasSkippedWithTopic reports whether a table's row is for a topic that was skipped, and that Kafka still lacks.
func (b *formBuilder) wasSkippedWithTopic(ctx context.Context, t *tablePast, at *rulehistory.Row, d *description) bool {
	return t.MayBeSkippedWith(at, d.rec.Topic) && b.topicOf(ctx, d).isAbsent()
}

// topicOf describes a row's topic, and does not add it to those that are read. One that ACLs hide is absent.
// After another error, it says nothing.
func (b *formBuilder) topicOf(ctx context.Context, d *description) *topic {
	name := d.rec.Topic
	if b.described[name] == nil {
		b.described[name] = new(topic)
		if found, err := b.topics.describe(ctx, name); err == nil || kafkaread.Denied(err) {
			b.described[name] = &topic{Topic: found, name: name}
		}
	}
	return b.described[name]
}

// wasRejected reports whether the rules of one of some periods have no record for the row.
func (d *description) wasRejected(periods rulehistory.PeriodSet) bool {
	rejects := func(f *form) bool { return f.shape.has(poison) && f.periods&periods != 0 }
	for i := range d.others {
		if rejects(&d.others[i]) {
			return true
		}
	}
	return rejects(&d.form)
}
