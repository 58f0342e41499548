package poll

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// These tests cover the decisions about order and marking, and need no server. They write a row as its ID and its
// record key, of one character each: "1a 2b 3a" are three rows, of which the first and the last have the same key.

// testKeys are the record keys by their characters.
var testKeys = map[byte]recordKey{
	'a': firstHash, 'b': firstHash + 1,
	'-': nullKey, '?': unknownKey, 'x': ignoredRow, 's': firstStalled,
}

func keyNames[V any](keys map[recordKey]V) string {
	var names []string
	for name, key := range testKeys {
		if _, ok := keys[key]; ok {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func keySet(names string) map[recordKey]bool {
	set := map[recordKey]bool{}
	for name := range strings.FieldsSeq(names) {
		set[testKeys[name[0]]] = true
	}
	return set
}

func idList(text string) (ids []rowscan.RowID) {
	for id := range strings.FieldsSeq(text) {
		ids = append(ids, rowscan.RowID(id))
	}
	return ids
}

func idText(ids []rowscan.RowID) string { return strings.Trim(fmt.Sprint(ids), "[]") }

func expect[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %#v, want %#v", what, got, want)
	}
}

// offlineTable returns a table that can record failures, as if it had been described.
func offlineTable(name string) *table {
	t := newTable(catalog.TableName{Schema: "app", Name: name})
	described := &outbox.Table{Name: t.name, Layout: &outbox.Layout{Values: outbox.Values{Failed: "FAILED"}}}
	t.layout = &layout{Table: &afterpublish.Table{Table: described}}
	return t
}

func offlineWriter() *writer {
	return newWriter(&Options{Logger: slog.New(slog.DiscardHandler), Interval: time.Hour}, nil, nil)
}

// claimOffline puts rows in flight, as a poll does, and returns their claims.
func claimOffline(w *writer, t *table, rows string) (claims []*Claim) {
	for row := range strings.FieldsSeq(rows) {
		c := &Claim{id: rowscan.RowID(row[:1]), key: testKeys[row[1]], table: t, layout: t.layout}
		t.claimed[c.id] = c
		w.track([]Row{{Claim: c}})
		claims = append(claims, c)
	}
	return claims
}

func TestWhichRowsAScanQueues(t *testing.T) {
	t.Parallel()
	suffixes := map[string]availability{"": due, ":delayed": delayed, ":leased": takenElsewhere}
	for name, c := range map[string]struct {
		rows                      string
		aside, disowned, awaiting string

		queue, blocker string
		held, stalled  int
		waits          bool
	}{
		"due rows keep their order":              {rows: "1a 2b 3a", queue: "1 2 3"},
		"a delayed row blocks only its key":      {rows: "1a:delayed 2b 3a", queue: "2", held: 2},
		"a delayed row blocks no earlier row":    {rows: "1a 2a:delayed 3a", queue: "1", held: 2},
		"a leased row blocks only its key":       {rows: "1a:leased 2b 3a", queue: "2", held: 2, blocker: "1"},
		"the first leased row is the blocker":    {rows: "1a:leased 2b:leased", held: 2, blocker: "1"},
		"a row without a key blocks nothing":     {rows: "1-:delayed 2-", queue: "2", held: 1},
		"an ignored row is not queued or held":   {rows: "1x 2x:delayed 3a", queue: "3"},
		"an unreadable row is the blocker":       {rows: "1? 2a", queue: "2", blocker: "1"},
		"a stalled topic counts its due rows":    {rows: "1s 2s:delayed 3s 4a", queue: "4", stalled: 2},
		"a stalled topic does not count a claim": {rows: "1s 2s", aside: "1a", stalled: 1},

		"a key that is published again waits":    {rows: "1a 2b 3a", awaiting: "a", queue: "2", held: 2},
		"a row that is set aside is not claimed": {rows: "1a 2a", aside: "1a", queue: "2"},
		"a set-aside row has got another key":    {rows: "1b 2b", aside: "1a", queue: "1 2"},
		"the key of a disowned claim waits":      {rows: "1a 2a 3b", aside: "1a", disowned: "a", queue: "3", waits: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := scanner{table: offlineTable("outbox"), keys: &keyFinder{stalledTopics: []string{"stalled"}}}
			s.stillDraining, s.disowned = keySet(c.awaiting), keySet(c.disowned)
			s.aside = map[rowscan.RowID]*Claim{}
			for _, claim := range claimOffline(offlineWriter(), s.table, c.aside) {
				s.aside[claim.id] = claim
			}

			s.reset()
			for row := range strings.FieldsSeq(c.rows) {
				s.queueOrHoldBack(&scannedRow{id: rowscan.RowID(row[:1]), key: testKeys[row[1]], availability: suffixes[row[2:]]})
			}

			expect(t, "queue", idText(s.queue), c.queue)
			expect(t, "blocker", string(s.blocker), c.blocker)
			expect(t, "held rows", s.heldBack, c.held)
			expect(t, "rows of the stalled topic", s.stalledRows["stalled"], c.stalled)
			expect(t, "rows wait for a disowned claim", s.awaitsDisowned, c.waits)
		})
	}
}

// A row can commit after rows with greater IDs, so a scan must not continue where the last one ended.
func TestEveryScanStartsAtTheFirstRow(t *testing.T) {
	t.Parallel()
	s := scanner{table: offlineTable("outbox"), keys: &keyFinder{}}
	s.table.startQueue(scanResult{started: time.Now(), lastSortKey: []byte("[7]"), hasMore: true}, time.Second)
	s.table.finishQueue()
	s.reset()
	expect(t, "start", string(s.lastSortKey), "")

	// A scan that starts over must not keep anything from its first attempt either.
	s.lastSortKey = []byte("[2]")
	s.queueOrHoldBack(&scannedRow{id: "1", key: testKeys['a'], availability: delayed})
	s.queueOrHoldBack(&scannedRow{id: "2", key: testKeys['b'], availability: due})
	s.reset()
	s.queueOrHoldBack(&scannedRow{id: "1", key: testKeys['a'], availability: due})
	expect(t, "start of the second attempt", string(s.lastSortKey), "")
	expect(t, "queue", idText(s.queue), "1")
}

func TestTheQueueEndsBeforeARowThatCouldNotBeClaimed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ obtained, queue, contended string }{
		"all rows":      {"1a 2a 3a", "1 2 3 4", ""},
		"not the first": {"2a 3a", "", "1"},
		"not the last":  {"1a 2a", "1 2", "3"},
		"only one":      {"2a", "", "1 3"},
		"no row":        {"", "", "1 2 3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			polled := offlineTable("outbox")
			polled.queue = idList("1 2 3 4")
			var obtained []Row
			for _, claim := range claimOffline(offlineWriter(), polled, c.obtained) {
				obtained = append(obtained, Row{Claim: claim})
			}

			expect(t, "result", polled.shortenQueue(polled.queue[:3], obtained), c.contended != "")
			expect(t, "cut", polled.queueShortened, c.contended != "")
			expect(t, "queue", idText(polled.queue), c.queue)
			expect(t, "contended rows", idText(slices.Sorted(maps.Keys(polled.contended))), c.contended)
		})
	}
}

