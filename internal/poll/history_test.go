package poll

import (
	"context"
	"errors"
	"slices"
	"testing"

	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestHistoryIsMarkedInRoundsAfterEachDrain(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, leased)
		f.exec(insertion(slices.Repeat([]string{"old"}, 1200)...))
		var before []string
		marked, err := History{MayMark: true, roundRows: 500, Drain: func(context.Context, int) error {
			before = append(before, f.value("SUM(status = 'PUBLISHED')"))
			f.exec(insertion("new")) // too late for this drain
			return nil
		}}.Mark(f.ctx, f.o)
		f.must(err)
		f.equal([]any{before, marked, f.value("SUM(status = 'PENDING')")}, "[[0 500 1000 1202] 1203 1]")
	})
}

func TestHistoryKeepsRowsThatNoDrainHasPassed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.o.Marking[0].Policy.Action = outbox.Delete
	f.exec(insertion("old", "old"))
	_, err := History{MayDelete: true, Drain: func(_ context.Context, marked int) error {
		if marked > 0 {
			return errors.New("no broker")
		}
		f.exec("REPLACE INTO outbox (id, k) VALUES (1, 'reused')")
		return nil
	}}.Mark(f.ctx, f.o)
	f.equal([]any{err, f.value("GROUP_CONCAT(k)")}, "[no broker reused]")
}
