package relay_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/lease"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/scripted"
)

func (g *rig) wantLosses(want ...loss.Reason) []status.PossibleLoss {
	g.t.Helper()
	st, stored := g.relay.Status(), g.place.checkpoint().Losses
	if len(st.PossibleLosses) != len(want) || len(st.Warnings) != len(want) || len(stored) != len(want) {
		g.t.Fatalf("the status has %v and %q, the store %v; want %v", st.PossibleLosses, st.Warnings, stored, want)
	}
	for i, reason := range want {
		if st.PossibleLosses[i].Reason != reason || !strings.Contains(st.Warnings[i], "dismiss "+stored[i].ID) {
			g.t.Errorf("the warning %q is not of the reason %s", st.Warnings[i], reason)
		}
	}
	return st.PossibleLosses
}

func TestAPossibleLossLastsUntilItIsDismissed(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.source.foreign(t, 11, true)
		g.sink.hooks.Lost(loss.Loss{Reason: loss.KafkaTruncated, Detail: "gone"})
		after(0)
		seen := g.wantLosses(loss.KafkaTruncated)[0].ID
		if st := g.relay.Status(); !st.Ready {
			t.Errorf("not ready: %s", st.Reason)
		}
		g.mustStop()
		g.start()
		after(2 * time.Second)
		g.wantLosses(loss.KafkaTruncated)

		g.sink.hooks.Lost(loss.Loss{Reason: loss.KafkaTruncated, Detail: "gone"})
		if _, err := g.relay.Dismiss(t.Context(), seen); err == nil {
			t.Error("a loss that has grown was dismissed by its old id")
		}
		after(0)
		id := g.wantLosses(loss.KafkaTruncated)[0].ID

		g.place.with(func() { g.place.fail = errors.New("disk full") })
		// This ends between two saves. One at the same instant could store the dismissal before it is repeated.
		ctx, cancel := context.WithTimeout(t.Context(), interval+interval/2)
		defer cancel()
		if _, err := g.relay.Dismiss(ctx, id); err == nil || !strings.Contains(err.Error(), "disk full") {
			t.Errorf("a dismissal that cannot be stored returns %v", err)
		}
		g.place.with(func() { g.place.fail = nil })
		if _, err := g.relay.Dismiss(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		g.mustStop()
		g.start()
		g.wantLosses()
		g.mustStop()
	})
}

// A starting relay lists the losses of its checkpoint before its first save has made it active.
func TestADismissalWhileTheRelayStarts(t *testing.T) {
	for _, c := range []struct {
		name                  string
		storeWorks, leaseLost bool // what happens while the dismissal waits
		wantErr               string
	}{
		{name: "the start ends", storeWorks: true},
		{name: "the start does not end", wantErr: "still starting"},
		{name: "another instance takes over", leaseLost: true, wantErr: "not active"},
	} {
		t.Run(c.name, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				g.start()
				g.sink.hooks.Lost(loss.Loss{Reason: loss.KafkaTruncated, Detail: "gone"})
				after(interval)
				g.mustStop()

				g.place.fail = &checkpoint.Error{Err: errors.New("connection refused"), Passing: true}
				g.start()
				defer g.mustStop()
				g.wantRole(status.RoleStandby)
				id := g.wantLosses(loss.KafkaTruncated)[0].ID

				time.AfterFunc(interval, func() {
					if c.storeWorks {
						g.place.with(func() { g.place.fail = nil })
					}
					if c.leaseLost {
						g.lease.set(func(*lease.State) { g.lease.give = false }) // the other instance keeps the lease
						g.lease.loseToOther()
					}
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := g.relay.Dismiss(ctx, id)
				if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("the dismissal returns %v, want %q", err, c.wantErr)
				}
				if kept := g.place.checkpoint().Losses.Has(id); kept != (c.wantErr != "") {
					t.Errorf("the checkpoint has the loss: %t", kept)
				}
			})
		})
	}
}

// laggingAuditor has read back the rows up to a time.
type laggingAuditor struct {
	idleAuditor

	through time.Time
}

