package relay

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

func requestToSkipOrders() *topicSkipRequest {
	return &topicSkipRequest{Topic: "orders", done: make(chan struct{})}
}

func TestASkipOfATopicIsCheckedAgainOnceItsSessionHasEnded(t *testing.T) {
	for name, c := range map[string]struct {
		ended, saveErr                                         error
		stopping, spooled, recovered, standby, polls, snapshot bool
		unfinished, counted                                    int64
		refused                                                bool
		through                                                int64
	}{
		"rows are in flight":         {through: 11},
		"rows are spooled":           {spooled: true, through: 11},
		"a transaction is half read": {unfinished: 12, through: 12},
		"fix has counted further":    {counted: 15, through: 15},
		"a snapshot is unfinished":   {snapshot: true, through: 11},
		"the relay polls":            {polls: true, spooled: true, saveErr: errors.New("disk full")},
		"the relay stops":            {stopping: true, refused: true},
		"the relay halts":            {ended: poisonHalt(), refused: true},
		"another instance is active": {ended: errTakenOver, refused: true},
		"the topic has recovered":    {spooled: true, recovered: true, refused: true},
		"the session has failed":     {spooled: true, ended: errors.New("broken"), refused: true},
		"the lease is lost":          {spooled: true, standby: true, refused: true},
		"the save fails":             {spooled: true, saveErr: errors.New("disk full"), refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			s, request := newIdleSession(t), requestToSkipOrders()
			s.stalls.hooks.allowed = func() bool { return !c.standby }
			s.stalls.hooks.lastSave = func() error { return c.saveErr }
			if c.snapshot {
				s.tracker.Snapshot(&checkpoint.Snapshot{})
			}
			if !c.spooled {
				s.stallOrders()
				s.send(100)
			} else if sink := s.spool(t, 100); c.recovered {
				sink.topics = nil
			}
			if c.polls {
				s.opts.Source = polledSource{}
			}
			if c.counted > 0 {
				request.permit = &permit.Permit{Through: readThrough(c.counted), Rows: make(permit.Rows, 1)}
			}
			var unfinished checkpoint.Begun
			if c.unfinished > 0 {
				unfinished.GTID = gtid.GTID{UUID: stalledSource, Number: c.unfinished}.String()
			}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			if c.stopping {
				stop()
			}

			s.stalls.skipRequest.Store(request)
			l, next := loader{relay: s.relay}, &checkpoint.Checkpoint{GTIDSet: readThrough(10)}
			if again, ok := errors.AsType[*restart](s.stalls.restartForTopicSkip(ctx, c.ended, unfinished)); ok {
				l.carryOver(again, 1)
			}
			l.planTopicSkip(next)
			l.planTopicSkip(next) // as after a save with an unknown outcome
			l.completeTopicSkip(s.session)

			if (request.err != nil) != c.refused || request.isPending() != c.polls ||
				(s.stalls.skips.pollRequest != nil) != c.polls {
				t.Errorf("the request is open: %t, and its error is %v", request.isPending(), request.err)
			}
			if len(next.TopicSkips) != int(min(c.through, 1)) {
				t.Fatalf("the skips are %+v", next.TopicSkips)
			}
			for _, skip := range next.TopicSkips {
				if !skip.Through.Equal(readThrough(c.through)) || skip.LatestMicros != 100 || skip.Snapshot != c.snapshot {
					t.Errorf("the skip is %+v, want one through transaction %d", skip, c.through)
				}
			}
		})
	}
}

func TestADifferentSkipOfATopicIsStoredToo(t *testing.T) {
	for _, earlier := range []checkpoint.TopicSkip{
		{Topic: "other", Through: readThrough(11)},
		{Topic: "orders", Through: readThrough(10)},
		{Topic: "orders", Through: readThrough(11), Snapshot: true},
	} {
		l := loader{relay: &Relay{}, topicSkip: requestToSkipOrders()}
		l.topicSkip.Through = readThrough(11)
		c := &checkpoint.Checkpoint{TopicSkips: []checkpoint.TopicSkip{earlier}}
		if l.planTopicSkip(c); len(c.TopicSkips) != 2 {
			t.Errorf("the skips are %+v", c.TopicSkips)
		}
	}
}

func TestASkipOfATopicEndsAtItsBounds(t *testing.T) {
	for name, c := range map[string]struct {
		number, micros         int64
		ofSnapshot, inSnapshot bool
		covers, stays          bool
	}{
		"a row is within both bounds":   {number: 19, micros: 100, covers: true, stays: true},
		"it is in the last transaction": {number: 20, micros: 100, covers: true},
		"it is in the next":             {number: 21, micros: 100},
		"it has reused a GTID":          {number: 19, micros: 101},
		"it is in the same snapshot":    {number: 20, ofSnapshot: true, inSnapshot: true, covers: true, stays: true},
		"it is in a later snapshot":     {number: 20, inSnapshot: true},
		"the snapshot has ended":        {number: 21, ofSnapshot: true},
	} {
		skips := topicSkips{stored: []checkpoint.TopicSkip{{
			Topic: "orders", Through: readThrough(20), Listed: readThrough(20), LatestMicros: 100, Snapshot: c.ofSnapshot,
		}}}
		from := origin{id: gtid.GTID{UUID: stalledSource, Number: c.number}, readMicros: c.micros}
		position := checkpoint.Position{Set: readThrough(c.number), LastCommitMicros: c.micros}
		if c.inSnapshot {
			from.batch, position.Snapshot = struct{ RowBatch }{}, &checkpoint.Snapshot{}
		}

		skip, _ := skips.findAndCount(&router.Record{Topic: "orders"}, &from, 0)
		if stays := len(skips.remainingAfter(position)) > 0; (skip != nil) != c.covers || stays != c.stays {
			t.Errorf("%s: the skip covers the row: %t, and stays after it: %t", name, skip != nil, stays)
		}
	}
}