func TestWhenATableIsCaughtUp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		scan      scanResult
		contended int

		passed, caughtUp, scansAtOnce bool
	}{
		"every row was claimed":         {passed: true, caughtUp: true},
		"delayed rows are left":         {scan: scanResult{heldBack: 2}, passed: true, caughtUp: true},
		"the scan stopped early":        {scan: scanResult{hasMore: true}},
		"another worker has a row":      {scan: scanResult{blocker: "1"}, passed: true},
		"rows wait for disowned claims": {scan: scanResult{awaitsDisowned: true}, passed: true},
		"a key is published again":      {scan: scanResult{stillDraining: keySet("a")}, passed: true},
		"a row could not be claimed":    {contended: 1, scansAtOnce: true},
		"too many could not be claimed": {contended: scanRows},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			polled := offlineTable("outbox")
			c.scan.started = polled.caughtUpAt.Add(time.Second)
			polled.startQueue(c.scan, time.Second)
			for i := range c.contended {
				polled.shortenQueue(idList(fmt.Sprint(i)), nil)
			}

			polled.finishQueue()

			expect(t, "passed", polled.reachedEnd, c.passed)
			expect(t, "caught up", polled.caughtUp, c.caughtUp)
			expect(t, "caught up as of the scan's start", polled.caughtUpAt.Equal(c.scan.started), c.caughtUp)
			expect(t, "scans again at once", polled.nextScan.IsZero(), c.scansAtOnce)
			expect(t, "remembers the contended rows", len(polled.contended) > 0, c.scansAtOnce)
		})
	}
}

func TestAKeyThatIsPublishedAgainWaitsForItsRowsInFlight(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ changed, inFlight, inOtherTable, waiting string }{
		"a later row of the key":     {changed: "1a", inFlight: "2a 3b", waiting: "a"},
		"only rows of other keys":    {changed: "1a", inFlight: "2b"},
		"the key in another table":   {changed: "1a", inOtherTable: "2a"},
		"rows without a key":         {changed: "1-", inFlight: "2-"},
		"each key waits for its own": {changed: "1a 2b", inFlight: "3b", waiting: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, polled := offlineWriter(), offlineTable("outbox")
			polled.caughtUp = true
			changed, later := claimOffline(w, polled, c.changed), claimOffline(w, polled, c.inFlight)
			claimOffline(w, offlineTable("other"), c.inOtherTable)

			w.republish(changed, "they changed")
			expect(t, "keys that the scan holds back", keyNames(w.resumeDrainedKeys(polled)), c.waiting)
			expect(t, "keys that may not be marked", keyNames(w.drainingKeys(polled)), c.waiting)
			expect(t, "caught up", polled.caughtUp, false)
			polled.dropForgottenClaims()
			expect(t, "rows that the scan skips", idText(slices.Sorted(maps.Keys(polled.claimed))), idText(idsOf(later)))

			w.Forget(later...)
			expect(t, "keys held back once no row is in flight", keyNames(w.resumeDrainedKeys(polled)), "")
		})
	}
}

