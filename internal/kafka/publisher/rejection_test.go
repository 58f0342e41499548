package publisher

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// The poison policy may discard a rejected record, so these tests check what must hold before a record is rejected.

// judgedTopic has a publisher that is not running, whose topic "t" is compacted and has one partition.
type judgedTopic struct {
	*Publisher
	t      *topic
	part   *partition
	events []string
}

// decision holds the results of Hooks.Judge.
type decision struct {
	instead *router.Record
	drop    bool
}

func newJudgedTopic(t *testing.T, judgement decision) *judgedTopic {
	t.Helper()
	j := &judgedTopic{}
	j.Publisher, j.t = knownTopic(t, 1)
	j.part, j.t.metaAt = j.t.parts[0], time.Now()
	j.t.limits = limits{known: true, maxMessage: 1000, maxRecord: 1000, compacted: true}

	j.stop = func() { j.events = append(j.events, "fatal") }
	j.opts.Acked = func(seqs []uint64) { j.events = append(j.events, fmt.Sprint("acked ", seqs)) }
	j.opts.Poisoned = func(*poison.Poison) { j.events = append(j.events, "halted") }
	j.opts.Judge = func(bad *poison.Poison, _ *router.Record) (*router.Record, bool) {
		j.events = append(j.events, bad.Reason)
		return judgement.instead, judgement.drop
	}
	return j
}

// locked runs f under the publisher's lock, and then resolves the poison records that it has found.
func (j *judgedTopic) locked(f func()) {
	j.mu.Lock()
	defer j.unlockAndRunCallbacks()
	f()
}

func (j *judgedTopic) publish(t *testing.T, key []byte) {
	t.Helper()
	if err := j.Publish(t.Context(), &router.Record{Topic: "t", Key: key}, 7); err != nil {
		t.Fatal(err)
	}
}

