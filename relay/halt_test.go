package relay_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// wantCause checks why the relay is not ready; "" means ready.
func (g *rig) wantCause(want status.Cause, parts ...string) {
	g.t.Helper()
	s := g.relay.Status()
	if s.Cause != want || s.Ready != (want == "") {
		g.t.Errorf("the cause is %q (%s), want %q", s.Cause, s.Reason, want)
	}
	for _, part := range parts {
		if !strings.Contains(s.Reason, part) {
			g.t.Errorf("the reason %q lacks %q", s.Reason, part)
		}
	}
}

// startsAtLatest makes each first position ten transactions later than the one before.
func (g *rig) startsAtLatest() {
	executed := 0
	g.mysql.FirstPosition = func(context.Context) (*gtid.Set, error) {
		executed += 10
		return gtid.ParseSet(fmt.Sprintf("%s:1-%d", uuid, executed))
	}
}

var errBinlogOff = &binlog.SourceError{Reason: binlog.ReasonBinlogOff, Detail: "no binlog", Retry: true}

func TestResumeDuringAHaltSaysThatItIsHalted(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.source.fails(errBinlogOff)
		if text, err := g.relay.Resume(t.Context()); err == nil || !strings.Contains(err.Error(), "halted: no binlog") {
			t.Errorf("Resume returned %q, %v", text, err)
		}
		g.mustStop()
	})
}

func TestUntilCaughtUpDoesNotWaitAtAHalt(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.options.UntilCaughtUp = true
		g.start()
		g.source.fails(errBinlogOff)
		if _, err := g.stop(); !errors.As(err, new(*relay.HaltError)) {
			t.Errorf("Run returned %v", err)
		}
	})
}

func TestAHaltCausedByTheServerClearsWithItsCause(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.source.away.Store(true)
		g.source.fails(errBinlogOff)
		g.source.foreign(t, 11, false) // read before the halt
		after(time.Minute)
		g.wantCause(status.CauseHalted, "no binlog")
		g.source.away.Store(false)
		g.source.foreign(t, 12, true)
		g.wantCause("")
		g.mustStop()
		g.wantStored(uuid + ":1-12")
	})
}

func TestAHaltBeforeTheFirstPositionClearsWithItsCause(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		first, fixed := g.mysql.FirstPosition, time.Now().Add(time.Minute)
		g.mysql.FirstPosition = func(ctx context.Context) (*gtid.Set, error) {
			if time.Now().Before(fixed) {
				return nil, errBinlogOff
			}
			return first(ctx)
		}
		g.start()
		g.wantCause(status.CauseHalted, "no binlog")
		after(2 * time.Minute)
		g.wantCause("")
		g.mustStop()
	})
}

func TestAHaltedRelayStandsByAfterATakeover(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.source.fails(&binlog.SourceError{Reason: binlog.ReasonIncident})
		g.lease.give = false
		g.lease.loseToOther()
		after(interval)
		if s := g.relay.Status(); s.Role != status.RoleStandby || s.Halted != "" {
			t.Errorf("the role is %s, the halt %q", s.Role, s.Halted)
		}
		g.mustStop()
	})
}

func TestAReadOnlyStoreIsNamedAndDoesNotMoveTheFirstPosition(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.startsAtLatest()
		g.place.fail = &checkpoint.Error{
			Op: "saving", Err: errors.New("read-only"), Passing: true, Steps: problem.Hint("promote it"),
		}
		g.start()
		after(time.Minute)
		g.wantCause(status.CauseCheckpoint, "read-only; promote it")
		g.place.with(func() { g.place.fail = nil })
		after(interval)
		g.wantStored(uuid + ":1-10")
		g.mustStop()
	})
}

func TestACheckpointDeletedUnderTheLeaderIsRestored(t *testing.T) {
	for _, noticed := range []string{"by the sink", "after regaining the lease", "at the stop"} {
		t.Run(noticed, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				g.startsAtLatest()
				notice := g.lease.win
				if noticed != "after regaining the lease" {
					l := transactional(g)
					notice = func() { l.lost <- sink.ErrAborted }
				}
				g.start()
				g.source.foreign(t, 11, true)
				after(interval)
				g.place.with(func() { g.place.stored = nil })
				if noticed != "at the stop" {
					notice()
					after(2 * interval)
					g.wantStored(uuid + ":1-11")
				}
				g.mustStop()
				g.wantStored(uuid + ":1-11")
			})
		})
	}
}

func TestAReplacedStoreHaltsUntilItIsBack(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		l := transactional(g)
		g.start()
		g.place.with(func() { g.place.blind = &checkpoint.Error{Op: "loading", Err: checkpoint.ErrLost} })
		l.lost <- sink.ErrAborted
		after(time.Minute)
		g.wantCause(status.CauseHalted, uuid+":1-10")
		if reason := g.relay.Status().HaltReason; reason != "checkpoint_lost" {
			t.Errorf("the reason is %q", reason)
		}
		g.place.with(func() { g.place.blind = nil })
		after(time.Minute)
		g.wantCause("")
		g.mustStop()
	})
}

func TestFencingWithoutANewerTokenIsNoTakeover(t *testing.T) {
	t.Run("sink", func(t *testing.T) {
		scenario(t, func(t *testing.T, g *rig) {
			l := transactional(g)
			g.options.NoStandby = true
			g.start()
			l.lost <- sink.ErrFenced
			after(interval)
			g.wantRole(status.RoleActive)
			g.mustStop()
		})
	})
	t.Run("store", func(t *testing.T) {
		scenario(t, func(t *testing.T, g *rig) {
			g.options.NoStandby = true
			g.start()
			g.place.with(func() { g.place.fail = &checkpoint.Error{Op: "saving", Err: checkpoint.ErrFenced} })
			g.source.foreign(t, 11, true)
			after(interval)
			g.place.with(func() { g.place.fail = nil })
			g.mustStop()
			g.wantStored(uuid + ":1-11")
			if len(g.opened) != 1 {
				t.Errorf("rows were read again: sources were opened at %v", g.opened)
			}
		})
	})
}

func TestOwnSavesAreStoredBeforeTheirBinlogCanBePurged(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.source.send(t, 11, &binlog.Transaction{Own: true, CaughtUp: true, File: "binlog.000001"})
		g.source.steps <- step{tx: &binlog.Transaction{CaughtUp: true, File: "binlog.000002"}}
		after(2 * interval)
		g.wantStored(uuid + ":1-11")
		g.source.send(t, 12, &binlog.Transaction{Own: true, CaughtUp: true, File: "binlog.000002"})
		after(time.Minute)
		g.wantStored(uuid + ":1-11")
		g.mustStop()
		g.wantStored(uuid + ":1-12")
	})
}
