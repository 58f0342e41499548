package relay

import (
	"errors"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

func TestRowsAreLeftOutAfterAStallOnlyUnderTheSameRules(t *testing.T) {
	for name, c := range map[string]struct {
		isolation *Isolation
		snapshot  *checkpoint.Snapshot
		want      bool
	}{
		"the rules are the same":  {&Isolation{Rules: "same"}, nil, true},
		"the rules have changed":  {&Isolation{Rules: "other"}, nil, false},
		"topics are not isolated": {nil, nil, false},
		"a snapshot comes first":  {&Isolation{Rules: "same"}, &checkpoint.Snapshot{}, false},
	} {
		l := loader{relay: newIdleSession(t).relay}
		l.relay.opts.Target.Isolation = c.isolation
		loaded := &checkpoint.Checkpoint{Stalled: &checkpoint.Stalled{Rules: "same"}, Snapshot: c.snapshot}
		for range 2 {
			if l.dropOutdatedStall(loaded); (loaded.Stalled != nil) != c.want {
				t.Errorf("%s: the checkpoint has %+v", name, loaded.Stalled)
			}
		}
	}
}

// retriedRows counts the rows whose failures are forgotten.
type retriedRows struct {
	retried
	rows int
}

func (r *retriedRows) ForgetFailure(string) { r.rows++ }

func TestARowIsLeftOutAfterAStallOnlyIfThatVeryRowWasPublished(t *testing.T) {
	for name, c := range map[string]struct {
		number, micros  int64
		lost            *gtid.Set
		err             error
		spared, leftOut bool
		retries         int
	}{
		"it was published":               {number: 11, micros: 100, leftOut: true},
		"its GTID was reused later":      {number: 11, micros: 101},
		"the clock went back as well":    {number: 11, micros: 99},
		"the source has lost some GTIDs": {number: 11, micros: 100, lost: readThrough(1)},
		"it was never read":              {number: 12, micros: 100, spared: true},
		"its dead letter was waiting":    {number: 11, micros: 100, err: &router.Poison{Topic: "waiting"}, retries: 1},
	} {
		s, failures := newIdleSession(t), new(retriedRows)
		s.stalls.failures = failures
		s.stalls.held = hold.NewLedger(s.tracker, "", &checkpoint.Stalled{
			Through: readThrough(11), LatestMicros: 100, Last: &checkpoint.Last{GTID: trialGTID.String(), CommitMicros: 100},
			Waiting: []checkpoint.WaitingTopics{{Topics: []string{"waiting"}}},
		})
		tx, id := committedAt(c.number, c.micros), gtid.GTID{UUID: stalledSource, Number: c.number}
		tx.GTID, tx.Last, tx.Lost = id, id, c.lost
		e := newRowDecider(s.session)
		e.beginTransaction(tx)

		got := e.rereadFilter != nil && e.rereadFilter.omitIfPublished("orders", c.err, c.spared, nil, 0)
		if got != c.leftOut || failures.rows != c.retries {
			t.Errorf("%s: the row is left out: %t, and %d failures are forgotten", name, got, failures.rows)
		}
		if d := e.decide(t.Context(), &currentRow{}, 0, errors.New("cannot route")); d.action != actionReject {
			t.Errorf("%s: a row whose topic is unknown has the fate %d", name, d.action)
		}
	}
}
