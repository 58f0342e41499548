package fix

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/readback/verify"
)

func TestGuardsOfALoss(t *testing.T) {
	purge, audit := lossOf(loss.Purged), lossOf(loss.Audit, "7")
	asks := outcome{says: "--nothing-deleted"}

	checkGuards(t, map[string]guardCase{
		"delivered": {given{purge, deliveredRow}, bare, closes("dismiss")},
		"unmarked":  {given{purge, deliveredRow, unmarked}, bare, closes("mark, dismiss")},
		"missing":   {given{purge, missingRow}, bare, closes("publish 7, dismiss")},
		"rejected": {
			given{purge, missingRow, unsent(&poison.Poison{Err: io.EOF})}, bare, outcome{says: "Kafka rejects"},
		},
		"no topic": {
			given{purge, missingRow, unsent(verify.ErrNoTopic)}, bare, outcome{says: "Kafka rejects"},
		},
		"a doubt":             {given{purge, deliveredRow, doubtful}, vouching, outcome{says: "equal rows"}},
		"a gap":               {given{purge, gapInIDs}, bare, asks},
		"a vouched gap":       {given{purge, gapInIDs}, vouching, closes("dismiss")},
		"lost records":        {given{lossOf(loss.KafkaTruncated), gapInIDs}, bare, outcome{says: "published or not"}},
		"a gap elsewhere":     {given{audit, deliveredRow, gapInIDs}, bare, closes("dismiss")},
		"relayed":             {given{audit, relayedRow}, bare, closes("dismiss")},
		"relayed by polling":  {given{audit, relayedRow, polling}, bare, asks},
		"polled, in doubt":    {given{audit, relayedRow, polling, doubtful}, vouching, outcome{}},
		"left out on purpose": {given{lossOf(loss.StartLatest), missingRow}, givingUp, closes("dismiss, gave up")},
	})
}

func TestGuardsOfTheLossesThatEndWithAnother(t *testing.T) {
	purge, audit, unaudited := lossOf(loss.Purged), lossOf(loss.Audit), lossOf(loss.Unaudited)
	ongoing := func(w *trial) { w.stored.Losses[1].Open = true }
	older := func(w *trial) { w.stored.Losses[1].From = time.Time{} }
	one, both := closes("dismiss"), closes("dismiss, dismiss")

	checkGuards(t, map[string]guardCase{
		"all delivered": {given{purge, audit, deliveredRow}, byID, both},
		"some delivered": {
			given{purge, audit, deliveredRow, hasRow("8", verify.Unknown)}, givingUp, closes("dismiss, gave up"),
		},
		"a gap":            {given{purge, audit, deliveredRow, gapInIDs}, vouching, one},
		"a gap elsewhere":  {given{purge, lossOf(loss.Audit, "7"), deliveredRow, gapInIDs}, vouching, both},
		"not the audit's":  {given{purge, lossOf(loss.StartLatest), deliveredRow}, byID, one},
		"unaudited":        {given{purge, unaudited}, byID, both},
		"still unaudited":  {given{purge, unaudited, ongoing}, byID, one},
		"unaudited before": {given{purge, unaudited, older}, byID, one},
		"the first stays":  {given{purge, unaudited, unknownRow}, byID, outcome{}},
	})
}

func TestGuardsOfANotice(t *testing.T) {
	restored, unknown := warns(problem.ServerRestored, ""), warns(problem.AuditUnknown, "")

	checkGuards(t, map[string]guardCase{
		"a restore":          {given{restored}, bare, outcome{}},
		"a restore, by id":   {given{restored}, byID, closes("dismiss")},
		"rows now known":     {given{unknown, deliveredRow}, byID, closes("dismiss")},
		"rows still unknown": {given{unknown, unknownRow}, byID, outcome{}},
		"an uncovered table": {given{warns(problem.AuditUnknown, "uncovered")}, byID, outcome{}},
	})
}