func (j *judgedTopic) expect(t *testing.T, name, want string) {
	t.Helper()
	if got := strings.Join(j.events, ", "); got != want {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

func reasonOf(err error) string {
	if bad, ok := errors.AsType[*PoisonError](err); ok && bad != nil {
		return bad.Reason
	}
	return ""
}

func TestATopicRejectsARecordOnlyBeyondItsLimits(t *testing.T) {
	const oldest, newest = -time.Hour - clockSlack, 2*time.Hour + clockSlack
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		body       int
		ahead      time.Duration
		partition  int32
		appendTime bool
		want       string
	}{
		"it is the largest":           {body: 100},
		"it is a byte larger":         {body: 101, want: ReasonTooLarge},
		"it is the oldest":            {ahead: oldest},
		"it is older":                 {ahead: oldest - time.Millisecond, want: ReasonInvalidTimestamp},
		"it is the newest":            {ahead: newest},
		"it is newer":                 {ahead: newest + time.Millisecond, want: ReasonInvalidTimestamp},
		"the broker sets the time":    {ahead: 2 * oldest, appendTime: true},
		"it names the last partition": {partition: 1},
		"it names the next":           {partition: 2, want: ReasonInvalidPartition},
	} {
		to := topic{parts: make([]*partition, 2), limits: limits{
			known: true, maxRecord: aloneSize(100), checkTime: !c.appendTime, before: time.Hour, after: 2 * time.Hour,
		}}
		if got, _ := to.check(nil, c.body, now.Add(c.ahead).UnixMilli(), c.partition, now); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEveryRecordHasTheSameAbsoluteBounds(t *testing.T) {
	for _, c := range []struct {
		millis    int64
		partition int32
		want      string
	}{
		{0, -1, ""}, {maxMillis, 0, ""}, {0, -2, ReasonInvalidPartition},
		{-1, 0, ReasonInvalidTimestamp}, {maxMillis + 1, 0, ReasonInvalidTimestamp},
	} {
		for _, name := range []string{"t", "new"} { // the topic of the previous record takes a shorter path
			p, _ := knownTopic(t, 1)
			rec := &router.Record{Topic: name, TimestampMillis: c.millis, Partition: c.partition}
			bad := p.acceptLocked(rec, layoutOf(rec), entryTag{origin: p.originIndexLocked(rec)})
			if reasonOf(bad) != c.want || (bad == nil) != (c.want == "") {
				t.Errorf("%+v for topic %s: got %v", c, name, bad)
			}
		}
	}

	for size, want := range map[int]string{encodeLimit: "", encodeLimit + 1: ReasonTooLarge} {
		if got, _ := checkAlways("t", size, 0, 0); got != want {
			t.Errorf("%d bytes: got %q, want %q", size, got, want)
		}
	}
}

func TestAnUnusableSettingRejectsNoRecord(t *testing.T) {
	for size, known := range map[string]bool{"": false, "0": false, "1": true, "99999999999999999999": false} {
		for timestamps, checked := range map[string]bool{"CreateTime": known, "LogAppendTime": false} {
			got := limitsOf([]*sarama.ConfigEntry{
				{Name: "max.message.bytes", Value: size}, {Name: "message.timestamp.type", Value: timestamps},
			}, sarama.CompressionNone)
			if got.known != known || got.checkTime != checked {
				t.Errorf("%q bytes with %s: the limits are %+v", size, timestamps, got)
			}
		}
	}

	for text, want := range map[string]time.Duration{
		"": unlimited, "-1": unlimited, "0": 0,
		fmt.Sprint(maxMillis): time.Duration(maxMillis) * time.Millisecond, fmt.Sprint(maxMillis + 1): unlimited,
	} {
		if got := millisOf(text); got != want {
			t.Errorf("%q ms: got %v, want %v", text, got, want)
		}
	}
}

func TestOnlyFreshMetadataRejectsARecord(t *testing.T) {
	for name, c := range map[string]struct {
		metadata, limits time.Duration
		want             string
	}{
		"both are just fresh":      {freshEnough - 1, freshEnough - 1, ReasonNullKey},
		"the partitions are stale": {freshEnough, 0, ""},
		"the limits are stale":     {0, freshEnough, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			j := newJudgedTopic(t, decision{drop: true})
			j.t.metaAt, j.t.limitsAt = time.Now().Add(-c.metadata), time.Now().Add(-c.limits)
			if got := reasonOf(j.Publish(t.Context(), &router.Record{Topic: "t"}, 7)); got != c.want {
				t.Fatalf("%s: got %q, want %q", name, got, c.want)
			}
			if c.want != "" {
				return
			}

			for _, checking := range []bool{true, false} {
				j.t.checking = checking
				j.locked(func() { j.routeLocked(j.t) })
				j.expect(t, name, "")
			}
			j.t.metaAt, j.t.limitsAt = time.Now(), time.Now()
			j.locked(func() { j.routeLocked(j.t) })
			j.expect(t, name, "null_key, acked [7]")
		})
	}
}

func TestAPoisonRecordIsDroppedOnlyInItsTurnAndOnlyOnce(t *testing.T) {
	drop, invalid := decision{drop: true}, decision{instead: &router.Record{Topic: "?"}}
	keyless := decision{instead: &router.Record{Topic: "t"}}
	for name, c := range map[string]struct {
		judgement decision
		change    func(*judgedTopic)
		want      string
		queued    int
	}{
		"the policy drops it":           {drop, nil, "refused, acked [7]", 0},
		"the policy halts":              {decision{}, nil, "refused, halted", 1},
		"it is a checkpoint":            {drop, func(j *judgedTopic) { j.t.isCheckpoint = true }, "fatal, fatal", 1},
		"it waits for room":             {drop, func(j *judgedTopic) { j.part.awaitsRoom = true }, "", 1},
		"a request is in flight":        {drop, func(j *judgedTopic) { j.part.inFlight = &request{} }, "", 1},
		"the partition has halted":      {drop, func(j *judgedTopic) { j.part.halted = &PoisonError{} }, "", 1},
		"it is in the next transaction": {drop, func(j *judgedTopic) { j.part.queue[0].txnNum++ }, "", 1},
		"it counts at the commit":       {drop, func(j *judgedTopic) { j.txn = &transaction{} }, "refused", 0},
		"no further key can be parked": {
			drop, func(j *judgedTopic) { j.parking = &parking{opts: &Parking{}} }, "refused, acked [7]", 0,
		},
		"no topic takes the replacement": {invalid, nil, "refused, invalid_topic, invalid_topic, halted", 1},
		"its own topic does not take it": {keyless, nil, "refused, null_key, null_key, halted", 1},
		"that topic's limits are stale":  {keyless, func(j *judgedTopic) { j.t.metaAt = time.Time{} }, "refused", 1},
		"the replacement has no valid time": {
			decision{instead: &router.Record{Topic: "t", Key: []byte("k"), TimestampMillis: -1}}, nil,
			"refused, invalid_timestamp, invalid_timestamp, halted", 1,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			j := newJudgedTopic(t, c.judgement)
			j.publish(t, []byte("k"))
			j.markHeadPoisonLocked(j.part, ReasonRefused, nil)
			if c.change != nil {
				c.change(j)
			}

			j.locked(func() {
				j.advanceLocked(j.part)
				j.advanceLocked(j.part)
			})
			j.expect(t, name, c.want)
			if len(j.part.queue) != c.queued {
				t.Errorf("%s: %d batches are queued, want %d", name, len(j.part.queue), c.queued)
			}
		})
	}
}

// The records of a re-created topic are redistributed, which can happen while the policy decides.
func TestAJudgementDoesNotDropTheRecordThatHasTakenItsPlace(t *testing.T) {
	for queued := range 2 {
		j := newJudgedTopic(t, decision{drop: true})
		j.publish(t, []byte("judged"))
		judged := poisonHead{part: j.part, batch: j.part.queue[0], err: &PoisonError{Reason: ReasonRefused}}
		j.part.pop()
		for range queued {
			j.publish(t, []byte("other"))
		}

		j.resolvePoison([]poisonHead{judged})
		j.expect(t, fmt.Sprint(queued, " queued"), "refused")
		if len(j.part.queue) != queued {
			t.Errorf("%d batches are queued, want %d", len(j.part.queue), queued)
		}
	}
}

func TestAJudgementAppliesToOneRecordOfAParkedBatch(t *testing.T) {
	for _, judgement := range []decision{{drop: true}, {instead: &router.Record{Topic: "t", Key: []byte("new")}}} {
		j := newJudgedTopic(t, judgement)
		j.publish(t, []byte("first"))
		j.publish(t, []byte("second"))
		j.splitOffParkedLocked(j.part, []int{0, 1})
		j.applyJudgement(poisonHead{part: j.part, batch: j.part.queue[0]}, judgement.instead, judgement.drop)

		var keys []string
		j.Isolator().Unacknowledged(func(rec *router.Record) { keys = append(keys, string(rec.Key)) })
		want := []string{"new", "second"}
		if judgement.drop {
			want = want[1:]
		}
		if !slices.Equal(keys, want) {
			t.Errorf("the remaining keys are %v, want %v", keys, want)
		}
	}
}

func TestARequestIsWithdrawnOnlyBeyondALimit(t *testing.T) {
	const shared, framing, largest, dropped = 2000, 10, 4000, "too_large, acked [7]"
	for name, c := range map[string]struct {
		encoded, topicLimit        int
		stale, unknown, twoRecords bool
		want                       string
	}{
		"the broker checks a small one": {encoded: shared, topicLimit: 1000},
		"it is a byte larger":           {encoded: shared + 1, topicLimit: 1000, want: dropped},
		"it just fits its topic":        {encoded: 3000 + framing, topicLimit: 3000},
		"it just exceeds its topic":     {encoded: 3001 + framing, topicLimit: 3000, want: dropped},
		"the topic's limit is stale":    {encoded: largest, topicLimit: 3000, stale: true},
		"the topic's limit is a guess":  {encoded: largest, topicLimit: 3000, unknown: true},
		"it exceeds the request size":   {encoded: largest + 1, topicLimit: 9000, want: dropped},
		"each record may fit alone":     {encoded: largest + 1, topicLimit: 9000, twoRecords: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			j := newJudgedTopic(t, decision{drop: true})
			j.opts.sharedRequest, j.opts.MaxRequestSize = shared, largest
			j.t.limits.maxMessage, j.t.limits.known = c.topicLimit, !c.unknown
			j.publish(t, []byte("k"))
			if c.twoRecords {
				j.publish(t, []byte("k"))
			}
			if c.stale {
				time.Sleep(freshEnough)
			}

			b := j.part.queue[0]
			r := &request{parts: j.t.parts, batches: []*batch{b}, size: b.size + framing, encoded: c.encoded}
			if got := (&sender{p: j.Publisher}).withdrawOversized(r); got != (c.want != "" || c.twoRecords) {
				t.Errorf("%s: the request is withdrawn: %t", name, got)
			}
			j.expect(t, name, c.want)
		})
	}
}

