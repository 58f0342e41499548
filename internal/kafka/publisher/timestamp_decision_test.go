package publisher

import (
	"testing"
	"time"

	"outbox-relay/router"
)

func TestWhichRecordsGetTheCurrentTime(t *testing.T) {
	t.Parallel()
	now := time.UnixMilli(1.8e12)
	hour := limits{known: true, checkTime: true, retention: time.Hour, before: unlimited}
	forEver := limits{known: true, checkTime: true, retention: unlimited, before: unlimited}
	bounded := limits{known: true, checkTime: true, retention: assumedRetention, before: time.Hour}
	appendTime := limits{known: true, retention: time.Hour, before: time.Hour}
	const half, sinceEpoch = 30 * time.Minute, 1.8e12 * time.Millisecond

	for name, c := range map[string]struct {
		topic    topic
		stamping Stamping
		age      time.Duration
		renewed  bool
	}{
		"at half the retention":    {topic{limits: hour}, RenewOld, half, false},
		"past half the retention":  {topic{limits: hour}, RenewOld, half + time.Millisecond, true},
		"past half the bound":      {topic{limits: bounded}, RenewOld, half + time.Millisecond, true},
		"in the future":            {topic{limits: hour}, RenewOld, -time.Hour, false},
		"no limit":                 {topic{limits: forEver}, RenewOld, sinceEpoch, false},
		"the broker sets the time": {topic{limits: appendTime}, RenewOld, sinceEpoch, false},
		"unreadable, fresh":        {topic{limits: defaultLimits}, RenewOld, 84 * time.Hour, false},
		"unreadable, old":          {topic{limits: defaultLimits}, RenewOld, 85 * time.Hour, true},
		"after a rejection":        {topic{limits: forEver, rejectedAge: time.Hour}, RenewOld, time.Hour, true},
		"chosen by the user":       {topic{limits: hour}, KeepAll, sinceEpoch, false},
		"the publish time":         {topic{limits: forEver}, RenewAll, time.Second, true},
	} {
		want := now.Add(-c.age).UnixMilli()
		got := c.topic.timestampToSend(c.stamping, want, now)
		if c.renewed {
			want = now.UnixMilli()
		}
		if got != want {
			t.Errorf("%s: got %d, want %d", name, got, want)
		}
	}
}

func TestARecordThatGrowsOldInTheBufferGetsTheCurrentTime(t *testing.T) {
	t.Parallel()
	p, known := knownTopic(t, 1)
	committed := time.Now()
	rec := &router.Record{Topic: "t", Partition: router.AnyPartition, TimestampMillis: committed.UnixMilli()}
	if err := p.Publish(t.Context(), rec, 0); err != nil {
		t.Fatal(err)
	}

	part := known.parts[0]
	for _, c := range []struct{ waited, want time.Duration }{{time.Hour, 0}, {assumedRetention, assumedRetention}} {
		p.restampLocked(part, committed.Add(c.waited))
		want, b := committed.Add(c.want).UnixMilli(), part.queue[0]
		if b.first().millis() != want || b.baseMillis != want || b.latestMillis != want || part.unsentBytes != b.size {
			t.Errorf("after %v the record has the timestamp %d, want %d; its batch is %+v",
				c.waited, b.first().millis(), want, b)
		}
	}
}
