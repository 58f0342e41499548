package relay

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/sink"
	"outbox-relay/relay/standby"
)

func poisonHalt() *HaltError {
	return &HaltError{Poison: &poison.Poison{Position: trialRow, GTID: trialGTID.String(), Table: "app.o"}}
}

func (s *idleSession) purgeThrough(last int64) {
	s.opts.Source = purgedSource{purged: readThrough(last)}
}

func (s *idleSession) denyDeadLetters() {
	s.opts.Target.DeadLetterTopics = deniedDeadLetters{}
}

func TestARequestIsAcceptedOnlyIfItDiscardsNoMoreThanItNames(t *testing.T) {
	requests := []struct {
		name string
		send func(context.Context, *Relay) (string, error)
	}{
		{"skip", func(ctx context.Context, r *Relay) (string, error) { return r.Skip(ctx, trialRow, SkipOptions{}) }},
		{"letter", func(ctx context.Context, r *Relay) (string, error) {
			return r.Skip(ctx, trialRow, SkipOptions{DeadLetter: true})
		}},
		{"unnamed", func(ctx context.Context, r *Relay) (string, error) { return r.Skip(ctx, "", SkipOptions{}) }},
		{"retry", func(ctx context.Context, r *Relay) (string, error) { return r.Retry(ctx, trialRow, nil) }},
		{"topic", func(ctx context.Context, r *Relay) (string, error) { return r.SkipTopic(ctx, "orders", false, nil) }},
		{"letters", func(ctx context.Context, r *Relay) (string, error) { return r.SkipTopic(ctx, "orders", true, nil) }},
	}
	const ofRow, ofTopic = "skip letter retry ", "topic letters "
	lettersTo := func(topic string) func(*idleSession) {
		return func(s *idleSession) { s.opts.Target.Isolation = &Isolation{DeadLetterTopics: []string{topic}} }
	}

	for name, c := range map[string]struct {
		change func(*idleSession)
		want   string
	}{
		"the relay is halted and stalled": {lettersTo("dead"), ofRow + ofTopic},
		"a restart would lose rows":       {func(s *idleSession) { s.purgeThrough(11) }, ""},
		"dead letters are denied":         {(*idleSession).denyDeadLetters, "skip retry topic "},
		"it is not halted":                {func(s *idleSession) { s.halts.clear() }, ofTopic},
		"it is halted at another row":     {func(s *idleSession) { s.halts.current.Poison.Position += "1" }, ofTopic},
		"the halt has no row": {
			func(s *idleSession) { s.halts.current = &HaltError{Source: errors.New("unknown")} }, ofTopic,
		},
		"it is exiting":                  {func(s *idleSession) { s.opts.ExitOnHalt = true }, ofTopic},
		"it has no session":              {func(s *idleSession) { s.relay.session = nil }, ofRow},
		"no topic is stalled":            {func(s *idleSession) { s.stalls.sink = nil }, ofRow},
		"some partitions work":           {func(s *idleSession) { s.stallOrders().topics[0].Rejected = false }, ofRow},
		"the topic has dead letters":     {lettersTo("orders"), ofRow},
		"the store fails":                {func(s *idleSession) { s.saved.err = errors.New("disk full") }, ofRow},
		"another topic is being skipped": {func(s *idleSession) { s.stalls.skipRequest.Store(&topicSkipRequest{}) }, ofRow},
	} {
		var accepted string
		for _, request := range requests {
			synctest.Test(t, func(t *testing.T) {
				s := newIdleSession(t)
				s.stallOrders()
				s.send(100)
				s.halts.current, s.stop = poisonHalt(), func() { s.stalls.skipRequest.Load().finish(nil) }
				c.change(s)

				result := make(chan error, 1)
				go func() {
					_, err := request.send(t.Context(), s.relay)
					result <- err
				}()
				synctest.Wait()
				s.halts.finishSkip(nil)
				if <-result == nil {
					accepted += request.name + " "
				}
			})
		}
		if accepted != c.want {
			t.Errorf("%s: accepted %q, want %q", name, accepted, c.want)
		}
	}
}