func TestAReconnectDisownsTheClaimsThatAreSetAside(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		reconnects bool
		later      string // claimed and set aside afterwards

		skipped, disowned string
		keyOfFirst        byte
	}{
		"no reconnect":         {skipped: "1 2 3", keyOfFirst: 'a'},
		"a reconnect":          {reconnects: true, skipped: "3", disowned: "a", keyOfFirst: 'a'},
		"the ID has a new row": {reconnects: true, later: "1b", skipped: "1 3", disowned: "a", keyOfFirst: 'b'},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, polled := offlineWriter(), offlineTable("outbox")
			for _, claim := range slices.Concat(claimOffline(w, polled, "1a 2-"), claimOffline(w, offlineTable("other"), "4b")) {
				w.SetAside(claim)
			}
			claimOffline(w, polled, "3b")
			if c.reconnects {
				w.disownAside()
			}
			for _, claim := range claimOffline(w, polled, c.later) {
				w.SetAside(claim)
			}

			for range 50 { // the result must not depend on the order of a map
				aside, disowned := w.asideClaims(polled)
				expect(t, "rows set aside", idText(slices.Sorted(maps.Keys(aside))), "1 2")
				expect(t, "key of row 1", aside["1"].key, testKeys[c.keyOfFirst])
				expect(t, "disowned keys", keyNames(disowned), c.disowned)
			}
			expect(t, "claimed rows", idText(slices.Sorted(maps.Keys(polled.claimed))), c.skipped)
			expect(t, "rows that count toward the limit", w.inFlightCount(), 1)
		})
	}
}

func TestHowAClaimEnds(t *testing.T) {
	t.Parallel()
	published := func(w *writer, c *Claim) { w.Settle(c, "") }
	failed := func(w *writer, c *Claim) { w.Settle(c, "too_large") }
	for name, c := range map[string]struct {
		end                     func(*writer, *Claim)
		readOnly, lacksFailures bool

		toMark, inFlight, polledAgain bool
		failure                       string
	}{
		"not acknowledged":         {end: func(*writer, *Claim) {}, inFlight: true},
		"set aside":                {end: (*writer).SetAside, inFlight: true},
		"published":                {end: published, lacksFailures: true, toMark: true, inFlight: true},
		"failed":                   {end: failed, toMark: true, inFlight: true, failure: "too_large"},
		"failed, without a column": {end: failed, lacksFailures: true},
		"printed":                  {end: published, readOnly: true},
		"forgotten":                {end: func(w *writer, c *Claim) { published(w, c); w.Forget(c) }, polledAgain: true},
		"set aside too late":       {end: func(w *writer, c *Claim) { w.Forget(c); w.SetAside(c) }, polledAgain: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, polled := offlineWriter(), offlineTable("outbox")
			w.opts.ReadOnly = c.readOnly
			if c.lacksFailures {
				polled.layout.Values.Failed = ""
			}
			claim := claimOffline(w, polled, "1a")[0]

			c.end(w, claim)
			polled.dropForgottenClaims()

			expect(t, "waits for its mark", len(w.settledToMark()) == 1, c.toMark)
			expect(t, "failure", claim.failure, c.failure)
			expect(t, "in flight", w.hasClaims(), c.inFlight)
			expect(t, "count is not negative", w.inFlightCount() >= 0, true)
			expect(t, "visible to scans", polled.claimed["1"] == nil, c.polledAgain)
		})
	}
}

func TestOnlyPublishedRowsAreDeleted(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		action  outbox.Action
		failure string
		deleted bool
	}{
		{outbox.Mark, "", false}, {outbox.Mark, "too_large", false},
		{outbox.Delete, "", true}, {outbox.Delete, "too_large", false},
	} {
		l := offlineTable("outbox").layout
		l.Policy.Action = c.action
		expect(t, fmt.Sprint(c), l.outcomeOf(c.failure), outcome{c.failure, c.deleted})
	}
}

