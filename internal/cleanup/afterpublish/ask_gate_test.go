package afterpublish

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
)

var (
	orders  = catalog.TableName{Schema: "app", Name: "o"}
	delays  = outbox.Policy{Action: outbox.Delete, Swept: true, Delay: time.Hour}
	retains = outbox.Policy{Action: outbox.Mark, Retention: time.Hour}
)

// world is a relay with its audit and its topics. In the zero value all is well.
type world struct {
	paused, behind, unaudited, unsurveyed, updated bool
	absent                                         bool // a topic has just gone
	lost                                           bool
	lostInSurvey                                   bool
}

func (w *world) Releases(gtid.GTID) bool       { return !w.unaudited }
func (*world) Unread(catalog.TableName) string { return "" }
func (w *world) Absent(string) bool            { return w.absent }

func (w *world) ReleasedThrough(catalog.TableName) time.Time {
	if w.unaudited {
		return time.Time{}
	}
	return time.Now().Add(-time.Minute)
}

func (w *world) Surveyed(time.Time) (confirmed, lacks bool) {
	if w.lostInSurvey {
		w.lost = true
	}
	return !w.unsurveyed, w.absent
}

func (w *world) options(p outbox.Policy) *Options {
	o := options(outbox.Rule{Table: orders, Policy: p})
	o.Audit, o.Topics = w, w
	o.Process = func() cleanup.ProcessFacts {
		by := cleanup.ProcessFacts{Active: cleanup.MetIf(!w.paused), CaughtUp: cleanup.MetIf(!w.behind),
			Losses: cleanup.OpenLosses(nil)}
		if w.lost {
			by.Losses = cleanup.OpenLosses(loss.List{{Reason: loss.KafkaTruncated}})
		}
		return by
	}
	if w.updated {
		o.Updated = func() rowlist.List { return rowlist.List{{Table: "app.o", Unlisted: 1}} }
	}
	return o
}

func (w *world) marker(p outbox.Policy) *Marker {
	m := must(New(w.options(p), &checkpoint.Checkpoint{GTIDSet: &gtid.Set{}}))
	m.Connected(mysqlconn.Login{}, &gtid.Set{})
	return m
}

func tableWith(p outbox.Policy) *Table {
	t := &Table{Table: &outbox.Table{Layout: &outbox.Layout{}}}
	t.Name, t.Policy = orders, p
	return t
}

// The writers have no connection, so a statement would panic.
func TestNoPathDeletesWithoutAPermit(t *testing.T) {
	blocks, held := context.DeadlineExceeded, cleanup.ErrBlocked
	atOnce := outbox.Policy{Action: outbox.Delete}
	for name, c := range map[string]struct {
		evidence cleanup.Evidence
		policy   outbox.Policy
		world    world
		want     error
	}{
		"no evidence":                      {0, delays, world{}, nil},
		"a snapshot leaves its rows":       {cleanup.Acknowledged, delays, world{}, nil},
		"a snapshot, paused":               {cleanup.Acknowledged, atOnce, world{paused: true}, blocks},
		"the follower, during a loss":      {cleanup.Stored, delays, world{lost: true}, blocks},
		"the follower, if a survey loses":  {cleanup.Stored, delays, world{lostInSurvey: true}, blocks},
		"the follower, without Kafka":      {cleanup.Stored, delays, world{unsurveyed: true}, blocks},
		"the follower, before the audit":   {cleanup.Stored, delays, world{unaudited: true}, blocks},
		"the sweeper, during a loss":       {cleanup.ReadBack, delays, world{lost: true}, held},
		"the sweeper, if a topic has gone": {cleanup.ReadBack, delays, world{absent: true}, held},
		"retention, if a survey loses":     {cleanup.Expired, retains, world{lostInSurvey: true}, held},
		"retention, without Kafka":         {cleanup.Expired, retains, world{unsurveyed: true}, blocks},
		"retention, before the audit":      {cleanup.Expired, retains, world{unaudited: true}, held},
		"retention, after many UPDATEs":    {cleanup.Expired, retains, world{updated: true}, held},
		"an archive, during a loss":        {cleanup.Archived, retains, world{lost: true}, held},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			m, table, rows := c.world.marker(c.policy), tableWith(c.policy), []*row{{Key: []string{"1"}}}
			w := m.followerTask.newWriter(c.evidence)
			if c.evidence == cleanup.ReadBack {
				w = NewDeleteQueue(m.o, false, c.evidence, time.Now()).finisher.w
			}

			var err error
			if c.policy.Retention > 0 {
				_, _, err = (&retentionTurn{retentionScan: &retentionScan{}, c: NewRetentionCleaner(m.o), w: w, t: table}).
					deleteRows(ctx, rows)
			} else {
				_, err = w.markOrDeleteGroup(ctx, table,
					&batch{gateFacts: m.transactionFacts(waitingTransaction{})}, rows, outbox.Delete)
			}
			if !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}

	if statements, err := tableWith(delays).DeleteStatements(cleanup.Decision{}, "TRUE"); !errors.Is(err, held) {
		t.Errorf("without a permit: %q, %v", statements, err)
	}
}

func TestAStopAndTheStatusSeeABatchThatWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := (&world{lost: true}).marker(delays)
		save(m, set("1"))
		m.failingTables[orders] = &failingTable{}
		for _, task := range []*retryingTask{&m.followerTask, &m.retryTask} {
			go task.newWriter(cleanup.Stored).deletableRows(t.Context(), tableWith(delays),
				&batch{gateFacts: m.transactionFacts(waitingTransaction{})}, nil)
		}

		for _, want := range []cleanup.Reason{"", cleanup.LossOpen} {
			time.Sleep(minReportedWait - time.Second)
			var st cleanup.Status
			if m.Describe(&st); st.WaitsFor != want {
				t.Errorf("the status is %+v, want %q", st, want)
			}
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := m.Drain(ctx, func() bool { return true }); err != nil {
			t.Errorf("a stop waits: %v", err)
		}
	})
}
