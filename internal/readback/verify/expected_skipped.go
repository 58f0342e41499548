package verify

import (
	"context"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/table/rulehistory"
)

// This file recognizes the rows that an operator has let the relay pass in bulk. The history has no ids for them.

// wasCoveredByPermit reports whether a permit has covered a row. due are the periods in which the relay may have read it.
func (b *recordBuilder) wasCoveredByPermit(
	ctx context.Context, t *tableRuleHistory, at *rulehistory.Row, d *expectedSet, periods rulehistory.PeriodSet,
) bool {
	if d.wasPoisonIn(periods) {
		return t.HasPermitFor(at)
	}

	exceeds := func(limit recordsize.Limit) bool { return b.meter.Exceeds(&d.rec, limit) }
	today := func() recordsize.Limit {
		return recordsize.LimitOf(b.topicOf(ctx, d).MaxMessage, b.Kafka.MaxRequestSize, b.Kafka.Compression)
	}
	return t.HasPermitForOversized(at, d.rec.Topic, exceeds, today)
}

// wasSkippedWithTopic reports whether a table's row is for a topic that was skipped, and that Kafka still lacks.
func (b *recordBuilder) wasSkippedWithTopic(ctx context.Context, t *tableRuleHistory, at *rulehistory.Row, d *expectedSet) bool {
	return t.MayBeSkippedWith(at, d.rec.Topic) && b.topicOf(ctx, d).isAbsent()
}

// topicOf describes a row's topic, and does not add it to those that are read. One that ACLs hide is absent.
// After another error, it says nothing.
func (b *recordBuilder) topicOf(ctx context.Context, d *expectedSet) *topic {
	name := d.rec.Topic
	if b.describedTopics[name] == nil {
		b.describedTopics[name] = new(topic)
		if found, err := b.topics.describe(ctx, name); err == nil || kafkaread.Denied(err) {
			b.describedTopics[name] = &topic{Topic: found, name: name}
		}
	}
	return b.describedTopics[name]
}

// wasPoisonIn reports whether the rules of one of some periods have no record for the row.
func (d *expectedSet) wasPoisonIn(periods rulehistory.PeriodSet) bool {
	isPoisonIn := func(f *expectedRecord) bool { return f.routing.has(isPoison) && f.periods&periods != 0 }
	for i := range d.alternatives {
		if isPoisonIn(&d.alternatives[i]) {
			return true
		}
	}
	return isPoisonIn(&d.expectedRecord)
}
