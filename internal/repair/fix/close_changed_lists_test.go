package fix

import (
	"context"
	"errors"
	"testing"
	"time"

	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
)

// Looking for the lists can take as long as backlogTimeout, which a run that has corrected nothing must not spend.
func TestListsOfCorrectedRowsAreReadOnlyAfterPublishing(t *testing.T) {
	for published, want := range map[int64]bool{0: false, 1: true} {
		given{filledIDs(""), deliveredRow}.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			in.result.Published = published
			in.closeListsOfCorrected(ctx)
			if (len(w.calls) > 0) != want || w.hasEnded() != want {
				t.Errorf("after publishing %d rows, it called %v and did %q", published, w.calls, w.did)
			}
		})
	}
}

func TestWhichChangedRowsCountAsRepairedAndDeleted(t *testing.T) {
	deleted := func(id string) func(*trial) { return inBinlog(row(id, verify.Delivered)) }
	// The row's current values are missing from Kafka. The cleanup deletes the row after the first comparison.
	differs := func(w *trial) {
		hasRow("7", verify.Different)(w)
		w.after["Compare"] = func() { w.rows = nil; deleted("7")(w) }
	}

	for name, c := range map[string]struct {
		given given
		want  bool
	}{
		"both are deleted":                {given{deleted("7"), deleted("8")}, true},
		"one is deleted":                  {given{deliveredRow, deleted("8")}, true},
		"none is deleted":                 {given{deliveredRow, hasRow("8", verify.Delivered)}, false},
		"the remaining row differs":       {given{differs, deleted("8")}, false},
		"an unlisted row was dismissed":   {given{listedAfterADismissal("7", "8"), deleted("7"), deleted("8")}, true},
		"the relay published one of them": {given{deleted("7"), inBinlog(relayed("8"))}, false},
	} {
		append(given{filledIDs("7", "8"), dueRows}, c.given...).onIncident(t,
			func(ctx context.Context, in *problemRun, w *trial) {
				if got := in.wasRepairedAndDeleted(ctx, &w.stored.Filled[0]); got != c.want {
					t.Errorf("%s: got %t", name, got)
				}
			})
	}
}

// longList stores a list of changed rows that has these ids, and counts further rows whose ids are unknown.
func longList(unlisted int64, ids ...string) func(*trial) {
	return func(w *trial) {
		w.stored.Filled = listOf(ids...).WithAtMost(rowlist.MaxRows, []rowlist.Entry{
			{Table: "app.o", Rows: unlisted},
		}, time.Now())
	}
}

// listedAfterADismissal stores a list that has these ids, and whose earlier, unlisted row has been dismissed.
func listedAfterADismissal(ids ...string) func(*trial) {
	return func(w *trial) {
		filledIDs(append([]string{""}, ids...)...)(w)
		w.stored.Filled[0].Unlisted = 0
	}
}

func TestWhenALongListOfChangedRowsIsClosed(t *testing.T) {
	repaired := func(ids ...string) func(*trial) {
		return func(w *trial) {
			for _, id := range ids {
				hasRow(id, verify.Delivered)(w)
			}
		}
	}
	differs := hasRow("1", verify.Different)
	unnamed := func(w *trial) { w.stored.Filled[0].Table = "" } // the list of all tables beyond the limit

	for name, c := range map[string]struct {
		given     given
		published int64
		resumes   bool
		want      bool
	}{
		"the unlisted rows are published":  {given{longList(1, "1", "2"), repaired("1", "2", "3")}, 1, false, true},
		"fewer rows are published":         {given{longList(3), repaired("1", "2", "3")}, 2, false, false},
		"an earlier run has published":     {given{longList(3), repaired("1", "2", "3")}, 0, true, true},
		"the only listed row differs":      {given{longList(1, "1"), differs, repaired("3")}, 9, false, false},
		"the first listed row differs":     {given{longList(1, "1", "2"), differs, repaired("2", "3")}, 9, false, false},
		"the last listed row differs":      {given{longList(1, "1", "2"), repaired("2", "3"), differs}, 9, false, false},
		"every row is listed":              {given{filledIDs("1"), repaired("1")}, 9, false, false},
		"the unlisted rows are dismissed":  {given{listedAfterADismissal("1"), repaired("1")}, 9, false, false},
		"the list does not name its table": {given{longList(1), unnamed, repaired("1")}, 9, false, false},
	} {
		c.given.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			in.result.Published = c.published
			if in.closeLongChangedLists(ctx, &w.stored, c.resumes); w.hasEnded() != c.want {
				t.Errorf("%s: it did %q", name, w.did)
			}
		})
	}
}

// The relay lists the corrected rows only after it has read their UPDATEs.
func TestAListThatAppearsWhileTheRelayCatchesUpIsClosed(t *testing.T) {
	given{afterFirst("Status", filledIDs("")), deliveredRow}.onIncident(t,
		func(ctx context.Context, in *problemRun, w *trial) {
			in.result.Published, in.status.CaughtUp = 1, false
			if in.closeListsOfCorrected(ctx); !w.hasEnded() {
				t.Errorf("it called %v and left the list open", w.calls)
			}
		})
}

func TestTheBriefWaitForABusyRelayFailsOnlyIfTheRunIsInterrupted(t *testing.T) {
	for limit, want := range map[time.Duration]error{
		backlogTimeout / 2: context.DeadlineExceeded,
		backlogTimeout * 2: nil,
	} {
		given{filledIDs("")}.onIncident(t, func(ctx context.Context, in *problemRun, _ *trial) {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			in.Relay = alteredRelay{in.Relay, func(st *status.Status) { st.CaughtUp = false }}
			in.status.CaughtUp = false

			began := time.Now()
			err := in.awaitBacklogBriefly(ctx)
			if took := time.Since(began); !errors.Is(err, want) || took != min(limit, backlogTimeout) {
				t.Errorf("with %v to run, the wait returned %v after %v", limit, err, took)
			}
		})
	}
}
