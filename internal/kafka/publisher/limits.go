package publisher

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
)

// This file reads the settings by which a topic rejects records, so that the publisher can recognize a poison record
// before it sends the record. The user may lack the ACL to read them. The broker alone then decides.

const (
	unlimited = time.Duration(math.MaxInt64)
	// describeVersion is the version of DescribeConfigs since Kafka 2.0.
	describeVersion = 2
)

// limitNames are the topic settings that decide whether a record is accepted and how long it is kept.
var limitNames = []string{
	"max.message.bytes", "message.timestamp.type", "cleanup.policy", "retention.ms",
	admin.TimestampBefore, admin.TimestampAfter, admin.TimestampDifference,
}

// limits are what a topic's configuration demands of records.
type limits struct {
	known      bool // false: the configuration cannot be read, and the broker alone decides
	maxMessage int  // bytes of a batch after compression
	maxRecord  int  // bytes of an uncompressed batch of one record above which sending it is pointless
	checkTime  bool // message.timestamp.type is CreateTime
	compacted  bool

	before, after, retention    time.Duration // how old or how far ahead a timestamp may be, and how long records are kept
	beforeSetting, afterSetting string        // where before and after come from
}

var defaultLimits = limits{maxMessage: defaultMaxMessage - unknownMargin}

func (l *limits) errTooLarge() error {
	err := fmt.Errorf("the topic accepts %d bytes after compression (max.message.bytes)", l.maxMessage)
	return admin.TopicLimitError{Err: err}
}

// readLimits reads the configuration of the topics in a metadata response whose limits are unknown or stale. Publishing
// does not depend on it: a request that is unsupported, or fails twice in a row, counts as denied.
func (c *control) readLimits(ctx context.Context, meta *sarama.MetadataResponse, now time.Time) error {
	p := c.p
	req := &sarama.DescribeConfigsRequest{Version: describeVersion}
	p.mu.Lock()
	for _, m := range meta.Topics {
		t := p.topics[m.Name]
		exists := t != nil && len(m.Partitions) > 0
		if exists && (t.limitsStale || t.checking || now.Sub(t.limitsAt) >= refreshEvery) {
			req.Resources = append(req.Resources,
				&sarama.ConfigResource{Type: sarama.TopicResource, Name: m.Name, ConfigNames: limitNames})
		}
	}
	p.mu.Unlock()
	if len(req.Resources) == 0 {
		return nil
	}

	configs := map[string][]*sarama.ConfigEntry{}
	err := c.call(ctx, func(b *sarama.Broker) error {
		resp, err := b.DescribeConfigs(req)
		if errors.Is(err, sarama.ErrUnsupportedVersion) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, r := range resp.Resources {
			if r.ErrorCode == 0 {
				configs[r.Name] = r.Configs
			}
		}
		return nil
	})

	// A topic is not routable until its limits have been read. After a second failure it therefore gets defaultLimits.
	retry := err != nil && !c.describeFailed
	c.describeFailed = err != nil
	if retry {
		return requestError("topic configurations", err)
	}

	p.mu.Lock()
	defer p.unlockAndRunCallbacks()
	for _, r := range req.Resources {
		t := p.topics[r.Name]
		if l := limitsOf(configs[r.Name], p.opts.codec); l != t.limits {
			t.limits = l
			t.peakAge, t.rejectedAge = 0, 0 // both depend on the old limits
		}
		t.limitsAt, t.limitsStale = time.Now(), false
		// The metadata of this refresh counts from now too. Otherwise, slow responses could make it stale on arrival every
		// time, and a record that fails a check would never be rejected.
		if t.metaAt.Equal(now) {
			t.metaAt = t.limitsAt
		}
		p.followAgeLimitLocked(t, t.limitsAt)
	}
	return nil
}

// limitsOf interprets the settings of one topic.
func limitsOf(entries []*sarama.ConfigEntry, codec sarama.CompressionCodec) limits {
	config := make(map[string]string, len(entries))
	for _, e := range entries {
		config[e.Name] = e.Value
	}
	size, err := strconv.Atoi(config["max.message.bytes"])
	if err != nil || size <= 0 {
		return defaultLimits
	}

	l := limits{
		known: true, maxMessage: size, maxRecord: size, retention: unlimited,
		checkTime: config["message.timestamp.type"] != "LogAppendTime",
		compacted: strings.Contains(config["cleanup.policy"], "compact"),
	}
	if codec != sarama.CompressionNone {
		// Any record might fit once it is compressed, so its size is not checked before it is encoded.
		l.maxRecord = math.MaxInt
	}
	if strings.Contains(config["cleanup.policy"], "delete") {
		l.retention = millisOf(config["retention.ms"])
	}
	l.beforeSetting = admin.TimestampSetting(config, admin.TimestampBefore)
	l.afterSetting = admin.TimestampSetting(config, admin.TimestampAfter)
	l.before, l.after = millisOf(config[l.beforeSetting]), millisOf(config[l.afterSetting])
	return l
}

// millisOf parses a limit in milliseconds. One that is absent, negative or too large for a Duration is unlimited.
func millisOf(v string) time.Duration {
	n, err := strconv.ParseInt(v, 10, 64)
	if err != nil || n < 0 || n > maxMillis {
		return unlimited
	}
	return time.Duration(n) * time.Millisecond
}