func TestGuardsOfASkip(t *testing.T) {
	purge := func(w *trial) {
		w.halts = []halt{{Position: "p", Loss: string(loss.Purged), code: problem.BinlogPurged}}
	}
	other := func(w *trial) {
		purge(w)
		w.halts[0].code = problem.Halted
	}
	records := func(reason loss.Reason) func(*trial) { return func(w *trial) { w.halts[0].Loss = string(reason) } }
	noPosition := func(w *trial) { w.halts[0].Position = "" }
	noID := func(w *trial) { w.halts[0].ID = "" }
	haltsLater := func(w *trial) { w.halts[0].Since = time.Now().Add(time.Second) }
	givenUp, staysListed := closes("skip g#7, dismiss, gave up"), outcome{did: "skip g#7, gave up"}

	checkGuards(t, map[string]guardCase{
		"a purge":          {given{purge}, bare, closes("skip p, dismiss")},
		"no position":      {given{purge, noPosition}, bare, outcome{}},
		"the only copy":    {given{purge, warns(problem.OnlyCopy, "")}, byID, outcome{}},
		"an audit's loss":  {given{purge, records(loss.Audit)}, byID, closes("skip p")},
		"an audit's doubt": {given{purge, records(loss.Unaudited)}, byID, closes("skip p")},
		"another halt":     {given{other, missingRow}, givingUp, closes("skip p, publish 7, dismiss, gave up")},
	})

	// A poison row can be given up without the privileges to look for its correction. The plan then says so.
	checkGuards(t, map[string]guardCase{
		"an older loss":     {given{poisonHalt, lossOf(loss.Purged), hasRow("8", verify.Missing)}, givingUp, givenUp},
		"no id":             {given{poisonHalt, noID}, givingUp, givenUp},
		"no id, and a list": {given{poisonHalt, noID, skippedIDs("1")}, givingUp, staysListed},
		"an older list":     {given{poisonHalt, noID, haltsLater}, givingUp, staysListed},
		"another row listed": {
			given{poisonHalt, afterFirst("Skip", skippedIDs("1"))}, givingUp, closes("skip g#7, gave up"),
		},
	}, "Compare", "Each")
}

func TestGuardsOfACorrectedRow(t *testing.T) {
	corrected := func(more ...func(*trial)) given { return append(given{poisonHalt, missingRow}, more...) }
	fromTable := func(w *trial) { w.halts[0].GTID = "" }
	noID := func(w *trial) { w.halts[0].ID, w.rows[0].ID = "", "" }
	large := func(w *trial) { w.halts[0].PoisonReason = "too_large" }
	passes := afterFirst("Retry", func(w *trial) { w.halts = nil })
	thenHalts := func(w *trial) { w.halts = append(w.halts, poisonAt("8")) }
	otherwise := func(w *trial) { w.halts[1].code = problem.Halted }
	onlyCopy := afterFirst("Skip", warns(problem.OnlyCopy, ""))
	thenLists := func(ids ...string) func(*trial) { return afterFirst("Skip", skippedIDs(ids...)) }
	thenSums := func(id string) func(*trial) {
		return afterFirst("Skip", func(w *trial) {
			w.stored.Skipped = nil
			unlisted(id)(w)
			w.stored.Skipped[0].Trail.Highest = 0 // no span, as for UUIDs
		})
	}
	const skipped, unlisted = "publish 7, skip g#7", "publish 7, skip g#7, dismiss"

	checkGuards(t, map[string]guardCase{
		"sent":         {corrected(), byID, closes(unlisted)},
		"not sent":     {corrected(unsent(nil)), byID, outcome{says: "changed while fix was running"}},
		"rejected":     {corrected(unsent(verify.ErrNoTopic)), byID, outcome{says: "Kafka also rejects"}},
		"a shared id":  {corrected(missingRow), byID, outcome{did: "retry g#7"}},
		"from a table": {corrected(fromTable), byID, outcome{did: "retry g#7"}},
		"no id":        {corrected(noID), byID, outcome{did: "retry g#7"}},
		"too large":    {corrected(large), byID, closes("retry g#7, " + unlisted)},
		"a larger limit": {corrected(large, passes), byID, outcome{"retry g#7", true,
			"corrections to such rows were not published"}},
		"then another halt": {
			corrected(thenHalts, otherwise, hasRow("8", verify.Delivered)), byID, outcome{did: unlisted},
		},
		"then the only copy": {
			corrected(thenHalts, onlyCopy, hasRow("8", verify.Delivered)), byID, outcome{did: unlisted},
		},
		"counted alone":      {corrected(thenLists("")), byID, closes(skipped)},
		"in the checksum":    {corrected(thenSums("7")), byID, closes(unlisted)},
		"another checksum":   {corrected(thenSums("8")), byID, closes(skipped)},
		"counted with more":  {corrected(thenLists("", "")), byID, closes(skipped)},
		"counted before":     {corrected(skippedIDs(""), thenLists("")), byID, closes(skipped)},
		"due rows":           {corrected(dueRows), byID, closes(unlisted + ", delete 2")},
		"due rows at a halt": {corrected(dueRows, thenHalts), byID, outcome{did: unlisted}},
	}, "Checkpoint")
}

