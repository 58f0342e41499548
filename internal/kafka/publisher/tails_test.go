package publisher_test

import (
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/problem/loss"
)

type end = kmsg.ListOffsetsResponseTopicPartition

// serveEnds responds to the next requests for the end of topic t, and leaves later ones to the cluster. It counts all.
func serveEnds(t *testing.T, cluster *kfake.Cluster, ends ...end) *atomic.Int64 {
	var asked atomic.Int64
	cluster.ControlKey(kmsg.ListOffsets.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if req.(*kmsg.ListOffsetsRequest).IsolationLevel != 0 {
			t.Error("an open transaction would lower this end")
		}
		n := int(asked.Add(1))
		if n > len(ends) {
			return nil, nil, false
		}
		resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "t", Partitions: ends[n-1 : n]}}
		return resp, nil, true
	})
	return &asked
}

// awaitPermit returns when rows could be deleted.
func awaitPermit(t *testing.T, cluster *conn.Identity) {
	t.Helper()
	ctx := ctxTimeout(t, patience)
	cluster.Topics.AwaitSurvey(ctx)
	mustDo(t, ctx.Err())
}

func TestAQuietPartitionIsComparedBeforeRowsAreDeleted(t *testing.T) {
	t.Parallel()
	short, deposed := end{Offset: 3, LeaderEpoch: 1}, end{Offset: 3}
	electing := end{ErrorCode: kerr.OffsetNotAvailable.Code, LeaderEpoch: 1}
	for name, c := range map[string]struct {
		ends []end
		want loss.Reason
	}{
		"it is whole":             {},
		"others have written":     {ends: []end{{Offset: 9, LeaderEpoch: 1}}},
		"it is short once":        {ends: []end{short}},
		"a deposed leader":        {ends: []end{deposed, deposed}},
		"errors":                  {ends: []end{electing, electing}},
		"no offset":               {ends: []end{{Offset: -1, LeaderEpoch: 1}, {Offset: -1, LeaderEpoch: 1}}},
		"it is short twice":       {[]end{short, short}, loss.KafkaTruncated},
		"short between errors":    {[]end{electing, short, electing, short}, loss.KafkaTruncated},
		"empty, without an epoch": {[]end{{LeaderEpoch: -1}, {LeaderEpoch: -1}}, loss.KafkaTruncated},
	} {
		for process, restarts := range map[string]bool{"the same process": false, "a restart": true} {
			t.Run(name+", "+process, func(t *testing.T) {
				t.Parallel()
				cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
				known := new(conn.Identity)
				share := func(o *setup) { o.Cluster = known }
				h := start(t, brokers, share)
				h.publish("t", 1, 5)
				h.drain(patience)
				awaitPermit(t, known)

				if restarts {
					mustDo(t, h.stop())
				}
				serveEnds(t, cluster, c.ends...)
				mustDo(t, cluster.MoveTopicPartition("t", 0, (cluster.LeaderFor("t", 0)+1)%3))
				if restarts {
					stored := &known.Topics
					known = new(conn.Identity)
					known.Topics.Load(stored.State())
					known.Topics.LoadOffsets(stored.Offsets())
					h = start(t, brokers, share)
				}

				awaitPermit(t, known)
				h.wantLoss(c.want)
				if voided := known.Topics.Offsets() == ""; voided != (c.want != "") {
					t.Errorf("the offsets are %q", known.Topics.Offsets())
				}
			})
		}
	}
}

func TestSurveysWithoutAnElectionAskForNoEnds(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(1), kfake.SeedTopics(4, "t", "other"))
	known := new(conn.Identity)
	publishFive(t, brokers, known, "t", "other")

	asked := serveEnds(t, cluster)
	start(t, brokers, func(o *setup) { o.Cluster = known })
	for range 5 {
		awaitPermit(t, known)
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("the broker got %d requests", n)
	}
}

func TestALeaderThatShowsNoEndDoesNotStopTheCleanup(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.SeedTopics(1, "t"))
	known := new(conn.Identity)
	publishFive(t, brokers, known, "t")

	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Err: kerr.UnknownServerError, Count: -1})
	h := start(t, brokers, func(o *setup) { o.Cluster = known })
	awaitPermit(t, known)
	h.wantLoss("")
}
