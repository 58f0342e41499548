package relay_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/relay"
)

// trySkip calls Skip with a deadline.
func (g *rig) trySkip(position string, deadLetter bool) error {
	ctx, cancel := context.WithTimeout(g.t.Context(), 30*time.Second)
	defer cancel()
	_, err := g.relay.Skip(ctx, position, relay.SkipOptions{DeadLetter: deadLetter})
	return err
}

// skip checks that the halt prints the command for position, and skips it.
func (g *rig) skip(position string, deadLetter bool) {
	g.t.Helper()
	after(2 * interval)
	s, command := g.relay.Status(), "outbox-relay skip "+position
	if s.Halt == nil || s.Halt.Command != command || !strings.HasSuffix(s.Halted, command) {
		g.t.Errorf("the halt %q (%+v) does not print %q", s.Halted, s.Halt, command)
	}
	if err := g.trySkip(position, deadLetter); err != nil {
		g.t.Error(err)
	}
	after(0)
}

func (g *rig) wantRefused(position string, deadLetter bool, want string) {
	g.t.Helper()
	if err := g.trySkip(position, deadLetter); err == nil || !strings.Contains(err.Error(), want) {
		g.t.Errorf("skip %q returned %v, want %q", position, err, want)
	}
}

const (
	row2 = "snapshot:app.outbox_events:2#0"
	row4 = "snapshot:app.outbox_events:4#0"
)

func TestSkipPassesOnlyTheHaltedRow(t *testing.T) {
	for _, bad := range []string{nullKey, tooLarge, rejected, altered} {
		bothDeliveries(t, bad, func(t *testing.T, g *rig, exactlyOnce bool) {
			_, b := withRows(g, exactlyOnce, "a", bad, "b", bad, "c")
			g.start()
			wantPublished(t, b, "a")
			g.wantRefused(row4, false, "not the halted position")
			g.skip(row2, false)
			want := "a b"
			if bad == rejected && !exactlyOnce {
				want = "a a b" // the batch was not acknowledged whole
			}
			wantPublished(t, b, want)
			if bad == altered {
				g.wantRefused(row4, true, "no record to dead-letter")
			} else {
				want += " dead:" + bad
			}
			g.skip(row4, bad != altered)
			wantPublished(t, b, want+" c")
			g.wantRefused(row4, false, "not halted")
			if skips := g.place.checkpoint().Skips; len(skips) != 0 {
				t.Errorf("skips have not expired: %+v", skips)
			}
			if losses := g.place.checkpoint().Losses; len(losses) != 0 {
				t.Errorf("a named row is a possible loss: %+v", losses)
			}
			g.mustStop()
		})
	}
}

func TestSkipSurvivesARestartAndSparesARowThatFitsByThen(t *testing.T) {
	for accepts, want := range map[string]string{"": "a b", tooLarge: "a too-large b"} {
		t.Run(want, func(t *testing.T) {
			scenario(t, func(t *testing.T, g *rig) {
				_, b := withRows(g, false, "a", tooLarge, "b")
				g.start()
				told(t, g.relay.Pause) // so that the row is not passed before the restart
				g.skip(row2, false)
				g.mustStop()
				wantPublished(t, b, "a")
				b.accepts = accepts
				g.start()
				told(t, g.relay.Resume)
				wantPublished(t, b, want)
				g.mustStop()
			})
		})
	}
}

func TestSkipDoesNotApplyToAnotherRowAtItsPosition(t *testing.T) {
	t.Parallel()
	stored := checkpoint.Skip{Position: uuid + ":11#1", Table: "app.o", ID: []byte("3"), CommitMicros: 5}
	if !relay.SkipApplies(stored, stored) {
		t.Error("the skip does not apply to its own row")
	}
	for name, change := range map[string]func(*checkpoint.Skip){
		"row number":  func(s *checkpoint.Skip) { s.Position += "0" },
		"table":       func(s *checkpoint.Skip) { s.Table = "app.p" },
		"id":          func(s *checkpoint.Skip) { s.ID = []byte("4") },
		"commit time": func(s *checkpoint.Skip) { s.CommitMicros++ },
	} {
		row := stored
		if change(&row); relay.SkipApplies(stored, row) {
			t.Errorf("the skip applies to a row with another %s", name)
		}
	}
}

func TestSkipThatCannotBeStoredSaysSoAndDropsNothingYet(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		_, b := withRows(g, false, "a", nullKey, "b")
		g.start()
		g.place.with(func() { g.place.fail = errAway })
		g.wantRefused(row2, false, "not stored yet, so a restart would forget it: "+errAway.Error())
		wantPublished(t, b, "a")
		g.place.with(func() { g.place.fail = nil })
		wantPublished(t, b, "a b")
		g.mustStop()
	})
}