func TestGuardsOfAPermit(t *testing.T) {
	counted := func(letters string) func(*trial) { return func(w *trial) { w.world = deployed(letters) } }
	reused := func(w *trial) { w.rows[0] = relayed("1") }
	sent := func(w *trial) { w.rows[0].Status = verify.Delivered }
	keyed := func(key ...string) func(*trial) { return func(w *trial) { w.counted[0].Key = loss.ID(key...) } }
	foundAs := func(keyID string) func(*trial) {
		return func(w *trial) { w.counted[0].ID, w.rows[0].KeyID = "1/2", keyID }
	}
	otherReason := func(w *trial) { w.halts[0].PoisonReason = "other" }
	ignored := func(w *trial) { w.ignoresPermits = true }
	all := Request{ID: "first", GiveUp: true, All: true}

	checkGuards(t, map[string]guardCase{
		"a reused id":         {given{counted("c"), reused}, byID, closes("permit [corrected]")},
		"unmarked":            {given{counted("c"), unmarked}, byID, closes("permit [corrected], mark")},
		"a key of one column": {given{counted("c"), sent, keyed("a")}, byID, closes("permit [sent]")},
		"a key of two":        {given{counted("c"), sent, keyed("a", "b"), foundAs("")}, byID, closes("permit [corrected]")},
		"and no id column":    {given{counted("c"), sent, keyed("a", "b"), foundAs("1/2")}, byID, closes("permit [sent]")},
		"another reason":      {given{counted("b"), otherReason}, all, outcome{says: "no rows were discarded"}},
		"an unused permit":    {given{counted("b"), ignored}, all, outcome{did: "permit []", says: "has not moved past"}},
	}, "Checkpoint", "Compare", "Each")
}

func TestGuardsOfListedRows(t *testing.T) {
	skipped, filled, noIDs := skippedIDs("7"), filledIDs("7"), skippedIDs("")
	asks := outcome{says: "--nothing-deleted"}

	checkGuards(t, map[string]guardCase{
		"repaired":            {given{skipped, deliveredRow}, bare, closes("dismiss")},
		"repaired, by id":     {given{skipped, deliveredRow}, byID, closes("dismiss")},
		"a shared id":         {given{skipped, unknownRow, deliveredRow}, bare, outcome{}},
		"deleted":             {given{skipped, inBinlog(row("7", verify.Missing))}, byID, closes("publish 7, dismiss")},
		"deleted and unknown": {given{skipped, inBinlog(row("7", verify.Unknown))}, vouching, outcome{}},
		"relayed":             {given{skipped, relayedRow, longBinlog}, byID, closes("dismiss")},
		"no binlog":           {given{skipped, relayedRow}, byID, asks},
		"polled":              {given{skipped, relayedRow, longBinlog, polling}, byID, asks},
		"changed back":        {given{filled, relayedRow, longBinlog}, byID, closes("dismiss")},
		"changed, in doubt":   {given{filled, relayedRow, longBinlog, doubtful}, vouching, outcome{}},
		"no id":               {given{noIDs, missingRow}, byID, outcome{did: "publish 7", says: "--nothing-deleted"}},
		"no id, not asked":    {given{noIDs, deliveredRow}, bare, outcome{}},
		"no id, and no row":   {given{noIDs}, byID, outcome{}},
		"one of two deleted":  {given{skippedIDs("", ""), missingRow}, byID, outcome{did: "publish 7"}},
		"no id, changed":      {given{filledIDs(""), deliveredRow}, bare, closes("dismiss")},
		"no id, moved":        {given{filledIDs(""), missingRow}, byID, outcome{}},
		"no id, in doubt":     {given{filledIDs(""), deliveredRow, doubtful}, bare, outcome{}},
		"another row sent":    {given{filled, relayedRow, hasRow("8", verify.Delivered)}, bare, outcome{}},
	})
}

