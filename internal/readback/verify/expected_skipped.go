package verify

import (
	"context"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/kafka/recordsize"
	"outbox-relay/internal/table/rulehistory"
)

// A row that an operator has discarded must be reported as skipped, and not as missing. An operator can discard many
// rows at once, with a permit or by skipping a whole topic, and the rule history then stores no ids. This file works
// out whether such an instruction covered a row. For example, a row that is in the range of a permit was covered only
// if it was poison or too large.

// wasCoveredByPermit reports whether a permit let the relay replace or discard a row. periods are the rule periods in
// which the relay may have read the row.
func (b *recordBuilder) wasCoveredByPermit(
	ctx context.Context, t *tableRuleHistory, at *rulehistory.Row, d *expectedSet, periods rulehistory.PeriodSet,
) bool {
	if d.wasPoisonIn(periods) {
		return t.HasPermitFor(at)
	}

	// The rules yield a record, so a permit can have covered the row only if the record was too large for Kafka.
	// HasPermitForOversized tests the record against the limit that the permit has stored. If the row's time is not within
	// the permit's own period, the record must exceed today's limit too.
	exceeds := func(limit recordsize.Limit) bool { return b.meter.Exceeds(&d.rec, limit) }
	today := func() recordsize.Limit {
		return recordsize.LimitOf(b.topicOf(ctx, d).MaxMessage, b.Kafka.MaxRequestSize, b.Kafka.Compression)
	}
	return t.HasPermitForOversized(at, d.rec.Topic, exceeds, today)
}

// wasSkippedWithTopic reports whether a row that was read from its table belongs to a topic that an operator has
// skipped, and that still does not exist. Once the topic exists, the row may instead have been published and lost.
func (b *recordBuilder) wasSkippedWithTopic(
	ctx context.Context, t *tableRuleHistory, at *rulehistory.Row, d *expectedSet,
) bool {
	return t.MayBeSkippedWith(at, d.rec.Topic) && b.topicOf(ctx, d).isAbsent()
}

// topicOf returns the cached settings of a row's topic, without adding the topic to those that the comparison reads. A
// topic that ACLs hide counts as absent. After any other error the result is an empty topic, which has no size limit
// and does not count as absent.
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

// wasPoisonIn reports whether the row is a poison row under the rules of any of the given periods.
func (d *expectedSet) wasPoisonIn(periods rulehistory.PeriodSet) bool {
	isPoisonIn := func(f *expectedRecord) bool { return f.routing.has(isPoison) && f.periods&periods != 0 }

	for i := range d.alternatives {
		if isPoisonIn(&d.alternatives[i]) {
			return true
		}
	}
	return isPoisonIn(&d.expectedRecord)
}
