package audit

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/readback/outboxread"
)

func TestUnreadablePartsOfTheBinlogAreNotCountedAsRows(t *testing.T) {
	t.Parallel()
	o := &Options{Logger: slog.New(slog.DiscardHandler)}
	hooks := auditing.Hooks{Losses: noLosses.Losses, Save: func() {}}
	a := New(o, nil, hooks)
	a.state.Through = time.Now().Add(-time.Hour)

	for i, step := range []struct {
		rows, unknown int64
		text          string
	}{
		{0, 1, "could not check the rows in a part of the binlog: it was purged"},
		{0, 1, "could not check the rows in a part of the binlog: it was purged"},
		{3, 3, "could not check at least 3 rows"},
		{0, 3, "could not check at least 3 rows"},
	} {
		now := time.Now()
		p := &pass{Auditor: a, previous: a.state, reader: new(outboxread.Reader), began: now, through: now}
		p.recordUnreadBinlog("it was purged")
		p.unchecked.add(step.rows, "their records have expired", allowCleanup)
		p.commitProgress(new(passResult))

		a = New(o, a.State(), hooks)
		st := a.Status()
		if st.Unknown != step.unknown || len(st.Warnings) != 1 || !strings.Contains(st.Warnings[0].What, step.text) {
			t.Errorf("after pass %d, %d rows are unknown, and the problems are %v", i, st.Unknown, st.Warnings)
		}
	}
}

func TestADismissalOutlastsARestartButCoversNoLaterRows(t *testing.T) {
	t.Parallel()
	o := &Options{Logger: slog.New(slog.DiscardHandler)}
	hooks := auditing.Hooks{Losses: noLosses.Losses, Save: func() {}}
	for end, unknown := range map[time.Duration]int64{-time.Minute: 0, time.Hour: 1} {
		a := New(o, nil, hooks)
		a.state.Through = time.Now().Add(-time.Hour)
		a.LossDismissed(loss.Loss{Reason: loss.BinlogReset})

		a = New(o, a.State(), hooks)
		through := time.Now().Add(end)
		p := &pass{Auditor: a, previous: a.state, reader: new(outboxread.Reader), began: through, through: through}
		p.recordUnreadBinlog("it was reset")
		p.commitProgress(new(passResult))

		if got := a.Status().Unknown; got != unknown {
			t.Errorf("a pass that ends %v after the dismissal has %d unknown rows", end, got)
		}
	}
}

func TestARestoreOutdatesOnlyTheGoalsFromBeforeIt(t *testing.T) {
	t.Parallel()
	position, _ := gtid.ParseSet(server + ":1-7")
	a := New(new(Options), nil, noLosses)
	a.binlogReplacedAt = time.Now().Add(-time.Minute)
	last := state{Position: position, Through: a.binlogReplacedAt.Add(-time.Hour)}
	p := &pass{Auditor: a, previous: last, position: position, executed: position}

	for after, want := range map[time.Duration]bool{-time.Second: true, time.Second: false} {
		at := a.binlogReplacedAt.Add(after)
		if got := p.isTargetOutdated(passTarget{At: at, Through: at, Position: position, Executed: position}); got != want {
			t.Errorf("a goal from %v after the restore is outdated: %t", after, got)
		}
	}
}

func TestARestoreKeepsTheTimeAtWhichItWasNoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var losses loss.List
		a := New(new(Options), nil, auditing.Hooks{Losses: func() loss.List { return losses }})
		for range 2 {
			time.Sleep(100 * time.Millisecond)
			restored := time.Now()
			losses = losses.Add(loss.Loss{Reason: loss.BinlogReset}, restored)
			a.lastBinlogReplacement()

			time.Sleep(time.Second)
			if got := a.lastBinlogReplacement(); !got.Equal(restored) {
				t.Errorf("the restore of %v has moved to %v", restored, got)
			}
		}
	})
}