func TestWhichClaimsShareABatch(t *testing.T) {
	t.Parallel()
	failure := func(c *Claim) string { return c.failure }
	for name, c := range map[string]struct {
		changeSecond func(*Claim)
		want         string
	}{
		"alike":           {func(*Claim) {}, "[[1 2 3]]"},
		"another layout":  {func(c *Claim) { c.layout = &layout{} }, "[[1 3] [2]]"},
		"another server":  {func(c *Claim) { c.server = &mysqlconn.Login{} }, "[[1 3] [2]]"},
		"another outcome": {func(c *Claim) { c.failure = "too_large" }, "[[1 3] [2]]"},
	} {
		claims := claimOffline(offlineWriter(), offlineTable("outbox"), "1a 2a 3a")
		c.changeSecond(claims[1])
		var got [][]rowscan.RowID
		for _, batch := range batches(claims, failure) {
			got = append(got, idsOf(batch))
		}
		expect(t, name, fmt.Sprint(got), c.want)
	}

	var sizes []int
	for _, batch := range batches(slices.Repeat([]*Claim{{}}, batchRows+2), failure) {
		sizes = append(sizes, len(batch))
	}
	expect(t, "sizes", fmt.Sprint(sizes), fmt.Sprint([]int{batchRows, 2}))
}

func TestATableWhoseMarkFailsIsNotPolled(t *testing.T) {
	t.Parallel()
	refused := errors.New("a trigger refused the UPDATE")
	for name, c := range map[string]struct {
		err      error
		tables   int64
		setAside bool
	}{
		"its own error":         {tableError{refused}, 2, true},
		"the only table":        {tableError{refused}, 1, false},
		"no connection":         {refused, 2, false},
		"the connection breaks": {tableError{io.EOF}, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			failing := offlineTable("outbox")
			p := &Poller{writer: offlineWriter(), tables: []*table{failing}}
			p.tableCount.Store(c.tables)
			claim := claimOffline(p.writer, failing, "1a")[0]
			p.Settle(claim, "")

			expect(t, "the others go on", p.postponeMarks(failing, c.err), c.setAside)
			p.setAsidePostponed()

			next, _ := p.nextTable()
			expect(t, "polled", next == failing, !c.setAside)
			expect(t, "counts toward the limit", p.inFlightCount() == 1, !c.setAside)
			expect(t, "still to be marked", len(p.settled), 1)
		})
	}
}

func TestAvoidingATopicDiscardsTheQueues(t *testing.T) {
	t.Parallel()
	polled := offlineTable("outbox")
	polled.queue, polled.caughtUp = idList("2 3"), true
	p := &Poller{writer: offlineWriter(), tables: []*table{polled}, keys: &keyFinder{capacity: 1}}
	p.keys.expireCache()
	p.keys.remember(polled, &scannedRow{id: "1", key: firstStalled})

	p.Avoid(nil)
	p.keys.expireCache()

	expect(t, "queue", idText(polled.queue), "")
	expect(t, "caught up", polled.caughtUp, false)
	expect(t, "remembered keys", len(p.keys.cache), 0)
}

func TestWhichAcknowledgedRowsAreMarked(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		batch, changed, gone, draining string
		marked, again                  string
	}{
		"no row has changed":                 {batch: "1a 2b 3a", marked: "1 2 3"},
		"later rows follow a changed row":    {batch: "1a 2b 3a", changed: "1", marked: "2", again: "1 3"},
		"earlier rows are marked":            {batch: "1a 2a 3a", changed: "2", marked: "1", again: "2 3"},
		"the key is already draining":        {batch: "2a 3b", draining: "a", marked: "3", again: "2"},
		"rows without a key are independent": {batch: "1- 2-", changed: "1", marked: "2", again: "1"},
		"someone else has finished a row":    {batch: "1a 2a", gone: "1", marked: "2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			batch, current := claimOffline(offlineWriter(), offlineTable("outbox"), c.batch), versions{}
			for _, claim := range batch {
				claim.checksum, current[claim.id] = "as published", "as published"
			}
			current[rowscan.RowID(c.changed)] = "changed"
			delete(current, rowscan.RowID(c.gone))

			marked, again := splitByVersion(batch, current, keySet(c.draining))

			expect(t, "marked", idText(idsOf(marked)), c.marked)
			expect(t, "published again", idText(idsOf(again)), c.again)
		})
	}
}

func TestTheOrderOfMarks(t *testing.T) {
	t.Parallel()
	earlier, later := time.Unix(1, 0), time.Unix(2, 0)
	for name, c := range map[string]struct {
		first, second *Claim
		want          int
	}{
		"an older claim comes first": {&Claim{claimedAt: earlier}, &Claim{claimedAt: later}, -1},
		"a failed row comes first":   {&Claim{claimedAt: later, failure: "too_large"}, &Claim{claimedAt: earlier}, -1},
		"rows claimed together tie":  {&Claim{claimedAt: earlier, id: "2"}, &Claim{claimedAt: earlier, id: "1"}, 0},
	} {
		expect(t, name, markingOrder(c.first, c.second), c.want)
	}
}