func TestGuardsOfUpdatedRows(t *testing.T) {
	one, reused := updatedIDs("7"), inBinlog(relayed("7"))

	checkGuards(t, map[string]guardCase{
		"not asked":   {given{one}, bare, outcome{}},
		"asked":       {given{one, deliveredRow}, byID, closes("publish updated, dismiss")},
		"given up":    {given{one}, givingUp, closes("dismiss, gave up")},
		"left out":    {given{one, unsent(nil)}, byID, outcome{says: "some of the rows could not be published"}},
		"no ids":      {given{updatedIDs("")}, byID, outcome{says: "not stored"}},
		"some ids":    {given{updatedIDs("7", "")}, byID, outcome{did: "publish updated, dismiss"}},
		"relayed":     {given{one, relayedRow, longBinlog}, byID, closes("publish updated, dismiss")},
		"no binlog":   {given{one, relayedRow}, byID, outcome{did: "publish updated"}},
		"a reused id": {given{one, relayedRow, reused}, byID, outcome{says: "reused"}},
		"one id reused": {
			given{updatedIDs("7", "8"), relayedRow, reused, hasRow("8", verify.Different)}, byID,
			outcome{did: "publish updated"},
		},
	})
}

func TestGuardsOfADelete(t *testing.T) {
	pending, purge := warns(problem.RowsPending, ""), lossOf(loss.Purged)

	checkGuards(t, map[string]guardCase{
		"pending rows":    {given{pending, dueRows}, bare, closes("delete 2")},
		"none to give up": {given{pending, dueRows}, givingUp, closes("delete 2")},
		"polling":         {given{pending, dueRows, polling}, bare, outcome{}},
		"a closed loss":   {given{purge, dueRows}, bare, closes("dismiss, delete 2")},
		"failed, polling": {given{purge, dueRows, polling}, bare, closes("dismiss, delete 2")},
		"an open loss":    {given{purge, dueRows, unknownRow}, bare, outcome{}},
		"nothing to do":   {given{warns(problem.DeadLetters, ""), dueRows}, bare, closes("")},
	})
}

func TestGuardsOfADeadLetter(t *testing.T) {
	repairable := func(w *trial) { w.rows[0].Repairable = true }
	compacted := func(w *trial) { w.rows[0].Repairable, w.rows[0].TopicIsCompacted = true, true }
	rewritten := func(w *trial) {
		deadLetter(w)
		w.letters[1].Hash, w.letters[1].State = "other", deadletter.Redriven
	}
	earlier := func(w *trial) { w.letters[0].Time = time.Now() }
	deleted, refused := inBinlog(row("7", verify.Delivered)), unsent(verify.ErrNoTopic)
	ended, givenUp, asks := closes("end 7"), closes("end 7, gave up"), outcome{says: "--nothing-deleted"}

	checkGuards(t, map[string]guardCase{
		"delivered":            {given{deadLetter, deliveredRow}, bare, ended},
		"unmarked":             {given{deadLetter, deliveredRow, unmarked}, bare, closes("mark, end 7")},
		"deleted":              {given{deadLetter, deleted}, bare, ended},
		"deleted, polling":     {given{deadLetter, deleted, polling}, bare, outcome{says: "was not found"}},
		"gone":                 {given{deadLetter}, byID, outcome{says: "was not found"}},
		"given up":             {given{deadLetter}, givingUp, givenUp},
		"relayed":              {given{deadLetter, relayedRow}, byID, asks},
		"vouched for":          {given{deadLetter, relayedRow}, vouching, ended},
		"a later one":          {given{deadLetter, rewritten, deliveredRow}, byID, asks},
		"an earlier one":       {given{deadLetter, rewritten, earlier, deliveredRow}, byID, ended},
		"a twin is unknown":    {given{deadLetter, deliveredRow, unknownRow}, vouching, outcome{}},
		"a twin is relayed":    {given{deadLetter, deliveredRow, relayedRow}, byID, asks},
		"a relayed twin first": {given{deadLetter, relayedRow, deliveredRow}, byID, asks},
		"unknown, then a twin": {given{deadLetter, unknownRow, relayedRow}, vouching, outcome{}},
		"unknown":              {given{deadLetter, unknownRow}, givingUp, givenUp},
		"unknown so far":       {given{deadLetter, unknownRow, tooEarly}, givingUp, outcome{says: "wait until"}},
		"still bad":            {given{deadLetter, missingRow, tooEarly}, givingUp, givenUp},
		"just changed":         {given{deadLetter, missingRow, repairable}, givingUp, outcome{says: "just changed"}},
		"compacted":            {given{deadLetter, missingRow, compacted}, givingUp, closes("publish 7, end 7")},
		"a refused repair":     {given{deadLetter, missingRow, compacted, refused}, givingUp, givenUp},
		"a missing twin": {
			given{deadLetter, missingRow, repairable, deliveredRow}, givingUp, closes("publish 7, end 7"),
		},
		"perhaps newer": {
			given{deadLetter, rewritten, missingRow, repairable}, givingUp, closes("publish 7, end 7, gave up"),
		},
	})
}

