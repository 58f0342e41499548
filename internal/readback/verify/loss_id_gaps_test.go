package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// The table's next id is 10.
func TestWhichIDsShowThatNoRowWasDeleted(t *testing.T) {
	t.Parallel()
	const unproved = "has no row that is known to be from before the loss"
	since := time.Now()
	ago := func(d time.Duration) int64 { return since.Add(-d).UnixMicro() }
	all, late := []loss.IDRange{{First: 1, Last: 9}}, []loss.IDRange{{First: 5, Last: 9}}
	holed := []loss.IDRange{{First: 1, Last: 3}, {First: 5, Last: 9}}

	for name, c := range map[string]struct {
		read     autoIncrementIDs
		loss     loss.Loss
		older    uint64 // the id of a row that was not read
		why      string
		complete bool
	}{
		"a witness":           {read: autoIncrementIDs{ranges: all, highestBeforeLoss: 2}, complete: true},
		"perhaps truncated":   {read: autoIncrementIDs{ranges: all}, why: unproved, complete: true},
		"older in every zone": {read: autoIncrementIDs{ranges: all, lowestMicros: ago(27 * time.Hour)}, complete: true},
		"older in some zones": {read: autoIncrementIDs{ranges: all, lowestMicros: ago(time.Hour)},
			why: unproved, complete: true},
		"a gap": {read: autoIncrementIDs{ranges: holed, highestBeforeLoss: 2}, why: "is missing the id 4"},
		"a gap long before": {read: autoIncrementIDs{ranges: holed, highestBeforeLoss: 6, highestLongBeforeLoss: 5},
			complete: true},
		"a gap at the end": {read: autoIncrementIDs{ranges: []loss.IDRange{{First: 1, Last: 8}}, highestBeforeLoss: 2},
			why: "is missing the id 9"},
		"too many gaps": {read: autoIncrementIDs{ranges: all, highestBeforeLoss: 2, tooManyRanges: true},
			why: "is missing too many ids to list"},
		"an older row":          {read: autoIncrementIDs{ranges: late}, older: 4, complete: true},
		"older rows were swept": {read: autoIncrementIDs{ranges: late}, why: unproved},
		"an empty table":        {why: unproved},
		"a gap just before": {
			read: autoIncrementIDs{ranges: holed, highestBeforeLoss: 6},
			why:  "is missing 1 id from just before the loss, which an open transaction may have been using",
		},
		"Kafka has lost records": {
			read: autoIncrementIDs{ranges: late}, loss: loss.Loss{Reason: loss.KafkaTruncated, From: since},
			why: "is missing the id 4, and " + unproved,
		},
		"Kafka has lost all": {
			read: autoIncrementIDs{ranges: late}, loss: loss.Loss{Reason: loss.KafkaTruncated},
			why: "is missing the ids 1..4, and " + unproved,
		},
	} {
		c.read.Next = 10
		if len(c.read.ranges) > 0 {
			c.read.lowest = c.read.ranges[0].First
		}

		why, complete, err := explainUnverified(&c.read, c.loss, since,
			func(id uint64) (bool, error) { return id == c.older, nil })
		if err != nil || why != c.why || complete != c.complete {
			t.Errorf("%s: got %q, %t, %v; want %q, %t", name, why, complete, err, c.why, c.complete)
		}
	}

	if why, complete, _ := explainUnverified(nil, loss.Loss{}, since, nil); why == "" || complete {
		t.Errorf("without a counter: got %q, %t", why, complete)
	}
}

// The rule's table does not exist, so only the retention can prove anything.
func TestABinlogThatOutlastsTheRetentionHasAllRowsOfALostTopic(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	rules, err := router.New(router.Options{Rules: []router.Rule{{Table: "app.o"}}})
	if err != nil {
		t.Fatal(err)
	}
	topics := map[string]kafkaread.Topic{
		"day": {Retention: day}, "week": {Retention: 7 * day}, "for ever": {}, "as the binlog": {Retention: 3 * day},
	}

	for name, c := range map[string]struct {
		topics        []string
		other         loss.List
		snapshotAge   time.Duration
		polls, proved bool
	}{
		"a short retention": {topics: []string{"day"}, proved: true},
		"an old snapshot":   {topics: []string{"day"}, snapshotAge: 9 * day, proved: true},
		"a recent snapshot": {topics: []string{"day"}, snapshotAge: time.Hour},
		"one is longer":     {topics: []string{"day", "week"}},
		"no margin":         {topics: []string{"as the binlog"}},
		"no retention":      {topics: []string{"for ever"}},
		"any topic":         {},
		"polling":           {topics: []string{"day"}, polls: true},
		"a binlog in doubt": {topics: []string{"day"}, other: loss.List{{Reason: loss.Purged}}},
	} {
		now, v := time.Now(), &Verifier{Rows: &outboxread.Reader{Router: rules}}
		if !c.polls {
			v.Rows.Binlog = new(outboxread.Binlog)
		}
		r := v.newRun(Request{Loss: &loss.Loss{Reason: loss.KafkaTruncated, To: now, Topics: c.topics}})
		r.losses, r.source.binlogReadFrom = c.other, now.Add(-3*day-time.Minute)
		r.topics.described = func(name string) (kafkaread.Topic, error) { return topics[name], nil }
		r.builder.ruleHistory.history = new(rulehistory.History)
		if c.snapshotAge > 0 {
			at := rulehistory.Boundary{At: now.Add(-c.snapshotAge).UnixMilli()}
			r.builder.ruleHistory.history.Starts = []rulehistory.Start{{Boundary: at, Snapshots: []string{"app.o"}}}
		}

		gaps, err := (&Report{run: r}).UnverifiedTables(t.Context())
		if err != nil || (len(gaps) == 0) != c.proved {
			t.Errorf("%s: got %+v, %v", name, gaps, err)
		}
	}
}
