package afterpublish

import (
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/table/outbox"
)

func TestWhatTheFollowerWaitsFor(t *testing.T) {
	const old = 2 * time.Hour
	atOnce := outbox.Policy{Action: outbox.Delete, Swept: true}
	for name, c := range map[string]struct {
		policy outbox.Policy
		age    time.Duration
		world  world
		want   cleanup.Reason
	}{
		"due":                        {delays, time.Hour + time.Millisecond, world{}, ""},
		"young":                      {delays, time.Hour - time.Millisecond, world{}, cleanup.NotDue},
		"logged in whole seconds":    {delays, time.Hour, world{}, cleanup.NotDue},
		"not audited":                {delays, old, world{unaudited: true}, cleanup.AwaitsAudit},
		"a TRUNCATE may be unread":   {delays, old, world{behind: true}, cleanup.BehindBinlog},
		"Kafka is down":              {delays, old, world{unsurveyed: true}, cleanup.AwaitsSurvey},
		"the survey finds a loss":    {delays, old, world{lostInSurvey: true}, cleanup.LossOpen},
		"its batch routes the rows":  {delays, old, world{absent: true}, ""},
		"no delay, and a fast clock": {atOnce, -time.Hour, world{behind: true, unsurveyed: true}, ""},
		"no delay, not audited":      {atOnce, 0, world{unaudited: true}, cleanup.AwaitsAudit},
		"marks":                      {retains, 0, world{unaudited: true, lost: true}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := follower{m: c.world.marker(c.policy)}
			f.reasonToWait(waitingTransaction{}) // an old transaction must not release the next
			if got := f.reasonToWait(waitingTransaction{committed: time.Now().Add(-c.age)}); got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		})
	}
}

// If the next transaction went ahead as soon as it was due, each DELETE would have only the rows that fell due during
// the one before, and the follower would commit without a pause.
func TestRowsThatFallDueDuringADeleteWaitForTheNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const untilDue, deleteTakes = 2 * time.Millisecond, 5 * time.Millisecond
		f := follower{m: new(world).marker(delays),
			followerCursor: &followerCursor{segment: &binlogSegment{LatestCommit: 1}}, read: &gtid.Set{}}
		written := make(chan error, 1)
		f.pendingWrite = written
		time.AfterFunc(deleteTakes, func() { written <- nil })

		began := time.Now()
		next := &binlog.Transaction{CommitMicros: began.Add(untilDue - delays.Delay).UnixMicro()}
		if err := f.awaitGate(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		if got, want := time.Since(began), deleteTakes+dueCheckInterval; got != want {
			t.Errorf("the transaction was released after %v, want %v", got, want)
		}
	})
}

func TestThroughWhenATableIsSettled(t *testing.T) {
	const never = time.Duration(-1)
	for name, c := range map[string]struct {
		change func(*world, *Marker)
		age    time.Duration
	}{
		"the delay": {func(*world, *Marker) {}, time.Hour},
		"the audit": {func(_ *world, m *Marker) { m.delay = 0 }, time.Minute},
		"the follower": {
			func(_ *world, m *Marker) {
				m.waitingAt, m.doneThrough = &waitingTransaction{}, time.Now().Add(-2*time.Hour)
			}, 2 * time.Hour,
		},
		"no pass so far":  {func(_ *world, m *Marker) { m.caughtUpAt = time.Now() }, never},
		"behind":          {func(w *world, _ *Marker) { w.behind = true }, never},
		"a loss":          {func(w *world, _ *Marker) { w.lost = true }, never},
		"the table fails": {func(_ *world, m *Marker) { m.failingTables[orders] = &failingTable{} }, never},
	} {
		synctest.Test(t, func(t *testing.T) {
			var w world
			m := w.marker(delays)
			m.CleanedThrough(orders)
			time.Sleep(2 * time.Minute)
			c.change(&w, m)

			if got := m.CleanedThrough(orders); got.IsZero() != (c.age == never) || c.age != never && time.Since(got) != c.age {
				t.Errorf("%s: settled through %v", name, got)
			}
		})
	}
}

func TestTheRowsOfAFailingTableStillWait(t *testing.T) {
	m, committed := new(world).marker(delays), time.Now().Add(-time.Hour)
	m.failingTables[orders] = &failingTable{oldestCommit: committed}
	if got := m.OldestWaiting(); !got.Equal(committed) {
		t.Errorf("the oldest row is of %v", got)
	}
}
