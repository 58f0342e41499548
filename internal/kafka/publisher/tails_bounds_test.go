package publisher

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/sink"
)

// tailsRig has a publisher that is not running, and a broker in memory with one partition of the topic t. It must be
// used in a synctest bubble, where a round takes exactly the time of its pauses.
type tailsRig struct {
	p      *Publisher
	broker *kfake.Cluster
	id     partitionID

	respond func(request int) int64 // returns the partition's end; requests are counted from 0
	asked   int
	losses  int
}

// newTailsRig returns a rig whose partition has acknowledged the offsets below bound.
func newTailsRig(t *testing.T, bound int64) *tailsRig {
	t.Helper()
	r, network := new(tailsRig), new(kfake.VirtualNetwork)
	var err error
	r.broker, err = kfake.NewCluster(
		kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen), kfake.SeedTopics(1, "t"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.broker.Close)

	r.broker.ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		r.broker.KeepControl()
		ends := []kmsg.ListOffsetsResponseTopicPartition{{Offset: r.respond(r.asked)}}
		r.asked++
		resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "t", Partitions: ends}}
		return resp, nil, true
	})

	r.p, err = New(Options{Brokers: r.broker.ListenAddrs(), Dialer: network.DialContext}, sink.Hooks{
		Acked: func([]uint64) {}, Poisoned: func(*poison.Poison) {}, Lost: func(loss.Loss) { r.losses++ },
	})
	if err != nil {
		t.Fatal(err)
	}

	meta := r.p.metadataFrom(t.Context(), r.p.addresses(), []string{"t"})
	if len(meta.Topics) != 1 {
		t.Fatalf("the broker reports the topics %v", meta.Topics)
	}
	r.id = partitionID{topic: "t", topicID: idOf(meta.Topics[0])}
	r.p.opts.Cluster.Topics.Wrote(r.p.opts.Cluster.ID(), "t", r.id.topicID)
	r.acknowledge(bound)
	return r
}

func (r *tailsRig) acknowledge(bound int64) {
	r.p.opts.Cluster.Topics.Reached(conn.KeyOf("t", 0), bound)
}

func TestARoundReportsOnlyAnEndThatIsBelowTheSameBoundTwice(t *testing.T) {
	const allLooks = int(tailsPatience/tailsRetry) + 2 // the last look is the first one after the deadline
	for name, c := range map[string]struct {
		bound         int64
		ends          []int64 // the leader's responses; it repeats the last one
		laterBound    int64   // replaces bound during the first request
		elected       bool    // no round has checked the leader's epoch
		looks, losses int
	}{
		"the end is the bound":          {bound: 5, ends: []int64{5}, looks: 1},
		"the end is above the bound":    {bound: 5, ends: []int64{6}, looks: 1},
		"one record is lost":            {bound: 5, ends: []int64{4}, looks: 2, losses: 1},
		"the only record is lost":       {bound: 1, ends: []int64{0}, looks: 2, losses: 1},
		"it is empty only once":         {bound: 1, ends: []int64{0, 1}, looks: 2},
		"short, no end, and short":      {bound: 1, ends: []int64{0, unknownEnd, 0}, looks: 3, losses: 1},
		"no end from a checked leader":  {bound: 5, ends: []int64{unknownEnd}, looks: 1},
		"no end from a new leader":      {bound: 5, ends: []int64{unknownEnd}, elected: true, looks: allLooks},
		"a higher bound is missed once": {bound: 5, ends: []int64{4, 5, 6}, laterBound: 6, looks: 3},
		"a lower bound is missed once":  {bound: 5, ends: []int64{4, 3, 4}, laterBound: 4, looks: 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTailsRig(t, c.bound)
				r.respond = func(request int) int64 {
					if request == 0 && c.laterBound != 0 {
						r.acknowledge(c.laterBound)
					}
					return c.ends[min(request, len(c.ends)-1)]
				}
				if !c.elected {
					r.p.tails.checked.raise(r.id, 0)
				}

				r.p.tails.round(t.Context(), leaderEpochs{r.id: 0})
				if r.asked != c.looks || r.losses != c.losses {
					t.Errorf("%d looks and %d losses, want %d and %d", r.asked, r.losses, c.looks, c.losses)
				}
			})
		})
	}
}

// The end of a round lets the cleanup go on, so a round must not give up at once if it has a new leader to check.
func TestARoundWaitsForABrokerOnlyAfterAnElection(t *testing.T) {
	for name, c := range map[string]struct{ elected, waits bool }{
		"a routine round": {},
		"one election":    {elected: true, waits: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, epochs := newTailsRig(t, 5), leaderEpochs{}
				r.broker.Close()
				if c.elected {
					epochs.raise(r.id, 1)
				}

				began := time.Now()
				r.p.tails.round(t.Context(), epochs)
				if took := time.Since(began); (took >= tailsPatience) != c.waits {
					t.Errorf("the round took %v", took)
				}
			})
		})
	}
}

func TestASurveyStartsARoundOnlyForAnUncheckedEpoch(t *testing.T) {
	for name, c := range map[string]struct {
		checked leaderEpochs
		looks   int
	}{
		"no epoch is checked":   {leaderEpochs{}, 1},
		"the previous epoch is": {leaderEpochs{{}: 1}, 1},
		"the same epoch is":     {leaderEpochs{{}: 2}, 0},
		"the next epoch is":     {leaderEpochs{{}: 3}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTailsRig(t, 5)
				r.respond = func(int) int64 { return 5 }
				w := r.p.tails
				w.wanted, w.checked = leaderEpochs{{}: 2}, c.checked

				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go w.run(ctx)
				w.wake <- struct{}{}
				<-w.caughtUp
				if r.asked != c.looks {
					t.Errorf("%d looks, want %d", r.asked, c.looks)
				}
			})
		})
	}
}

func TestAShortTailIsNotReportedIfThePublisherKnowsMore(t *testing.T) {
	const bound, epoch = 5, 3 // when the leader was asked
	for name, c := range map[string]struct {
		bound    int64
		epochs   []int32 // of the partitions that the publisher uses
		reported bool
	}{
		"nothing has changed":         {bound, []int32{epoch}, true},
		"an older leader is known":    {bound, []int32{epoch - 1}, true},
		"the next leader is known":    {bound, []int32{epoch + 1}, false},
		"the partition is not in use": {bound, nil, true},
		"the bound has risen":         {bound + 1, []int32{epoch}, false},
		"the bound has fallen":        {bound - 1, []int32{epoch}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTailsRig(t, c.bound)
				used := &topic{name: "t", id: r.id.topicID}
				for _, known := range c.epochs {
					used.parts = append(used.parts, &partition{topic: used, leaderEpoch: known})
				}
				r.p.topics["t"] = used

				got := r.p.reportShortTail(&tail{partitionID: r.id, epoch: epoch, ackedEnd: bound, end: 2})
				if got != c.reported || (r.losses == 1) != c.reported {
					t.Errorf("shortened returned %t, and reported %d losses", got, r.losses)
				}
			})
		})
	}
}
