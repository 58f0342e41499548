package preflight

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// longestBacklog is how long MySQL keeps its binlog by default. A topic that accepts records of that age needs no
// warning.
const longestBacklog = 30 * 24 * time.Hour

const timestampType = "message.timestamp.type"

// addRowTopic includes a topic in timestampLimits, unless the topic is missing or its settings cannot be read.
func (k *cluster) addRowTopic(t *publisher.TopicInspection) {
	if t.Exists && t.ConfigErr == nil {
		k.rowTopics = append(k.rowTopics, t.Name)
	}
}

// timestampLimits warns of the topics that would reject a backlog because the user has chosen timestamps that the relay
// must not renew. Dead-letter topics need no warning, because a rejected dead letter is resent with the current time.
func (k *cluster) timestampLimits(uses []router.TopicUse) {
	from := len(k.items)
	k.configuredTimestampLimits(uses)
	if len(k.items) == from { // a second warning would only repeat the advice
		k.defaultTimestampLimit(uses)
	}
}

// defaultTimestampLimit warns of the limit that the topics which are yet to be created would inherit from the brokers.
func (k *cluster) defaultTimestampLimit(uses []router.TopicUse) {
	create := k.plan.Kafka.CreateTopics
	writers := slices.DeleteFunc(slices.Clone(uses), func(u router.TopicUse) bool {
		return slices.Contains(k.rowTopics, u.Topic)
	})
	if k.asker == nil || len(writers) == 0 || !create.Enabled && !create.ByBroker {
		return
	}

	if !create.Enabled {
		create.Configs = nil
	}
	topic := cmp.Or(writers[0].Topic, prefixOf(writers[0])+admin.ProbeSuffix)
	k.timestampLimit("new topics", k.asker.NewTopicSettings(topic, create.Configs), writers)
}

// configuredTimestampLimits checks kafka.create_topics.configs, and the topics that exist.
func (k *cluster) configuredTimestampLimits(uses []router.TopicUse) {
	if create := k.plan.Kafka.CreateTopics; create.Enabled {
		k.timestampLimit("kafka.create_topics.configs", create.Configs, uses)
	}
	if k.asker == nil || len(k.rowTopics) == 0 {
		return
	}

	const label = "record timestamps"
	settings, err := k.asker.TopicSettings(k.rowTopics, timestampType, admin.TimestampBefore, admin.TimestampDifference)
	if err != nil {
		k.add(Unknown, label, "the topics' limits cannot be read: %v", err)
		return
	}

	from := len(k.items)
	for _, topic := range k.rowTopics {
		writers := slices.DeleteFunc(slices.Clone(uses), func(u router.TopicUse) bool {
			return u.Topic != topic && (u.Topic != "" || !u.Matches(topic))
		})
		k.timestampLimit("topic "+topic, settings[topic], writers)
	}
	k.items = append(k.items[:from], mergeRepeats(label, k.items[from:])...)
}

// timestampLimit warns if a topic with these settings would reject old records from one of the rules that write to it.
func (k *cluster) timestampLimit(label string, settings map[string]string, writers []router.TopicUse) {
	setting := admin.TimestampSetting(settings, admin.TimestampBefore)
	millis, err := strconv.ParseInt(settings[setting], 10, 64)
	if err != nil || millis >= longestBacklog.Milliseconds() || settings[timestampType] == "LogAppendTime" {
		return
	}
	limit := quote.Span(time.Duration(millis) * time.Millisecond)

	const rejects = "Kafka rejects records that are more than %s old (%s), so "
	stamping := k.plan.Kafka.Stamping
	usesColumn := func(u router.TopicUse) bool {
		rule := k.plan.Rules[u.Rule]
		return rule.Timestamp != "" || rule.Debezium != nil && rule.Debezium.Timestamp != ""
	}
	usesCommitTime := func(u router.TopicUse) bool {
		return stamping != nil && stamping(u.Table.String(), int32(u.Rule)) == publisher.KeepAll
	}
	switch {
	case slices.ContainsFunc(writers, usesColumn):
		k.add(Warning, label, rejects+"a row with an older time in its rule's timestamp column becomes a poison row",
			limit, setting).
			do("raise " + setting + ", or remove the rule's timestamp column, so that an old record gets the current time")
	case slices.ContainsFunc(writers, usesCommitTime):
		k.add(Warning, label, rejects+"after a longer outage the waiting rows become poison rows", limit, setting).
			do("remove kafka.timestamp: commit, so that an old record gets the current time")
	}
}