func TestOnlyTheSameRequestJoinsAPendingOne(t *testing.T) {
	permit := new(permit.Permit)
	requests := map[string]func(*haltState) (*skipRequest, error){
		"a skip":        func(h *haltState) (*skipRequest, error) { return h.requestSkip(trialRow, false, false) },
		"a dead letter": func(h *haltState) (*skipRequest, error) { return h.requestSkip(trialRow, true, false) },
		"a retry":       func(h *haltState) (*skipRequest, error) { return h.requestRetry(trialRow, nil) },
		"a permit":      func(h *haltState) (*skipRequest, error) { return h.requestRetry(trialRow, permit) },
	}

	for first, request := range requests {
		h := newIdleSession(t).halts
		h.current = poisonHalt()
		pending, _ := request(h)
		for second, again := range requests {
			if got, err := again(h); (err == nil) != (first == second) || err == nil && got != pending {
				t.Errorf("%s after %s: the error is %v", second, first, err)
			}
		}
		if _, err := h.requestSkip("", false, false); err == nil {
			t.Errorf("a skip of another position joins %s", first)
		}
	}
}

func TestAHaltThatNamesNothingCannotBeSkipped(t *testing.T) {
	for name, h := range map[string]*HaltError{
		"the poison has no row":   {Poison: &poison.Poison{}},
		"no session has started":  {Source: &binlog.SourceError{GTID: trialGTID.String()}, atStart: true},
		"the sets are empty":      {Source: &binlog.SourceError{Lost: &gtid.Set{}, Missing: &gtid.Set{}}},
		"the GTID is invalid":     {Source: &binlog.SourceError{GTID: "?"}},
		"the server has diverged": {Source: &binlog.SourceError{GTID: trialGTID.String(), Reason: binlog.ReasonDiverged}},
	} {
		if got := planSkip(h); got != (skipPlan{}) {
			t.Errorf("%s: the plan is %+v", name, got)
		}
	}
}

func TestASkipOfAMariaDBTransactionSparesTheEarlierOnes(t *testing.T) {
	if got := planSourceSkip(&binlog.SourceError{GTID: "0-1-42"}).addGTIDs.Count(); got != 1 {
		t.Errorf("the skip discards %d transactions", got)
	}
}

func TestASkipReplacesOnlyItsOwnEntriesInTheCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		plan       skipPlan
		skips      int
		keepsStall bool
	}{
		"a row is skipped":         {planSkip(poisonHalt()), 2, true},
		"a row is tried again":     {skipPlan{isRetry: true}, 1, true},
		"a transaction is skipped": {skipPlan{addGTIDs: readThrough(11)}, 1, false},
	} {
		other, own := checkpoint.Begun{GTID: "other", Rows: 5}, checkpoint.Begun{GTID: "own", Rows: 1}
		got := &checkpoint.Checkpoint{
			GTIDSet: readThrough(10), Stalled: &checkpoint.Stalled{},
			Skips: []checkpoint.Skip{{Position: "other#5"}}, Begun: []checkpoint.Begun{other},
		}

		for range 2 {
			(&skipRequest{plan: c.plan, published: own}).apply(got)
		}
		if len(got.Skips) != c.skips || (got.Stalled != nil) != c.keepsStall ||
			!slices.Equal(got.Begun, []checkpoint.Begun{own, other}) {
			t.Errorf("%s: the checkpoint is %+v", name, got)
		}
	}
}

func TestASkipPassesTheEarlierRowsOfItsTransactionOnlyIfKafkaHasThem(t *testing.T) {
	for state, want := range map[string]int{"acknowledged": 3, "in flight": 0, "spooled": 0, "aborted": 0} {
		s := newIdleSession(t)
		if state == "spooled" {
			s.spool(t, 100)
			s.stalls.holding.NotePoisonHalt(&poison.Poison{Table: "app.o", Topic: "orders"})
		} else if state == "aborted" {
			s.committer = newCommitter(abortedSink{}, s.saver, s.progress, s.opts.Points)
			s.committer.enqueueCtx = t.Context()
		} else if seq := s.send(100); state == "acknowledged" {
			s.acked([]uint64{seq})
		}
		s.halts.current, s.pump.unfinished = poisonHalt(), checkpoint.Begun{GTID: trialGTID.String(), Rows: 3}
		request, _ := s.halts.requestSkip(trialRow, false, false)
		s.rejected.Store(poisonHalt().Poison) // a late rejection must not replace the halt that is being skipped

		err := s.halt(t.Context(), t.Context(), request.halt)
		if !errors.As(err, new(*restart)) || request.published.Rows != want || s.halts.current != request.halt {
			t.Errorf("%s: %d rows count as published, want %d; the error is %v", state, request.published.Rows, want, err)
		}
	}
}

