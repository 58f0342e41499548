package publisher

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

const (
	// defaultMaxMessage is Kafka's default max.message.bytes.
	defaultMaxMessage = 1<<20 + 12
	// unknownMargin is subtracted from that default if the topic's own limit cannot be read.
	unknownMargin = 1 << 10
	// stickyBytes is how many bytes of keyless records go to one partition before the next is chosen.
	stickyBytes = 16 << 10
	// freshEnough is the maximum age of metadata and limits by which a record is rejected.
	freshEnough = 5 * time.Second
	// maxMillis, in the year 2262, is the last timestamp that fits in int64 nanoseconds, as consumers such as sarama need.
	maxMillis = math.MaxInt64 / int64(time.Millisecond)
	// clockSlack allows for clock skew. A timestamp this close to its topic's bound is left for the broker to check.
	clockSlack = time.Minute
	// encodeLimit is the size of the largest record that is sent.
	encodeLimit = 96 << 20
)

// topic is the state of one topic. Publisher.mu guards it, and all its methods need that lock. Its states are:
//
//	unknown   there is no metadata yet, and parts is empty
//	ready     records go straight to partitions
//	grown     the topic has new partitions: records wait in unrouted until the old ones are empty
//	blocked   a record failed a check on fresh metadata: later ones wait in unrouted until it is resolved
//	checking  a record failed a check on stale metadata: it and later ones wait in unrouted for a refresh
//	outdated  the topic may have been re-created: nothing is sent until new metadata is applied
type topic struct {
	name    string
	id      string // 16 bytes; empty if the brokers report none
	parts   []*partition
	grownTo int32 // the partition count to adopt in the state grown, and otherwise 0

	formerID   string    // the id before the topic was re-created
	outdatedAt time.Time // zero unless it is outdated

	limits   limits
	limitsAt time.Time // when limits were read, or zero
	metaAt   time.Time // when the partitions were read

	unrouted []*batch // records that have no partition yet, in order
	routed   int      // records that have a partition and are not yet acknowledged
	lastNow  int64    // the latest time that timeForCheck read, in milliseconds
	checking bool     // a record waits to be checked again after a refresh
	blockers int      // poison batches with blocksTopic

	refreshAt   time.Time // when the next refresh is due, or zero
	askedAt     time.Time // when metadata was last requested
	limitsStale bool      // the next refresh must read the limits too
	failures    int       // consecutive refreshes that found the topic unusable, or a partition without a leader

	absent           bool      // the topic is missing from the latest metadata
	creationDeadline time.Time // until then it may be missing because it is being created

	stall        string // a Stall constant if the whole topic is stalled, or empty
	stallErr     error
	stalledSince time.Time

	peakAge   float64 // highest recent age ratio of an acknowledged batch
	peakAgeAt time.Time

	rejectedAge     time.Duration // the age at which a broker last rejected a record under these limits, or 0
	renewalLoggedAt time.Time     // when the log last reported that old records get the current time

	sticky      int32 // the partition for records without a key
	stickyBytes int   // how much that partition has received since it was chosen

	metrics topicMetrics
	// isCheckpoint marks the checkpoint topic, whose records are not counted in the metrics.
	isCheckpoint bool
	// These count what is acknowledged but not committed. Commit adds them to the metrics.
	uncommittedRecords int
	uncommittedBytes   int
}

// addUnrouted adds a batch to unrouted, after the others of its transaction.
func (t *topic) addUnrouted(b *batch) {
	t.unrouted = append(t.unrouted, b)
	for i := len(t.unrouted) - 1; i > 0 && t.unrouted[i-1].txnNum > b.txnNum; i-- {
		t.unrouted[i-1], t.unrouted[i] = b, t.unrouted[i-1]
	}
}

// countAcked adds an acknowledged batch to the metrics, now or, if later is set, at the commit.
func (t *topic) countAcked(b *batch, later bool) {
	switch {
	case t.isCheckpoint:
	case later:
		t.uncommittedRecords += b.count
		t.uncommittedBytes += b.size
	default:
		t.metrics.records.Add(float64(b.count))
		t.metrics.bytes.Add(float64(b.size))
	}
}

// routable reports whether a record may go straight to its partition. It may not while earlier records are unrouted,
// because it would overtake them.
func (t *topic) routable() bool {
	return len(t.parts) > 0 && t.grownTo == 0 && len(t.unrouted) == 0 && !t.limitsAt.IsZero()
}

// idle reports whether the topic has been in use, and nothing waits for it now. It may be obsolete.
func (t *topic) idle() bool {
	return !t.isCheckpoint && len(t.parts) > 0 && t.routed == 0 && len(t.unrouted) == 0 && t.uncommittedRecords == 0 &&
		!slices.ContainsFunc(t.parts, func(part *partition) bool { return part.awaitsMarker })
}

