package kafka

import (
	"fmt"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/kafka/produce"
)

// A topic deletes or rejects records by the age of their timestamps, and a record from a backlog may be old when it is
// sent. This file warns before records reach that age, and renews the timestamps of rules that use the publish time.

const (
	// ageWarningRatio is the fraction of its topic's age limit at which a record causes a warning.
	ageWarningRatio = 0.5
	// ageMemory is how long an acknowledged record counts in [Stats], so that a scrape sees a short backlog.
	ageMemory = 5 * time.Minute
	// ageRefresh is how often the limits of a topic are read during its warning, which a higher limit ends.
	ageRefresh = 3 * time.Second
)

// restampLocked sets the current time in those records of a partition's head that carry their publish time, because
// they may have waited through an outage. That is safe for a resend too, which the broker recognizes by its sequence
// numbers.
func (p *Publisher) restampLocked(part *partition) {
	b, now := part.queue[0], time.Now().UnixMilli()

	// Timestamps are encoded as varints relative to the first one, so the batch's size must be computed again.
	part.unsentBytes -= b.size
	offset := int64(0)
	for e := range b.entries() {
		if p.origins[e.origin()].publishTime {
			e.setMillis(now)
		}
		if offset == 0 {
			b.baseMillis, b.latestMillis, b.size = e.millis(), e.millis(), produce.BatchHeader
		}
		b.size += produce.RecordSize(e.bodySize(), e.millis()-b.baseMillis, offset)
		b.latestMillis = max(b.latestMillis, e.millis())
		offset++
	}
	part.unsentBytes += b.size
}

// ageRatioLocked returns the age of a batch as a fraction of the age at which its topic deletes or rejects records. It
// is 0 without such a limit. The first record stands for the batch.
func (p *Publisher) ageRatioLocked(t *topic, b *batch, now time.Time) float64 {
	limit := min(t.limits.retention, t.limits.before)
	if !t.limits.checkTime || limit == unlimited || t.isCheckpoint || p.origins[b.first().origin()].publishTime {
		return 0
	}
	return float64(max(now.UnixMilli()-b.baseMillis, 0)) / float64(max(limit.Milliseconds(), 1))
}

// recentAgeRatio returns the highest age ratio that was acknowledged within ageMemory.
func (t *topic) recentAgeRatio(now time.Time) float64 {
	if now.Sub(t.peakAgeAt) > ageMemory {
		return 0
	}
	return t.peakAge
}

// noteAgeLocked records the age of an acknowledged batch. It warns at most once per topic and ageMemory.
func (p *Publisher) noteAgeLocked(t *topic, b *batch, now time.Time) {
	ratio, peak := p.ageRatioLocked(t, b, now), t.recentAgeRatio(now)
	if ratio <= peak {
		return
	}
	t.peakAge, t.peakAgeAt = ratio, now
	if ratio >= ageWarningRatio && peak < ageWarningRatio {
		p.opts.Logger.Warn("records are near or past their topic's age limit", "topic", t.name,
			"age", now.Sub(time.UnixMilli(b.baseMillis)).Round(time.Second), "reason", t.ageWarning().Line())
		p.followAgeLimitLocked(t, now)
	}
}

// followAgeLimitLocked keeps the limits of a topic fresh for as long as its records are too old.
func (p *Publisher) followAgeLimitLocked(t *topic, now time.Time) {
	if p.worstAgeRatioLocked(t, now) >= ageWarningRatio {
		t.limitsStale = true
		p.scheduleRefreshLocked(t, ageRefresh)
	}
}

// worstAgeRatioLocked returns the highest age ratio of a topic's waiting and recently acknowledged records.
func (p *Publisher) worstAgeRatioLocked(t *topic, now time.Time) float64 {
	ratio := t.recentAgeRatio(now)
	for _, part := range t.parts {
		if len(part.queue) > 0 && part.queue[0].poison == nil {
			ratio = max(ratio, p.ageRatioLocked(t, part.queue[0], now))
		}
	}
	return ratio
}

func (t *topic) ageWarning() problem.Problem {
	setting, limit, effect := "retention.ms", t.limits.retention, "delete them before consumers read them"
	if t.limits.before < limit {
		setting, limit, effect = t.limits.beforeSetting, t.limits.before, "reject them"
	}
	return problem.Problem{
		Code: problem.KafkaWarning, Reason: "record_age", Topic: t.name,
		What: fmt.Sprintf("records for topic %s are older than half its %s (%s), so Kafka may %s",
			t.name, setting, quote.Span(limit), effect),
		Steps: problem.Steps{
			problem.Do("increase the topic's " + setting),
			problem.Do("or, to stamp records with the time of publishing, set kafka.timestamp: publish, and restart").
				Restarting(),
		},
	}
}