func TestASkipOfARowLastsUntilTheRowIsPassed(t *testing.T) {
	for name, c := range map[string]struct {
		skip     checkpoint.Skip
		through  int64
		snapshot *checkpoint.Snapshot
		want     int
	}{
		"the row is next": {checkpoint.Skip{Position: trialRow}, 10, nil, 1},
		"it is passed":    {checkpoint.Skip{Position: trialRow}, 11, &checkpoint.Snapshot{}, 0},
		"it is polled":    {checkpoint.Skip{Position: poll.PositionPrefix + "app.o:1#0", CommitMicros: 1}, 11, nil, 1},
	} {
		skips := newRowSkips([]checkpoint.Skip{c.skip})
		skips.dropStale([]byte(trialGTID.String()), 100)
		if got := skips.remainingAfter(
			checkpoint.Position{Set: readThrough(c.through), Snapshot: c.snapshot},
		); len(got) != c.want {
			t.Errorf("%s: the skips are %+v", name, got)
		}
	}
}

func TestAPermitEndsWithItsLastTransaction(t *testing.T) {
	l := loader{relay: newIdleSession(t).relay}
	granted := &permit.Permit{Through: readThrough(11), Rows: make(permit.Rows, 1)}
	applies := func(at int64) bool { return l.planPermit(&checkpoint.Checkpoint{GTIDSet: readThrough(at)}) != nil }
	if l.permit = granted; applies(10) {
		t.Error("a permit applies although its rows cannot be read")
	}

	l.permit = granted
	l.relay.opts.Target.Corrections = func(context.Context, permit.Rows) ([]permit.TableVersion, error) {
		return nil, nil
	}
	got := []bool{applies(10), applies(10), applies(11), applies(10)}
	if want := []bool{true, true, false, false}; !slices.Equal(got, want) {
		t.Errorf("the permit applies to the sessions %v, want %v", got, want)
	}
}

// standByWithOwnFile makes r remember another leader, whose saves it could not see.
func standByWithOwnFile(t *testing.T, r *Relay) {
	t.Helper()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r.opts.Standby.WithoutCheckpoint = standby.Skips
	newStandbyMonitor(r).WatchLeader(ended)
	if !r.history.others.StoodBy() {
		t.Fatal("the relay has not stood by")
	}
}

// A first start applies source.start, which can skip rows.
func TestALostCheckpointIsNeitherAFirstStartNorRestoredByASkipOfARow(t *testing.T) {
	for _, last := range []*checkpoint.Checkpoint{nil, {GTIDSet: readThrough(10)}} {
		for _, stoodBy := range []bool{false, true} {
			l := loader{relay: newIdleSession(t).relay, store: forgetfulStore{}}
			l.relay.history.first = &First{Position: readThrough(99)}
			if stoodBy {
				standByWithOwnFile(t, l.relay)
			}
			l.relay.history.last.Store(last)

			c, err := l.load(t.Context(), &skipRequest{halt: poisonHalt()})
			if lost, ok := errors.AsType[*lostCheckpoint](err); !ok || lost.last != last || lost.stoodBy {
				t.Errorf("got %+v and %v, want a lost checkpoint", c, err)
			}
		}
	}
}

func TestOnlyARejectedRowReplacesAHaltAtALaterRow(t *testing.T) {
	same := poisonHalt()
	for name, c := range map[string]struct {
		halt     *HaltError
		rejected *poison.Poison
		replaced bool
	}{
		"Kafka has rejected an earlier row": {poisonHalt(), poisonHalt().Poison, true},
		"it has rejected the same row":      {same, same.Poison, false},
		"its rejection names no row":        {poisonHalt(), &poison.Poison{}, false},
		"the source has halted":             {&HaltError{Source: errors.New("broken")}, poisonHalt().Poison, false},
	} {
		s := newIdleSession(t)
		s.opts.ExitOnHalt = true
		s.rejected.Store(c.rejected)

		got, ok := errors.AsType[*HaltError](s.halt(t.Context(), t.Context(), c.halt))
		if !ok || (got != c.halt) != c.replaced {
			t.Errorf("%s: the halt is %v", name, got)
		}
	}
}

// abortedSink cannot commit its Kafka transaction.
type abortedSink struct{ sink.Transactional }

func (abortedSink) Cut(*checkpoint.Checkpoint) error { return sink.ErrAborted }
