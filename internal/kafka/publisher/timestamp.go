package publisher

import (
	"fmt"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// A topic deletes or rejects records by the age of their timestamps, and a record from a backlog may be old when it is
// sent. Kafka acknowledges a record that is past retention.ms and deletes it minutes later, while the cleanup deletes
// its row. This file therefore gives an old record the current time, just before each attempt to send it. If the user
// chose the timestamp, the record keeps it, and the publisher warns instead.

// Stamping says which timestamp a record is sent with.
type Stamping uint8

const (
	// RenewOld keeps a record's timestamp, unless it is too old for the topic. The record then gets the current time.
	RenewOld Stamping = iota
	// RenewAll gives every record the current time.
	RenewAll
	// KeepAll keeps a record's timestamp, even if the topic then deletes or rejects the record.
	KeepAll
)

const (
	// oldAgeRatio is the fraction of its topic's age limit at which a record counts as too old. The rest of the limit is
	// the time that consumers have at least.
	oldAgeRatio = 0.5
	// assumedRetention is Kafka's default retention.ms. It applies if a topic's settings cannot be read.
	assumedRetention = 7 * 24 * time.Hour
	// ageMemory is how long an acknowledged record counts in Stats, so that a scrape sees a short backlog.
	ageMemory = 5 * time.Minute
	// ageRefresh is how often the limits of a topic are read during its warning, which a higher limit ends.
	ageRefresh = 3 * time.Second
)

// ageLimit returns the age at which a topic is known to delete or reject records, or unlimited.
func (l *limits) ageLimit() time.Duration {
	if !l.checkTime {
		return unlimited
	}
	return min(l.retention, l.before)
}

// oldestFresh returns the earliest timestamp that is not too old for the topic. It is negative if no timestamp is.
func (t *topic) oldestFresh(now time.Time) int64 {
	limit := t.limits.ageLimit()
	if !t.limits.known {
		limit = assumedRetention
	}
	if t.rejectedAge > 0 {
		limit = min(limit, t.rejectedAge)
	}
	return now.UnixMilli() - int64(oldAgeRatio*float64(limit.Milliseconds()))
}

// renews reports whether a record with that timestamp gets the current time. oldestFresh is the earliest
// timestamp that the record's topic keeps long enough.
func (s Stamping) renews(millis, oldestFresh int64) bool {
	return s == RenewAll || s == RenewOld && millis < oldestFresh
}

// timestampToSend returns the timestamp that a record would have if it were sent now. Checks go by that timestamp,
// although the buffer still has the original. A zero now, from timeForCheck, returns the original.
func (t *topic) timestampToSend(s Stamping, millis int64, now time.Time) int64 {
	if !now.IsZero() && s.renews(millis, t.oldestFresh(now)) {
		return now.UnixMilli()
	}
	return millis
}

// learnAgeLimitLocked handles a batch of one record whose timestamp a broker has rejected, and reports whether the
// record should be sent again. The topic's limit may be unreadable, or newer than the publisher's copy. The record's
// age then serves as the limit, so the next attempt has the current time, and cannot be repeated for the same reason.
func (p *Publisher) learnAgeLimitLocked(t *topic, b *batch, now time.Time) bool {
	age := now.Sub(time.UnixMilli(b.baseMillis))
	if p.origins[b.first().origin()].stamping != RenewOld || age <= clockSlack {
		return false
	}
	t.rejectedAge = age
	return true
}

// restampLocked sets the current time in those records of a partition's head that need it. It runs before every
// attempt, because the records may have waited through an outage. That is safe for a resend too, which the broker
// recognizes by its sequence numbers.
func (p *Publisher) restampLocked(part *partition, now time.Time) {
	t, b := part.topic, part.queue[0]
	oldestFresh := t.oldestFresh(now)
	if b.earliestMillis >= oldestFresh && !p.renewsAll {
		return
	}

	// Timestamps are encoded as varints relative to the first one, so the batch's size must be computed again.
	part.unsentBytes -= b.size
	offset := int64(0)
	for e := range b.entries() {
		if s := p.origins[e.origin()].stamping; s.renews(e.millis(), oldestFresh) {
			if s == RenewOld && now.Sub(t.renewalLoggedAt) > ageMemory {
				t.renewalLoggedAt = now
				p.opts.Logger.Info("old records get the current time, so that their topic keeps them", "topic", t.name,
					"age", now.Sub(time.UnixMilli(e.millis())).Round(time.Second))
			}
			e.setMillis(now.UnixMilli())
		}
		if offset == 0 {
			b.begin(e.millis())
		}
		b.measure(e.bodySize(), e.millis(), offset)
		offset++
	}
	part.unsentBytes += b.size
}

// ageRatioLocked returns the age of a batch as a fraction of the age at which its topic deletes or rejects records. It
// is 0 without such a limit, and for records whose timestamps are renewed. The first record stands for the batch.
func (p *Publisher) ageRatioLocked(t *topic, b *batch, now time.Time) float64 {
	limit := t.limits.ageLimit()
	if limit == unlimited || t.isCheckpoint || p.origins[b.first().origin()].stamping != KeepAll {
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
	if ratio >= oldAgeRatio && peak < oldAgeRatio {
		p.opts.Logger.Warn("records are near or past their topic's age limit", "topic", t.name,
			"age", now.Sub(time.UnixMilli(b.baseMillis)).Round(time.Second), "reason", t.ageWarning().Line())
		p.followAgeLimitLocked(t, now)
	}
}

// followAgeLimitLocked keeps the limits of a topic fresh for as long as its records are too old.
func (p *Publisher) followAgeLimitLocked(t *topic, now time.Time) {
	if p.worstAgeRatioLocked(t, now) >= oldAgeRatio {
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
			problem.Do("or, to give old records the current time, remove the rule's timestamp column and " +
				"kafka.timestamp: commit, and restart").Restarting(),
		},
	}
}