func TestSkipOfASourceHaltChangesOnlyWhatItNames(t *testing.T) {
	for _, c := range []struct {
		halt            binlog.SourceError
		position, start string
		keepsColumns    bool
	}{
		{binlog.SourceError{Reason: binlog.ReasonStatementWrite, GTID: uuid + ":13"}, uuid + ":13", ":1-11:13", true},
		{binlog.SourceError{Reason: binlog.ReasonCorrupt, GTID: uuid + ":12:14"}, uuid + ":12:14", ":1-12:14", false},
		{binlog.SourceError{Reason: binlog.ReasonGTIDMode, At: "binlog.000003:157"}, "binlog.000003:157", ":1-11", false},
		{
			binlog.SourceError{Reason: binlog.ReasonPurged, Missing: set(t, uuid+":12-20"), Retry: true},
			uuid + ":12-20", ":1-20", false,
		},
		{
			binlog.SourceError{Reason: binlog.ReasonDiverged, Lost: set(t, uuid+":9-11"), Retry: true},
			uuid + ":9-11", ":1-8", false,
		},
	} {
		bothDeliveries(t, string(c.halt.Reason), func(t *testing.T, g *rig, exactlyOnce bool) {
			if exactlyOnce {
				transactional(g)
			}
			g.source.columns = func(*gtid.Set) json.RawMessage { return json.RawMessage("[]") }
			g.start()
			g.source.foreign(t, 11, true)
			g.source.fails(&c.halt)
			g.wantRefused(uuid+":1-99", false, "not the halted position")
			g.skip(c.position, false)
			g.wantStored(uuid + c.start)
			if s := g.relay.Status(); !s.Ready || len(g.opened) != 2 || g.opened[1] != uuid+c.start {
				t.Errorf("sources were opened at %v; %s", g.opened, s.Reason)
			}
			if kept := g.place.checkpoint().Columns != nil; kept != c.keepsColumns {
				t.Errorf("column layouts kept: %t", kept)
			}
			g.mustStop()
		})
	}
}

func TestSkipThatMayPassUnreadRowsIsAPossibleLoss(t *testing.T) {
	reset := &loss.Loss{Reason: loss.BinlogReset, From: time.Unix(900, 0)}
	for name, c := range map[string]struct {
		halt binlog.SourceError
		want loss.Reason
	}{
		"a transaction": {binlog.SourceError{Reason: binlog.ReasonStatementWrite, GTID: uuid + ":11"}, loss.Skipped},
		"a reset": {
			binlog.SourceError{Reason: binlog.ReasonDiverged, Lost: set(t, uuid+":10"), Unread: reset}, loss.BinlogReset,
		},
		"a failover": {binlog.SourceError{Reason: binlog.ReasonDiverged, Lost: set(t, uuid+":10")}, ""},
	} {
		bothDeliveries(t, name, func(t *testing.T, g *rig, exactlyOnce bool) {
			if exactlyOnce {
				transactional(g)
			}
			g.start()
			g.source.fails(&c.halt)
			after(2 * interval)
			halt := g.relay.Status().Halt
			if strings.Contains(halt.Effect, "possible loss") != (c.want != "") {
				t.Errorf("the effect is %q", halt.Effect)
			}
			g.skip(halt.Position, false)
			var got loss.Reason
			for _, l := range g.place.checkpoint().Losses {
				if got += l.Reason; c.halt.Unread != nil && !l.From.Equal(reset.From) {
					t.Errorf("the loss begins at %v", l.From)
				}
			}
			if got != c.want {
				t.Errorf("the stored losses are %q, want %q", got, c.want)
			}
			g.mustStop()
		})
	}
}

// The source no longer has the rows in flight, so a new session could not read them again.
func TestSkipWaitsForRecordsInFlight(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.sink.stuck = true
		g.start()
		g.source.fails(&binlog.SourceError{Reason: binlog.ReasonPurged, Missing: set(t, uuid+":11"), Retry: true})
		g.wantRefused(uuid+":11", false, "not stored yet")
		if s := g.relay.Status(); len(g.opened) != 1 || s.Halt == nil {
			t.Errorf("sources were opened at %v, the halt is %q", g.opened, s.Halted)
		}
		g.mustStop()
	})
}

func TestHaltQuotesAndEscapesTheRowsText(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.sink.hooks.Poisoned(&poison.Poison{
			Reason: "refused", Table: "app.o", ID: "\x1b[2J", Position: "snapshot:app.o:it's; x#0", Err: errors.New("no"),
		})
		after(0)
		s := g.relay.Status()
		if strings.Contains(s.Halted, "\x1b") || !strings.HasSuffix(s.Halted, ` skip 'snapshot:app.o:it'\''s; x#0'`) {
			t.Errorf("the halt is %q", s.Halted)
		}
		if h := s.Halt; h.Reason != "poison" || h.PoisonReason != "refused" || h.ID != "\x1b[2J" || h.Since.IsZero() {
			t.Errorf("its fields are %+v", h)
		}
		g.mustStop()
	})
}

func TestAVanishedCheckpointIsRestoredByItsCommand(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		g.start()
		g.source.foreign(t, 11, true)
		g.mustStop()
		g.place.stored, g.options.Previous, g.options.ExitOnHalt = nil, g.relay, true
		g.start()
		g.wantStored("")
		g.skip("missing-checkpoint", false)
		g.wantStored(uuid + ":1-11")
		g.wantCause("")
		g.mustStop()
	})
}