// An operator can discard the rows of a rejected topic.
func TestATopicCountsAsRejectedOnlyIfItIsDeniedOrWhollyStalled(t *testing.T) {
	for name, c := range map[string]struct {
		topic, first, second string
		own, halted, empty   bool
		want                 string
	}{
		"nothing is stalled":           {},
		"one partition has no leader":  {first: StallNoLeader, want: "stalled"},
		"both have none":               {first: StallNoLeader, second: StallNoLeader, want: "stalled, rejected"},
		"one of those has no records":  {first: StallNoLeader, second: StallNoLeader, empty: true, want: "stalled"},
		"one of those has halted":      {first: StallNoLeader, second: StallPoison, halted: true, want: "stalled"},
		"a partition is denied":        {first: StallNotAuthorized, want: "stalled, rejected, denied"},
		"a partition is missing":       {first: StallMissing, want: "stalled, rejected, denied"},
		"the topic is missing":         {topic: StallMissing, want: "stalled, rejected, denied"},
		"the topic fails":              {topic: StallFailing, empty: true, want: "stalled, rejected"},
		"the topic has the checkpoint": {topic: StallMissing, own: true},
	} {
		p, to := knownTopic(t, 1, 1)
		to.stall, to.isCheckpoint, to.parts[0].stall, to.parts[1].stall = c.topic, c.own, c.first, c.second
		to.parts[0].queue = []*batch{{count: 1}}
		if !c.empty {
			to.parts[1].queue = []*batch{{count: 1}}
		}
		if c.halted {
			to.parts[1].halted = &PoisonError{}
		}

		var got string
		for _, s := range p.Isolator().Stalls() {
			got += "stalled"
			if s.Rejected {
				got += ", rejected"
			}
			if s.Denied {
				got += ", denied"
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestARecallLosesNoRecordAndKeepsOnlyFinalRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := newJudgedTopic(t, decision{})
		j.publish(t, []byte("stays"))
		j.publish(t, []byte("sound"))
		j.publish(t, nil) // the topic may stop being compacted
		if err := j.Publish(t.Context(), &router.Record{Topic: "t", Key: []byte("bad"), TimestampMillis: -1}, 7); err != nil {
			t.Fatal(err)
		}
		j.part.stall = StallNoLeader

		var got []string
		for _, rec := range j.Isolator().Recall("t", true, func(_ *router.Record, seq uint64) uint64 { return seq }) {
			got = append(got, fmt.Sprintf("%s:%t", rec.Key, rec.Refusal != nil))
		}
		if want := []string{"sound:false", ":false", "bad:true"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestLimitsFollowTheCodecAndTheOlderTimestampSetting(t *testing.T) {
	for codec, want := range map[sarama.CompressionCodec]int{
		sarama.CompressionNone: 100, sarama.CompressionLZ4: math.MaxInt,
	} {
		got := limitsOf([]*sarama.ConfigEntry{
			{Name: "max.message.bytes", Value: "100"}, {Name: admin.TimestampDifference, Value: "1000"},
			{Name: admin.TimestampBefore, Value: "9223372036854775807"},
		}, codec)
		if got.maxRecord != want || got.before != time.Second || got.after != time.Second {
			t.Errorf("%v: the limits are %+v", codec, got)
		}
	}
}

func TestATimestampIsNotRejectedWithoutReadingTheClock(t *testing.T) {
	to := topic{limits: limits{known: true, maxRecord: 1000, checkTime: true, before: unlimited, after: time.Hour}}
	for range 2 { // the second record is known not to be in the future
		if reason, err := to.check(nil, 0, 1000, router.AnyPartition, to.timeForCheck(1000)); err != nil {
			t.Errorf("%s: %v", reason, err)
		}
	}
}

func TestADeadLetterBeyondTheLimitOfParkedKeysHalts(t *testing.T) {
	for limit, want := range map[int]string{1: "refused, halted", 2: "refused"} {
		j := newJudgedTopic(t, decision{instead: &router.Record{Topic: "dead", Key: []byte("k")}})
		j.opts.Parking = &Parking{
			Limit: limit, Topic: func(int32) string { return "dead" },
			Of: func(*router.Record) (string, bool) { return "t", true },
		}
		j.parking = newParking(j.Publisher)
		j.parking.keys[keyHash{}] = &parkedKey{}

		refused := &poison.Poison{Reason: ReasonRefused}
		if err := j.Refuse(t.Context(), &router.Record{Topic: "t", Key: []byte("k")}, 7, refused); err != nil {
			t.Fatal(err)
		}
		j.expect(t, fmt.Sprint("limit ", limit), want)
		if err := j.Refuse(t.Context(), &router.Record{Topic: "t"}, 8, refused); !errors.Is(err, refused) {
			t.Errorf("limit %d: a record without a key has no order to keep, but got %v", limit, err)
		}
	}
}