func (a laggingAuditor) Status() status.Audit { return status.Audit{Through: a.through} }

func TestALossOfBinlogsCoversTheRowsThatTheAuditHadNotReadBack(t *testing.T) {
	audited, read := time.Unix(800, 0), time.Unix(900, 0)
	for reason, want := range map[loss.Reason]time.Time{
		loss.Purged: audited, loss.BinlogReset: audited, loss.OtherServer: audited, loss.Skipped: read,
	} {
		for _, byPolicy := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				g := newRig(t)
				g.options.Target.Audit = scripted.Audit(func(json.RawMessage, auditing.Hooks) auditing.Auditor {
					return laggingAuditor{through: audited}
				})
				g.start()
				after(interval)
				if l := (loss.Loss{Reason: reason, From: read}); byPolicy {
					g.sink.hooks.Lost(l) // the source has the same hook
				} else {
					g.source.fails(&binlog.SourceError{Reason: binlog.ReasonDiverged, Lost: set(t, uuid+":10"), Unread: &l})
					after(2 * interval)
					g.skip(g.relay.Status().Halt.Position, false)
				}
				after(interval)
				if from := g.wantLosses(reason)[0].From; !from.Equal(want) {
					t.Errorf("%s, by policy %t: the loss begins at %v, want %v", reason, byPolicy, from, want)
				}
				g.mustStop()
			})
		}
	}
}

// A source may return one error at each retry, so the wider period must not be written into it.
func TestAHaltShowsTheUnauditedRowsAndLeavesTheSourcesErrorAlone(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		audited, read := time.Unix(800, 0), time.Unix(900, 0)
		g.options.Target.Audit = scripted.Audit(func(json.RawMessage, auditing.Hooks) auditing.Auditor {
			return laggingAuditor{through: audited}
		})
		g.start()
		cause := &binlog.SourceError{
			Reason: binlog.ReasonDiverged, Lost: set(t, uuid+":10"), Unread: &loss.Loss{Reason: loss.BinlogReset, From: read},
		}
		g.source.fails(cause)
		after(2 * interval)
		s := g.relay.Status()
		if from := s.Problems[0].Rows.From; !from.Equal(audited) {
			t.Errorf("the problem's period begins at %v, want %v", from, audited)
		}
		if want := "verify --since " + audited.UTC().Format(time.RFC3339); !strings.Contains(s.Halt.Remedy, want) {
			t.Errorf("the remedy is %q, want it to have %q", s.Halt.Remedy, want)
		}
		if from := cause.Unread.From; !from.Equal(read) {
			t.Errorf("the source's error now begins at %v, want %v", from, read)
		}
		g.mustStop()
	})
}

func TestAPurgeDuringItsSnapshotStartsAnotherOnlyForNewerTransactions(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		_, b := withRows(g, false, "a")
		g.options.StartSnapshot, g.options.SnapshotGap = false, true
		g.mysql.LatestPosition = func(context.Context) (*gtid.Set, error) { return set(t, uuid+":1-30"), nil }
		g.start()
		for _, step := range []struct{ purged, stored, published string }{
			{":11-15", ":1-15", "a"}, {":16-30", ":1-30", "a"}, {":31", ":1-31", "a a"},
		} {
			g.source.fails(&binlog.SourceError{Reason: binlog.ReasonPurged, Missing: set(t, uuid+step.purged)})
			wantPublished(t, b, step.published)
			g.wantStored(uuid + step.stored)
			g.wantLosses(loss.Purged)
		}
		g.mustStop()
	})
}

func TestTheWarningOfALossPublishesItsRowsAndAGuessIsNoWarning(t *testing.T) {
	t.Parallel()
	warnings := problem.Warnings([]problem.Problem{
		{Code: problem.TopicStalled, What: "stalled", Blocks: true}, {Code: problem.RowsFilled, What: "a guess"},
		status.DescribeLoss(loss.Loss{ID: "1", Reason: loss.Purged}, nil).Problem(),
	})
	if len(warnings) != 1 || !strings.Contains(warnings[0], "--repair") {
		t.Errorf("the warnings are %q", warnings)
	}
}