func TestRowsThatArriveBeforeItsTurnAreNotGivenUpWithAProblem(t *testing.T) {
	grows := func(w *trial) {
		time.Sleep(time.Second)
		w.addLoss(loss.StartLatest)
	}
	vanishes := func(w *trial) { w.warnings = nil }

	checkGuards(t, map[string]guardCase{
		"it has grown": {
			given{lossOf(loss.StartLatest), afterFirst("Status", grows)}, givingUp, outcome{says: "you have not reviewed"},
		},
		"it has ended": {given{deadLetter, afterFirst("Status", vanishes)}, givingUp, closes("")},
	})
}

func TestWhatEndsAfterAnotherCommandHasPublished(t *testing.T) {
	for name, c := range map[string]struct {
		given    given
		redriven bool
		did      string
	}{
		"a dead letter":       {given{deadLetter, deliveredRow}, false, "end 7, mark, delete 1 named"},
		"its id is reused":    {given{deadLetter, relayedRow}, false, ""},
		"it was redriven":     {given{deadLetter, deliveredRow}, true, "delete all"},
		"a skipped row":       {given{skippedIDs("7"), deliveredRow}, false, "dismiss, mark, delete 1 named"},
		"it is still missing": {given{skippedIDs("7"), missingRow}, false, ""},
		"it has no id":        {given{skippedIDs(""), deliveredRow}, false, ""},
	} {
		settle := func(ctx context.Context, job *Job) { _, _ = job.FinishPublishing(ctx, Published{Redriven: c.redriven}) }
		sound := c.given.try(t, bare, settle)
		if did := strings.Join(sound.did, ", "); did != c.did {
			t.Errorf("%s: it did %q, want %q", name, did, c.did)
		}

		for i, failed := range sound.calls {
			w := append(given{func(w *trial) { w.failAt = i + 1 }}, c.given...).try(t, bare, settle)
			if failed.changes == 0 && !c.redriven && w.hasEnded() {
				t.Errorf("%s: call %d (%s) failed, and it did %q", name, i+1, failed.method, w.did)
			}
		}
	}
}

func TestGuardsOfAListThatHasChanged(t *testing.T) {
	grows := func(w *trial) {
		w.stored.Skipped = w.stored.Skipped.WithAtMost(rowlist.MaxRows, []rowlist.Entry{
			{Table: "app.o", ID: "8", Rows: 1},
		}, time.Now())
	}
	later := func(*trial) { time.Sleep(time.Minute) } // so that the lists have different ids
	moves := func(w *trial) { w.stored.Skipped[0].Table = "app.other" }
	skipped, second := skippedIDs("7"), hasRow("8", verify.Delivered)

	checkGuards(t, map[string]guardCase{
		"it has grown": {
			given{skipped, deliveredRow, second, afterFirst("Status", grows)}, byID, closes("dismiss"),
		},
		"another table's": {given{skipped, deliveredRow, afterFirst("Status", moves)}, byID, closes("")},
		"by the correction": {
			given{skipped, missingRow, later, filledIDs("")}, byID, closes("publish 7, dismiss, dismiss"),
		},
		"by more than that": {
			given{skipped, missingRow, second, later, filledIDs("", "")}, byID, closes("publish 7, dismiss"),
		},
	})

	unseen := guardCase{given: given{skipped, afterFirst("Status", grows)}, request: givingUp}
	if w, _, err := unseen.run(t, func(*trial) {}); err != nil || w.stored.Skipped.Of("app.o") == nil {
		t.Errorf("a row that the operator has not seen was given up (error: %v)", err)
	}
}
