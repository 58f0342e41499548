package fix

import (
	"context"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/verify"
)

func TestChangedRowsWithoutIDsEndOnlyOnProof(t *testing.T) {
	first, second := row("1", verify.Delivered), row("2", verify.Delivered)
	for name, c := range map[string]struct {
		rows []verify.Finding
		want outcome
	}{
		"both are published": {[]verify.Finding{first, second, relayed("3")}, outcome{did: "dismiss", closed: true}},
		"a row differs":      {rows: []verify.Finding{first, second, row("3", verify.Different)}},
		"a row has moved":    {rows: []verify.Finding{first, second, row("3", verify.Missing)}},
		"a row is deleted":   {rows: []verify.Finding{first, relayed("3")}},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{rows: c.rows}
			w.stored.Filled = listOf("", "")
			w.expect(t, bare, c.want)
		})
	}
}

func skippedRowsOf(ids ...string) func(*trial) { return func(w *trial) { w.listSkipped(ids...) } }

// unlisted returns a list of skipped rows that has only the trail of their ids.
func unlisted(ids ...string) func(*trial) {
	return func(w *trial) {
		w.listSkipped(append([]string{"x", "y"}, ids...)...)
		w.stored.Skipped[0].IDs, w.selects = nil, true
	}
}

func TestSkippedRowsBeyondTheList(t *testing.T) {
	bad := func(w *trial) {
		w.stored.Skipped[0].IDs = map[string]int64{"1": 1}
		hasRow("1", verify.Skipped)(w)
	}
	rolledBack := func(w *trial) { w.stored.Skipped[0].Trail = rowlist.UnlistedChecksum{} }
	eight := func(status verify.Status) func(*trial) { return hasRow("8", status) }
	ninth, junk := hasRow("9", verify.Delivered), hasRow("junk", verify.Skipped)
	sent, stays := closes("publish 7, dismiss"), outcome{did: "publish 7", says: "1 row may be missing from Kafka"}
	both := closes("publish 7, publish 8, dismiss")
	asks := outcome{did: "publish 7", says: "--nothing-deleted"}

	checkGuards(t, map[string]guardCase{
		"a listed row is bad": {given{unlisted("7"), bad, missingRow}, vouching, stays},
		"an unlisted one":     {given{unlisted("7", "8"), missingRow, eight(verify.Skipped)}, vouching, stays},
		"old junk":            {given{unlisted("7"), missingRow, junk}, byID, sent},
		"outside the span":    {given{unlisted("7"), missingRow, eight(verify.Missing)}, byID, sent},
		"old junk, and no span": {
			given{unlisted("a"), hasRow("a", verify.Missing), junk}, byID,
			outcome{"publish a, dismiss", true, "discarded earlier"},
		},
		"a second run":        {given{unlisted("7", "9"), missingRow, ninth}, byID, sent},
		"one is deleted":      {given{unlisted("7", "8", "9"), missingRow, ninth}, byID, asks},
		"read twice":          {given{unlisted("7", "7"), missingRow}, byID, sent},
		"a reused span":       {given{unlisted("7", "7"), relayedRow}, byID, outcome{says: "--nothing-deleted"}},
		"an older record":     {given{unlisted("7", "8"), missingRow, eight(verify.Different)}, byID, both},
		"before the start":    {given{unlisted("7", "9"), missingRow, eight(verify.BeforeStart)}, vouching, stays},
		"it may be erased":    {given{unlisted("7", "9"), missingRow, eight(verify.Different)}, vouching, stays},
		"only an equal count": {given{unlisted("9"), rolledBack, missingRow}, byID, asks},
		"after a rollback":    {given{unlisted("7", "9"), rolledBack, missingRow, ninth}, byID, asks},
		"and the answer":      {given{unlisted("7", "9"), rolledBack, missingRow, ninth}, vouching, sent},
		"an erased row":       {given{unlisted("7", "9"), missingRow, eight(verify.Different), ninth}, byID, sent},
		"an old sender's row": {given{unlisted("7", "9"), missingRow, eight(verify.Unknown)}, vouching, stays},
		"in flight": {
			given{unlisted("7", "8", "8"), missingRow, eight(verify.InFlight)}, vouching,
			outcome{did: "publish 7", says: "cannot be checked yet"},
		},
	})
}

// changedBeyondTheList returns a list of changed rows that has only the trail of their ids.
func changedBeyondTheList(ids ...string) func(*trial) {
	return func(w *trial) {
		unlisted(ids...)(w)
		w.stored.Filled, w.stored.Skipped = w.stored.Skipped, nil
	}
}

func TestEveryRowThatMayBeAChangedRowNeedsAProof(t *testing.T) {
	for _, status := range verify.Statuses() {
		c := guardCase{given: given{filledIDs(""), deliveredRow}, request: bare}
		_, closed, err := c.run(t, hasRow("8", status))
		if err != nil || closed != deliveryStates[status][changedRow].allowsClosing() {
			t.Errorf("beside a row that is %s: closed: %t, error: %v", status, closed, err)
		}
	}
}