func TestAPolledRowIsSkippedOnlyIfItsTableCanRecordThat(t *testing.T) {
	skips := topicSkips{pollRequest: requestToSkipOrders()}
	for i, row := range []struct {
		topic   string
		err     error
		skipped bool
	}{{"orders", nil, true}, {"other", nil, false}, {"orders", errors.New("no column"), false}, {"orders", nil, false}} {
		skips.checkCanMarkFailed = func() error { return row.err }
		if skip, _ := skips.findAndCount(&router.Record{Topic: row.topic}, &origin{}, 0); (skip != nil) != row.skipped {
			t.Errorf("row %d is skipped: %t", i, skip != nil)
		}
	}
}

func TestOtherTopicsAndServersDoNotWidenASkip(t *testing.T) {
	at := func(topic, position string) *router.Record {
		return &router.Record{Topic: topic, Key: []byte("0"), Position: []byte(position)}
	}
	server := stalledSource.String()
	skip := checkpoint.TopicSkip{Topic: "orders", Partitions: 1, Listed: readThrough(20)}

	for _, rec := range []*router.Record{
		at("other", server+":1#0"), poison.NewDeadLetter(at("other", server+":2#0"), &poison.Poison{Reason: "r"}, "dead", "n",
			time.Now()),
		at("orders", "snapshot:app.o:1#0"), at("orders", trialRow), at("orders", server+":12#0"),
	} {
		extendSkipToRecord(&skip, digitSink{}, rec)
	}
	extendSkipToDuplicates(&skip,
		&checkpoint.Checkpoint{GTIDSet: readThrough(10), Begun: []checkpoint.Begun{{GTID: server + ":21"}}})
	if len(skip.First) != 1 || !slices.Equal(skip.First[0], []string{trialRow}) {
		t.Errorf("the first waiting rows are %v", skip.First)
	}

	for _, other := range []string{gtid.UUID{0x0b, 15: 1}.String() + ":12#0", server + ":tag:12#0"} {
		if id, n, ok := poison.ParsePosition(other); !ok || isAtOrAfterAny(skip.First[0], id, n) {
			t.Errorf("the skip covers %s", other)
		}
	}
}

func TestSpooledRowsCanBeTheOnlyCopy(t *testing.T) {
	for name, c := range map[string]struct {
		purged int64
		halted bool
		want   error
	}{
		"earlier rows are purged":   {10, true, nil},
		"their binlog is purged":    {11, false, errWaitingRowsPurged},
		"one of them is poison too": {11, true, errPurgedRowsHalted},
	} {
		s := newIdleSession(t)
		s.spool(t, 100)
		s.purgeThrough(c.purged)
		if c.halted {
			s.stalls.holding.NotePoisonHalt(&poison.Poison{Table: "app.o", Topic: "orders"})
		}

		for round := range 2 {
			if err := s.relay.CanRestart(t.Context()); !errors.Is(err, c.want) {
				t.Errorf("%s, round %d: got %v, want %v", name, round, err, c.want)
			}
			s.opts.Source = purgedSource{}
		}
	}
}

func TestAPurgeAllowsARestartOnceNoRowWaits(t *testing.T) {
	s := newIdleSession(t)
	s.stallOrders()
	s.acked([]uint64{s.send(100)})
	s.stalls.purged.Store(readThrough(11))
	if err := s.stalls.purgedRowsError(); err != nil {
		t.Error(err)
	}
}

func TestASpooledPoisonRowIsDiscardedOnlyByItsPolicy(t *testing.T) {
	for action, want := range map[poison.Action]struct {
		waits, halts bool
		sent         string
	}{
		poison.Halt:       {true, true, "in its turn"},
		poison.Skip:       {false, false, "in its turn"},
		poison.DeadLetter: {true, false, "in its turn, k"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newIdleSession(t)
			s.opts.Poison.Default = poison.Policy{Action: action, Topic: "dead"}
			bad := poison.FromRouter(&router.Poison{Position: trialRow, Table: "app.o", Topic: "orders"})
			s.spoolWith(t, func(rec *router.Record) error {
				return s.stalls.holding.Refuse(t.Context(), rec, s.send(100), bad)
			}).topics = nil

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			s.stalls.holding.RunReleases(ctx)
			waits, sent := s.stalls.held.Has("orders"), strings.Join(s.out.events, ", ")
			if waits != want.waits || s.hasEnded() != want.halts || sent != want.sent {
				t.Errorf("action %d: the row waits: %t, the relay halts: %t, and sent %q", action, waits, s.hasEnded(), sent)
			}
		})
	}
}
