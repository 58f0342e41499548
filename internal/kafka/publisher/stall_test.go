package publisher

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/router"
)

// knownTopic returns a publisher that is not running, with a topic whose partitions have these leaders.
func knownTopic(t *testing.T, leaders ...int32) (*Publisher, *topic) {
	t.Helper()
	p, err := New(Options{Brokers: []string{"unused:9092"}}, IgnoringHooks())
	if err != nil {
		t.Fatal(err)
	}
	known := p.topicLocked("t")
	known.limits, known.limitsAt = defaultLimits, time.Now()
	p.addPartitionsLocked(known, int32(len(leaders)))
	for i, leader := range leaders {
		known.parts[i].leader = leader
	}
	return p, known
}

func TestKeylessRecordAvoidsAPartitionWithoutALeader(t *testing.T) {
	t.Parallel()
	p, known := knownTopic(t, unknownLeader, 1, 1)
	for want := 1; want <= 2; want++ {
		if err := p.Publish(t.Context(), &router.Record{Topic: "t", Partition: router.AnyPartition}, 0); err != nil {
			t.Fatal(err)
		}
		if len(known.parts[want].queue) != 1 {
			t.Fatalf("partition %d has a leader and no record", want)
		}
		known.parts[want].leader = unknownLeader
	}
}

func TestTheResponseThatRevealsAMissingTopicIsolatesIt(t *testing.T) {
	t.Parallel()
	p, missing := knownTopic(t)
	if err := p.Publish(t.Context(), &router.Record{Topic: "t"}, 0); err != nil {
		t.Fatal(err)
	}
	p.respondedAt = time.Now()
	p.stallTopicLocked(missing, StallMissing, nil, p.respondedAt.Add(time.Microsecond))
	if stalls := p.Isolator().Stalls(); len(stalls) != 1 || !stalls[0].Isolated {
		t.Errorf("stalls: %+v", stalls)
	}
}

func TestAStallKeepsItsOldestRowAfterARecall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, stalled := knownTopic(t, 1, 1, 1)
		for i, partition := range []int32{1, 0, 2, 1} {
			id := string(rune('a' + i))
			rec := &router.Record{Topic: "t", Partition: partition, Table: "shop." + id, ID: []byte(id)}
			if err := p.Publish(t.Context(), rec, uint64(i)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		stalled.stall = StallNotAuthorized

		for range 2 {
			stalls := p.Isolator().Stalls()
			if len(stalls) != 1 || stalls[0].OldestRow.Table != "shop.a" || stalls[0].OldestRow.ID != "a" {
				t.Errorf("stalls: %+v", stalls)
			}
			p.Isolator().Recall("t", true, func(_ *router.Record, seq uint64) uint64 { return seq })
		}
	})
}

func TestMissingTopicsShareTheirMetadataRequests(t *testing.T) {
	t.Parallel()
	const seconds = 20
	for _, topics := range []int{1, maxRefreshTopics} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := knownTopic(t)
			delete(p.topics, "t")
			for i := range topics {
				if err := p.Publish(t.Context(), &router.Record{Topic: strconv.Itoa(i)}, 0); err != nil {
					t.Fatal(err)
				}
				p.topics[strconv.Itoa(i)].failures = 10
			}
			requests, asked := 0, 0
			for end := time.Now().Add(seconds * time.Second); time.Now().Before(end); requests++ {
				p.respondedAt = time.Now()
				time.Sleep(time.Until(p.control.nextAt()))
				for _, name := range p.control.takeDueTopics(time.Now()) {
					p.retryRefreshLocked(p.topics[name])
					asked++
				}
			}
			if requests > seconds+1 || asked < topics*seconds/2 {
				t.Errorf("%d topics: %d requests in %d s, with %d names", topics, requests, seconds, asked)
			}
		})
	}
}

func TestPartitionLeftBehindWithoutAnErrorStalls(t *testing.T) {
	t.Parallel()
	p, _ := knownTopic(t, 1)
	for _, name := range []string{"t", "without-metadata"} {
		if err := p.Publish(t.Context(), &router.Record{Topic: name}, 0); err != nil {
			t.Fatal(err)
		}
	}
	resumed := time.Now().Add(time.Hour) // time without any acknowledgement does not count
	for flowing := time.Duration(0); flowing <= leftBehindAfter+leftBehindEvery; flowing += leftBehindEvery {
		if stalled := p.State().Stalls; len(stalled) > 0 {
			t.Fatalf("stalled before %v: %+v", flowing, stalled)
		}
		p.stallLeftBehindLocked(resumed.Add(flowing))
	}
	if stalled := p.State().Stalls; len(stalled) != 2 {
		t.Errorf("stalled: %+v", stalled)
	}
}