func TestChangedRowsBeyondTheList(t *testing.T) {
	changed, ninth, old := changedBeyondTheList, hasRow("9", verify.Delivered), hasRow("8", verify.BeforeStart)
	listed := func(w *trial) { w.stored.Filled[0].IDs = map[string]int64{"8": 1} }
	listsNinth := func(w *trial) { w.stored.Filled[0].IDs["9"] = 2; ninth(w); ninth(w) }

	checkGuards(t, map[string]guardCase{
		"an old row outside the span":   {given{changed("7"), deliveredRow, old}, bare, closes("dismiss")},
		"an old row inside the span":    {given{changed("7", "9"), deliveredRow, old, ninth}, bare, closes("dismiss")},
		"the old row is changed":        {given{changed("7", "8"), deliveredRow, old, ninth}, bare, outcome{}},
		"the old row is listed":         {given{changed("7"), listed, listsNinth, deliveredRow, old}, bare, outcome{}},
		"deleted, and another repaired": {given{changed("7"), ninth}, bare, outcome{}},
	})
	checkGuards(t, map[string]guardCase{
		"the checksum matches": {given{changed("7"), hasRow("7", verify.Different)}, byID, closes("publish 7, dismiss")},
		"the checksum differs": {given{changed("6", "8"), missingRow}, byID, outcome{says: "are not stored"}},
	}, "Compare", "Each")
}

func TestDiscardedRowsDoNotKeepCorrectionsListed(t *testing.T) {
	for status, want := range map[verify.Status]bool{verify.Skipped: true, verify.BeforeStart: false} {
		g := given{filledIDs(""), deliveredRow, hasRow("8", status)}
		g.onIncident(t, func(ctx context.Context, in *problemRun, w *trial) {
			in.result.Published = 1
			if in.closeLongChangedLists(ctx, &w.stored, false); w.hasEnded() != want {
				t.Errorf("beside a row that is %s, it did %q", status, w.did)
			}
		})
	}
}

func TestGivingUpSkippedRowsPublishesTheCorrectedOnes(t *testing.T) {
	junk, some := hasRow("8", verify.Skipped), closes("publish 7, dismiss, gave up")

	checkGuards(t, map[string]guardCase{
		"some are corrected": {given{skippedIDs("7", "8"), missingRow, junk}, givingUp, some},
		"beyond the list":    {given{unlisted("7", "8"), missingRow, junk}, givingUp, some},
		"one is deleted":     {given{skippedIDs("7", "8"), missingRow}, givingUp, some},
		"polled":             {given{skippedIDs("7", "8"), polling, missingRow, junk}, givingUp, some},
		"all are corrected":  {given{skippedIDs("7"), missingRow}, givingUp, closes("publish 7, dismiss")},
		"none is corrected":  {given{skippedIDs("8"), junk}, givingUp, closes("dismiss, gave up")},
		"changed rows":       {given{filledIDs("7"), missingRow}, givingUp, closes("dismiss, gave up")},
	})
}

func TestADryRunShowsEveryStepForSkippedRows(t *testing.T) {
	corrected := func(id string, noTopic bool) func(*trial) {
		return func(w *trial) {
			f := row(id, verify.Missing)
			f.Repairable, f.NoTopic = true, noTopic
			w.rows, w.selects = append(w.rows, f), true
		}
	}
	const (
		publish = "publish 1 row; 1 key may receive a row out of order"
		discard = "discard whatever is missing from Kafka, and resolve the problem " +
			"(1 row may be missing from Kafka, for example app.o id 8"
	)
	seven, junk := corrected("7", false), hasRow("8", verify.Skipped)

	for name, c := range map[string]struct {
		given  given
		giveUp bool
		plans  []string
	}{
		"junk":     {given{skippedRowsOf("7", "8"), seven, junk, unmarked}, true, []string{publish, discard}},
		"no topic": {given{skippedRowsOf("7", "8"), seven, corrected("8", true)}, true, []string{publish, discard}},
		"beyond the list": {
			given{skippedRowsOf("7", "8", "9"), seven, junk, corrected("9", false)}, true, []string{publish, publish, discard},
		},
		"all are corrected": {given{skippedRowsOf("7"), seven}, true, []string{publish, "discard any row that Kafka"}},
		"without giving up": {given{skippedRowsOf("7"), seven}, false, []string{publish}},
	} {
		dry := guardCase{given: c.given, request: Request{ID: "first", DryRun: true, GiveUp: c.giveUp}}
		w, closed, err := dry.run(t, func(*trial) {})
		plans := strings.Split(w.said.String(), "Plan: ")[1:]
		if err != nil || closed || len(w.did) > 0 || !slices.EqualFunc(plans, c.plans, strings.HasPrefix) {
			t.Errorf("%s: it did %q (closed: %t, error: %v), and said:\n%s", name, w.did, closed, err, &w.said)
		}
	}
}