// fresh reports whether the metadata and limits are recent enough to reject a record.
func (t *topic) fresh(now time.Time) bool {
	return now.Sub(t.metaAt) < freshEnough && now.Sub(t.limitsAt) < freshEnough
}

// unblock lets the records after b be routed once b is resolved.
func (t *topic) unblock(b *batch) {
	if b.blocksTopic {
		b.blocksTopic = false
		t.blockers--
	}
}

// timeForCheck returns the current time for check, or zero if the timestamp needs no check. Reading the time for every
// record would cost as much as taking the lock. So timeForCheck remembers the last time that it read: a timestamp
// before that time is not in the future, and is valid if the topic accepts any age.
func (t *topic) timeForCheck(millis int64) time.Time {
	l := &t.limits
	validAtAnyTime := l.before == unlimited && millis <= t.lastNow
	if !l.checkTime || validAtAnyTime {
		return time.Time{}
	}
	now := time.Now()
	t.lastNow = now.UnixMilli() // a timestamp that is not in the future now never will be
	return now
}

// check returns why the topic would reject a record, or a nil error. A zero now skips the check of the timestamp; see
// timeForCheck. A rejection on stale metadata must be confirmed after a refresh.
func (t *topic) check(key []byte, bodySize int, millis int64, want int32, now time.Time) (reason string, err error) {
	l := &t.limits
	if want != router.AnyPartition && int(want) >= len(t.parts) {
		return ReasonInvalidPartition, fmt.Errorf("the topic has %s", quote.Count(len(t.parts), "partition"))
	}
	if !l.known {
		return "", nil // the broker decides
	}

	if aloneSize(bodySize) > l.maxRecord {
		return ReasonTooLarge, l.errTooLarge()
	}
	if key == nil && l.compacted {
		return ReasonNullKey, errors.New("the topic is compacted and needs a key")
	}

	if l.checkTime && !now.IsZero() {
		age := now.Sub(time.UnixMilli(millis))
		if age < 0 && -age-clockSlack > l.after {
			return ReasonInvalidTimestamp, fmt.Errorf("the topic accepts timestamps up to %v ahead (%s)",
				l.after, l.afterSetting)
		}
		if age > 0 && age-clockSlack > l.before {
			return ReasonInvalidTimestamp, fmt.Errorf("the topic accepts timestamps up to %v old (%s; see kafka.timestamp)",
				l.before, l.beforeSetting)
		}
	}
	return "", nil
}

// checkAlways rejects what no topic could accept.
func checkAlways(name string, size int, millis int64, want int32) (reason string, err error) {
	switch {
	case millis < 0 || millis > maxMillis:
		return ReasonInvalidTimestamp, fmt.Errorf("timestamp %d ms is not between 1970 and 2262", millis)
	case size > encodeLimit:
		return ReasonTooLarge, fmt.Errorf("a record may have at most %d bytes", encodeLimit)
	case want < router.AnyPartition:
		return ReasonInvalidPartition, errors.New("negative partition")
	}
	if err := router.CheckTopic([]byte(name)); err != nil {
		return ReasonInvalidTopic, err
	}
	return "", nil
}

// choosePartition returns the partition that a record names, or else that of its key.
func (t *topic) choosePartition(partitioner func([]byte, int32) int32, key []byte, want int32, size int) *partition {
	if want >= 0 {
		return t.parts[want]
	}
	if key != nil {
		return t.parts[partitioner(key, int32(len(t.parts)))]
	}

	// Records without a key have no order to keep. They stay with one partition for a while, which makes larger batches,
	// and avoid partitions that do not deliver.
	if int(t.sticky) >= len(t.parts) {
		t.sticky = 0
	}
	if t.stickyBytes > stickyBytes || !t.parts[t.sticky].delivers() {
		t.nextSticky()
	}
	t.stickyBytes += size
	return t.parts[t.sticky]
}

// nextSticky chooses the next partition that delivers. If none does, it moves on only after stickyBytes.
func (t *topic) nextSticky() {
	n := int32(len(t.parts))
	for i := int32(1); i <= n; i++ {
		if t.parts[(t.sticky+i)%n].delivers() {
			t.sticky, t.stickyBytes = (t.sticky+i)%n, 0
			return
		}
	}
	if t.stickyBytes > stickyBytes {
		t.sticky, t.stickyBytes = (t.sticky+1)%n, 0
	}
}

// stalledParts counts the partitions that are stalled for a reason, or for any if it is "".
func (t *topic) stalledParts(reason string) (n int) {
	for _, part := range t.parts {
		if part.stall != "" && (reason == "" || part.stall == reason) {
			n++
		}
	}
	return n
}

// markStalled marks the topic as stalled and reports whether the reason is new.
func (t *topic) markStalled(reason string, now time.Time) bool {
	if t.stall == reason {
		return false
	}
	if t.stall == "" {
		t.stalledSince = now
	}
	t.stall = reason
	return true
}
