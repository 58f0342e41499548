package audit

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/readback/auditing"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
)

const server = "3e11fa47-71ca-11e1-9e33-c80aa9429562"

var noLosses = auditing.Hooks{Losses: func() loss.List { return nil }, Save: func() {}}

func TestGapsAreTheIDsWithoutARow(t *testing.T) {
	t.Parallel()
	g := idGapFinder{remaining: parseRanges("3+0 5+2 10+9 18446744073709551614+1")}
	for _, id := range []uint64{1, 5, 7, 8, 12, 13, 18446744073709551615} {
		g.subtract(id)
	}
	if got, want := formatRanges(append(g.found, g.remaining...)),
		"3+0 6+0 10+1 14+5 18446744073709551614+0"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestGoalsAreBoundedAndEndWithTheirTables(t *testing.T) {
	t.Parallel()
	start, rules := time.Now().Add(-time.Hour), map[string]Fingerprint{"a.b": {Route: "r", Content: "c"}}
	a := New(&Options{Rules: rules}, nil, noLosses)
	a.state.Through, a.state.Rules = start, rules
	for i := range 1000 {
		a.addTarget(&pass{began: start.Add(time.Duration(i) * time.Second)})
	}
	stored := a.State()
	goals := New(a.opts, stored, a.relay).targets
	if len(a.targets) != maxTargets || len(goals) < 2 || !goals[0].At.Equal(start) || len(stored) > 2*storedTargetBytes {
		t.Fatalf("%d goals, and %d in %d bytes", len(a.targets), len(goals), len(stored))
	}
	for i, g := range goals[1:] {
		if stretch := g.At.Sub(goals[i].At); stretch > 30*time.Second {
			t.Errorf("goal %d is %v after the previous one", i+1, stretch)
		}
	}
	other := &Options{Rules: map[string]Fingerprint{"a.c": rules["a.b"]}}
	if len(New(other, stored, a.relay).targets)+len(New(a.opts, SwitchMode(stored, nil), a.relay).targets) > 0 {
		t.Error("goals outlast a change of the tables or the mode")
	}
}

func TestABacklogIsAuditedInStepsThatARestartKeeps(t *testing.T) {
	t.Parallel()
	start := time.Now().Add(-time.Hour).Round(0)
	minute := func(n int) time.Time { return start.Add(time.Duration(n) * time.Minute) }
	a := New(&Options{Rules: map[string]Fingerprint{"a.b": {"r", "new"}}}, nil, auditing.Hooks{
		Save: func() {}, Losses: func() loss.List { return nil },
		Done: func(_ *gtid.Set, at time.Time) bool { return at.Before(minute(10)) }, // the relay is behind too
	})
	a.state.Through, a.state.Rules = start, map[string]Fingerprint{"a.b": {"r", "old"}}
	for n := 1; n <= 5; n++ {
		a.addTarget(&pass{began: minute(n), through: minute(n)})
	}
	for _, step := range []struct{ stride, minute int }{{0, 1}, {0, 2}, {1, 4}} {
		a = New(a.opts, a.State(), a.relay)
		a.targetsToSkip = step.stride
		p := &pass{Auditor: a, previous: a.state, reader: new(outboxread.Reader)}
		if err := p.chooseTarget(t.Context()); err != nil || !p.began.Equal(minute(step.minute)) {
			t.Fatalf("the pass ends after %v, want %d minutes: %v", p.began.Sub(start), step.minute, err)
		}
		if err := p.awaitRelay(t.Context()); err != nil {
			t.Fatal(err)
		}
		if p.commitProgress(new(passResult)); !a.Status().Through.Equal(minute(step.minute)) {
			t.Fatalf("after minute %d the audit says %+v", step.minute, a.Status())
		}
		if a.state.Rules["a.b"].Content != "" {
			t.Fatalf("after minute %d, the rows are taken to have the new rules", step.minute)
		}
	}
}

func TestOnlyEmptyHolesHaveAHorizon(t *testing.T) {
	t.Parallel()
	now := time.Now()
	old := now.Add(-2 * emptyIDGapLifetime)
	holes := []idRange{{1, 1, old, true}, {3, 3, old, true}, {5, 5, old, false}, {7, 7, now, false}, {9, 9, now, true}}
	if kept, lost := pruneIDGaps(holes, 2, now); formatRanges(kept) != "3+0 7+0 9+0" || lost != 1 {
		t.Errorf("kept %s and lost %d", formatRanges(kept), lost)
	}
}

func TestTheNewestFailedRowsAreReadAgain(t *testing.T) {
	t.Parallel()
	room := uint64(3 * minFailedRangeCost)
	if got := formatRanges(keepNewestFailed(parseRanges("1+0 101+99 300+0"), &room)); got != "161+39 300+0" || room != 0 {
		t.Errorf("kept %s, with room for %d more", got, room)
	}
}

func TestATableWithoutACursorIsHeldAfterASwitchOfModes(t *testing.T) {
	t.Parallel()
	position, _ := gtid.ParseSet(server + ":1-7")
	polled := state{Through: time.Now(), Cursors: map[string]*cursor{"a.b": {Column: "id", idGaps: parseRanges("3+1")}}}
	stored := SwitchMode(encodeState(polled, new(skippedRows)), position)
	a := New(new(Options), stored, auditing.Hooks{Losses: func() loss.List { return nil }})
	held := func(name string) bool { return releasedThrough(a, catalog.TableName{Schema: "a", Name: name}).IsZero() }
	if !a.state.Position.Equal(position) || formatRanges(a.state.Cursors["a.b"].idGaps) != "3+1" ||
		held("b") || !held("c") {
		t.Errorf("the state is %s", stored)
	}
	for _, before := range []string{"", "{}"} {
		if got := SwitchMode([]byte(before), position); string(got) != before {
			t.Errorf("before the audit has begun, the state is %s", got)
		}
	}
}

func TestRetentionWaitsForUnreadAndMissingRowsOfAnyAge(t *testing.T) {
	t.Parallel()
	losses := loss.List{{Reason: loss.Audit, From: time.Now()}}
	a := New(new(Options), nil, auditing.Hooks{Losses: func() loss.List { return losses }})
	a.state = state{Through: time.Now(), Cursors: map[string]*cursor{
		"a.serial": {Column: "id", After: "9", idGaps: parseRanges("3+1")}, "a.empty": {Column: "id"},
		"a.dated": {Column: "at", After: "2026-01-02 03:04:05"},
	}}
	for name, want := range map[string]string{
		"serial": "`id` > 9 OR (`id` BETWEEN 3 AND 4)", "empty": "`id` > 0", "dated": "`at` > '2026-01-02 03:04:05'",
		"other": "",
	} {
		table := catalog.TableName{Schema: "a", Name: name}
		if got, through := a.Unread(table), releasedThrough(a, table); got != want || !through.IsZero() {
			t.Errorf("%s: unread are %q, released through %v", name, got, through)
		}
	}
}

func TestStoredProgressIsBoundedAndSaysWhatItForgot(t *testing.T) {
	t.Parallel()
	now, c := time.Now(), &cursor{Column: "id", After: "99999"}
	var k skippedRows
	for i := range uint64(10_000) {
		c.idGaps = addPendingID(c.idGaps, 2*i+1)
		k.add(server+":1#"+strings.Repeat("1", int(i%300)), now)
	}
	text := encodeState(state{Cursors: map[string]*cursor{"a.b": c}}, &k)
	s, restored := decodeState(text, nil, now)
	if c := s.Cursors["a.b"]; len(text) > 8<<10 || len(c.idGaps) != maxStoredIDGaps || c.Overflow != "1001+18998" ||
		s.Unknown.Rows != 0 || restored.incompleteAt.IsZero() {
		t.Errorf("%d bytes restore %d holes, %q, %+v and %+v", len(text), len(c.idGaps), c.Overflow, s.Unknown, restored)
	}
	text = encodeState(state{Position: new(gtid.Set), Cursors: map[string]*cursor{"a.b": c}}, &k)
	if s, _ = decodeState(text, nil, now); s.Unknown.Rows != 10_000-maxStoredIDGaps {
		t.Errorf("in binlog mode, the unknown rows are %+v", s.Unknown)
	}
}

func TestAnyChangeSinceTheLastPassBringsInTheEarlierRules(t *testing.T) {
	t.Parallel()
	type rules = map[string]Fingerprint
	first := rules{"a.b": {"r", "c"}}
	for name, later := range map[string][]rules{
		"unchanged":         {first},
		"a header":          {{"a.b": {"r", "d"}}},
		"a topic, and back": {{"a.b": {"s", "d"}}, first},
		"removed, and back": {{"a.c": {"r", "c"}}, first},
		"a new pattern":     {{"a.b": {"r", "c"}, "a.%": {"s", "d"}}},
	} {
		a := New(&Options{Rules: first}, nil, noLosses)
		a.state.Rules = first
		for _, today := range later {
			a = New(&Options{Rules: today}, a.State(), noLosses)
		}
		a.ruleHistory = &rulehistory.History{Periods: make([]rulehistory.Period, 1)}
		p := &pass{Auditor: a, previous: a.state}
		if got := p.relevantRuleHistory(); (got == nil) != (name == "unchanged") {
			t.Errorf("%s: the history is %v", name, got)
		}
	}
}

func TestNothingUnprovedIsShownAsVerified(t *testing.T) {
	t.Parallel()
	through, table := time.Now(), catalog.TableName{Schema: "a", Name: "b"}
	for want, c := range map[string]struct {
		change   func(*Auditor, *loss.List)
		released bool
	}{
		"verified through ":    {func(*Auditor, *loss.List) {}, true},
		"nothing verified yet": {func(a *Auditor, _ *loss.List) { a.state = state{} }, false},
		"1 missing":            {func(_ *Auditor, l *loss.List) { *l = loss.List{{Reason: loss.Audit}} }, false},
		"3 unknown":            {func(a *Auditor, _ *loss.List) { a.state.Unknown.add(3, "", through, through) }, true},
		"not covered: 1":       {func(a *Auditor, _ *loss.List) { a.tables[0].Covered, a.state.Cursors = false, nil }, false},
	} {
		var losses loss.List
		o := &Options{}
		a := New(o, nil, auditing.Hooks{Losses: func() loss.List { return losses }})
		a.state = state{Through: through, Passes: 1, Cursors: map[string]*cursor{table.String(): {}}}
		a.tables = []status.AuditTable{{Table: table.String(), Covered: true}}
		c.change(a, &losses)
		st, clean := a.Status(), want == "verified through "
		if !strings.Contains(st.Summary, want) || st.Verified != clean ||
			strings.HasPrefix(st.Summary, "verified") != clean || releasedThrough(a, table).Equal(through) != c.released {
			t.Errorf("%s: %+v, released through %v", want, st, releasedThrough(a, table))
		}
	}
}

func TestTheDefaultAuditHoldsBackOnlyTablesThatItCanCover(t *testing.T) {
	t.Parallel()
	through, table := time.Now(), catalog.TableName{Schema: "a", Name: "b"}
	for name, c := range map[string]struct {
		byDefault, foldCase bool
		uncovered           string
		released, problem   bool
	}{
		"by default":              {byDefault: true, uncovered: "a.b", released: true},
		"asked for":               {uncovered: "a.b", problem: true},
		"another table":           {byDefault: true, uncovered: "a.c"},
		"another case":            {byDefault: true, uncovered: "a.B"},
		"a server that folds too": {byDefault: true, uncovered: "a.B", foldCase: true, released: true},
	} {
		a := New(&Options{Deletes: true, ReleasesUncovered: c.byDefault}, nil, noLosses)
		a.state, a.foldCase = state{Through: through, Passes: 1, UncoveredTables: []string{c.uncovered}}, c.foldCase
		a.tables = []status.AuditTable{{Table: c.uncovered}}

		st, got := a.Status(), releasedThrough(a, table)
		if got.Equal(through) != c.released || (len(st.Warnings) > 0) != c.problem || st.Verified {
			t.Errorf("%s: released through %v, with %+v", name, got, st)
		}
	}
}

func TestUnknownRowsHoldDeletingBack(t *testing.T) {
	t.Parallel()
	id, _ := gtid.Parse(server + ":7")
	for name, c := range map[string]struct {
		status        verify.Status
		deletes, held bool
	}{
		"expired":                  {verify.Expired, true, true},
		"unknown":                  {verify.Unknown, true, true},
		"its rules are not stored": {verify.BeforeHistory, true, true},
		"expired, nothing deletes": {verify.Expired, false, false},
	} {
		var losses loss.List
		o := &Options{Deletes: c.deletes, Logger: slog.New(slog.DiscardHandler)}
		a := New(o, nil, auditing.Hooks{
			Losses: func() loss.List { return losses }, Save: func() {},
			Lost: func(l loss.Loss) { losses = losses.Add(l, time.Now()) },
		})
		p := &pass{Auditor: a, reader: new(outboxread.Reader), began: time.Now()}
		p.previous.Through = p.began.Add(-time.Minute)
		p.position, _ = gtid.ParseSet(server + ":1-7")
		var found passResult
		found.unknown.addFinding(verify.Finding{Status: c.status, Table: "a.b", ID: "3"})
		p.through = p.began
		p.commitProgress(&found)

		st, through := a.Status(), releasedThrough(a, catalog.TableName{Schema: "a", Name: "b"})
		shown := strings.Contains(strings.Join(problem.Lines(st.Warnings), " "), "not deleted until")
		if releases(a, id) == c.held || through.After(p.previous.Through) == c.held || shown != c.held || st.Unknown != 1 {
			t.Errorf("%s: %+v, released through %v, with %v", name, st, through, losses)
		}
		if losses = nil; !releases(a, id) {
			t.Errorf("%s: a dismissal does not release the row", name)
		}
	}
}

func TestTheCommandForUnknownRowsReachesTheOldest(t *testing.T) {
	t.Parallel()
	o := &Options{Logger: slog.New(slog.DiscardHandler)}
	a := New(o, nil, auditing.Hooks{Losses: func() loss.List { return nil }, Save: func() {}})
	now := time.Now().UTC()
	for _, written := range []time.Time{now.Add(-time.Minute), now.Add(-time.Hour)} {
		p := &pass{Auditor: a, previous: a.state, reader: new(outboxread.Reader)}
		p.previous.Through = now
		var found passResult
		found.unknown.addFinding(verify.Finding{Status: verify.Unknown, Time: now, Written: written})
		p.commitProgress(&found)
		if got := strings.Join(problem.Lines(a.Status().Warnings), " "); !strings.HasSuffix(got,
			written.Format(time.RFC3339)) {
			t.Errorf("for a row of %v: %s", written, got)
		}
	}
}

// After a restore, the server can have passed the audit's position and cursors again before the audit looks.
func TestALossOfHistoryOrOfRecordsVoidsWhatWasAudited(t *testing.T) {
	t.Parallel()
	id, _ := gtid.Parse(server + ":7")
	for reason, trusted := range map[loss.Reason]bool{
		loss.BinlogReset: false, loss.OtherServer: false, loss.KafkaTruncated: false, loss.KafkaCluster: false,
		loss.KafkaMarker: false, loss.StartLatest: true, loss.Skipped: true,
	} {
		losses := loss.List{}.Add(loss.Loss{Reason: reason}, time.Now().Add(-time.Hour))
		a := New(&Options{Deletes: true}, nil, auditing.Hooks{Losses: func() loss.List { return losses }})
		a.state.Position, _ = gtid.ParseSet(server + ":1-7")
		a.state.Through, a.state.Passes, a.tables = time.Now(), 1, []status.AuditTable{{Covered: true}}
		st, through := a.Status(), releasedThrough(a, catalog.TableName{})
		if st.Verified != trusted || releases(a, id) != trusted || through.IsZero() == trusted ||
			strings.Contains(strings.Join(problem.Lines(st.Warnings), " "), losses[0].ID) == trusted {
			t.Errorf("during %s, released is %t and through %v: %+v", reason, releases(a, id), through, st)
		}
	}
}

func TestDismissingAResetBeforeTheNextPassReleasesNoReusedGTID(t *testing.T) {
	t.Parallel()
	id, _ := gtid.Parse(server + ":7")
	position, _ := gtid.ParseSet(server + ":1-7")
	for _, early := range []bool{true, false} {
		losses := loss.List{{Reason: loss.BinlogReset, To: time.Now().Add(-time.Minute)}}
		o := &Options{Deletes: true, Logger: slog.New(slog.DiscardHandler)}
		a := New(o, nil, auditing.Hooks{
			Losses: func() loss.List { return losses }, Save: func() {},
			Lost: func(l loss.Loss) { losses = losses.Add(l, time.Now()) },
		})
		a.state.Position, a.state.Through = position, time.Now().Add(-time.Hour)
		if a = New(o, a.State(), a.relay); early {
			losses = nil
		}
		if releases(a, id) {
			t.Fatal("the GTID is released before a pass")
		}
		now := time.Now()
		p := &pass{Auditor: a, previous: a.state, reader: new(outboxread.Reader), began: now, through: now,
			position: position}
		p.recordReplacedBinlog()
		if p.commitProgress(new(passResult)); len(losses) != 1 || (losses[0].Reason == loss.Unaudited) != early {
			t.Errorf("after an early dismissal (%t) and a pass, the losses are %+v", early, losses)
		}
		if losses = nil; !releases(a, id) {
			t.Error("the GTID is not released after the last dismissal")
		}
	}
}

func TestRowsFromBeforeTheAuditCouldFirstRunAreKept(t *testing.T) {
	t.Parallel()
	for failing, kept := range map[time.Duration]bool{time.Second: false, time.Hour: true} {
		var losses loss.List
		o := &Options{Delay: time.Minute, Deletes: true, Logger: slog.New(slog.DiscardHandler)}
		a := New(o, nil, auditing.Hooks{
			Losses: func() loss.List { return losses }, Save: func() {},
			Lost: func(l loss.Loss) { losses = losses.Add(l, time.Now()) },
		})
		a.recordPassOutcome(errors.New("too many connections"))
		failed := time.Now()
		a = New(o, a.State(), a.relay)
		(&pass{Auditor: a, previous: a.state, reader: new(outboxread.Reader),
			began: failed.Add(failing)}).commitProgress(new(passResult))
		if len(a.lossesBlockingCleanup()) > 0 != kept || kept && failed.Sub(losses[0].From).Abs() > time.Minute {
			t.Errorf("after %v of failures, the losses are %+v", failing, losses)
		}
		if !a.state.FirstStartFailedAt.IsZero() {
			t.Error("the next pass would report them again")
		}
	}
}

func TestARowThatMayHaveBeenUpdatedInAnUnreadBinlogIsNotDifferent(t *testing.T) {
	t.Parallel()
	for status, missing := range map[verify.Status]int64{verify.Different: 0, verify.Missing: 1} {
		p := &pass{Auditor: New(new(Options), nil, noLosses), reader: new(outboxread.Reader)}
		j := &passComparison{pass: p, result: &passResult{withoutInsert: map[rowID]bool{}}}
		j.recordUnreadBinlog("purged")
		err := j.classify(verify.Finding{Status: status, HasNoInsert: true}, false)
		if err != nil || j.result.missing != missing || j.result.unknown.rows != 1-missing {
			t.Errorf("for a row that is %s: %+v, %v", status, j.result, err)
		}
	}
}

func TestOtherTablesMakeThePositionsOfSkippedRowsUncertain(t *testing.T) {
	t.Parallel()
	rules := map[string]Fingerprint{"a.b": {Route: "r", Content: "c"}}
	a := New(&Options{Rules: rules}, nil, noLosses)
	a.state.Rules = rules
	a.Skipped(server + ":7#0")
	for table, certain := range map[string]bool{"a.b": true, "a.c": false} {
		today := map[string]Fingerprint{"a.b": rules["a.b"]}
		today[table] = rules["a.b"]
		if _, k := decodeState(a.State(), today, time.Now()); k.incompleteAt.IsZero() != certain {
			t.Errorf("with the table %s: %+v", table, k)
		}
	}
}

func TestAPolledTableThatWasUnreadableForAPassIsNotVerified(t *testing.T) {
	t.Parallel()
	var losses loss.List
	table := outboxread.Table{Name: catalog.TableName{Schema: "a", Name: "b"}}
	o := &Options{Deletes: true, Logger: slog.New(slog.DiscardHandler)}
	a := New(o, nil, auditing.Hooks{
		Losses: func() loss.List { return losses }, Save: func() {},
		Lost: func(l loss.Loss) { losses = losses.Add(l, time.Now()) },
	})
	a.tables = []status.AuditTable{{Covered: true}}
	passOver := func(readable bool) {
		p := &pass{Auditor: a, previous: a.state, began: time.Now()}
		if p.reader = (&outboxread.Reader{Tables: []outboxread.Table{table}}); readable {
			p.walks = []*tableWalk{{table: table, from: a.state.Cursors[table.Name.String()]}}
		}
		p.through = p.began
		p.commitProgress(new(passResult))
	}
	passOver(true)
	passOver(true)
	through := a.state.Through
	if st := a.Status(); !st.Verified {
		t.Fatalf("before: %+v", st)
	}
	passOver(false)
	passOver(true)
	if st := a.Status(); st.Verified || releasedThrough(a, table.Name).After(through) {
		t.Errorf("%+v, released through %v", st, releasedThrough(a, table.Name))
	}
}

func TestANewTableIsAuditedFromItsFirstSightDespiteARestart(t *testing.T) {
	t.Parallel()
	type rules = map[string]Fingerprint
	table := outboxread.Table{Name: catalog.TableName{Schema: "a", Name: "n"}}
	added := rules{"a.b": {"r", "c"}, "a.n": {"s", "d"}}
	a := New(&Options{Rules: added}, nil, noLosses)
	a.state.Rules = rules{"a.b": {"r", "c"}}
	p := &pass{Auditor: a, previous: a.state}
	p.storeNewCursors([]*tableWalk{{column: "id", table: table, last: "7"}})
	for _, today := range []rules{added, {"a.b": {"r", "c"}, "a.n": {"t", "e"}}} {
		restarted := New(&Options{Rules: today}, a.State(), noLosses)
		p = &pass{Auditor: restarted, previous: restarted.state}
		if c := p.previous.Cursors["a.n"]; c == nil || c.After != "7" || p.isNewTable(table) {
			t.Fatalf("the cursor is %+v", c)
		}
	}
}

func TestABinlogThatWasReplacedAfterAnEmptyPositionIsNotVerified(t *testing.T) {
	t.Parallel()
	moved := time.Now()
	a := New(new(Options), nil, auditing.Hooks{Losses: func() loss.List {
		return loss.List{{Reason: loss.OtherServer, To: moved}}
	}})
	for since, want := range map[time.Duration]int64{-time.Minute: 1, time.Minute: 0} {
		p := &pass{Auditor: a, reader: new(outboxread.Reader)}
		p.previous = state{Through: moved.Add(since), Position: new(gtid.Set)}
		if p.recordReplacedBinlog(); p.unchecked.rows != want {
			t.Errorf("with a pass %v after the move, the doubts are %+v", since, p.unchecked)
		}
	}
}

func TestAnUnreadBinlogHoldsBackTheDeletingOfATableThatWasNotRead(t *testing.T) {
	t.Parallel()
	for _, policy := range []outbox.Policy{{Action: outbox.Delete}, {Retention: time.Hour}, {}} {
		for _, from := range []*cursor{nil, {}} {
			table := outboxread.Table{Policy: policy}
			p := &pass{reader: &outboxread.Reader{Tables: []outboxread.Table{table}},
				walks: []*tableWalk{{table: table, from: from}}}
			if p.recordUnreadBinlog("purged"); (p.unchecked.blockingReason != "") != (policy.Deletes() && from == nil) {
				t.Errorf("%+v from %v: %+v", policy, from, p.unchecked)
			}
		}
	}
}

func TestARowThatIsCommittedDuringAPassIsLeftToTheNext(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		finding                   verify.Finding
		later, updated            bool
		checked, missing, pending int
	}{
		"its INSERT follows":       {finding: verify.Finding{HasNoInsert: true, Serial: 7}, later: true, pending: 1},
		"likewise, along a time":   {finding: verify.Finding{HasNoInsert: true}, later: true},
		"it has no INSERT":         {finding: verify.Finding{HasNoInsert: true, Serial: 7}, checked: 1, missing: 1},
		"its id is used again":     {later: true, checked: 1, missing: 1},
		"an UPDATE follows":        {finding: verify.Finding{TopicOrKeyChanged: true}, updated: true},
		"nothing explains its key": {finding: verify.Finding{TopicOrKeyChanged: true}, checked: 1, missing: 1},

		"an equal row has its record": {finding: verify.Finding{EqualRecordsAreTaken: true}, checked: 1, missing: 1},
		"likewise, and its INSERT follows": {
			finding: verify.Finding{EqualRecordsAreTaken: true, HasNoInsert: true, Serial: 7},
			later:   true, checked: 1, missing: 1,
		},
	} {
		f := c.finding
		f.Status, f.Table, f.ID = verify.Missing, "a.b", "7"
		id := rowID{f.Table, f.ID}
		o := &passResult{checked: 1, pending: map[string][]idRange{}, withoutInsert: map[rowID]bool{}}
		p := &pass{Auditor: New(new(Options), nil, noLosses)}
		j := &passComparison{pass: p, result: o, leftToNextPass: map[rowID]bool{id: c.later}, sawLaterUpdate: c.updated}
		err := j.classify(f, false)
		if err != nil || int(o.checked) != c.checked || int(o.missing) != c.missing || len(o.pending["a.b"]) != c.pending {
			t.Errorf("%s: %+v, %v", name, o, err)
		}
		if alarm := c.missing > 0; o.withoutInsert[id] != (alarm && f.HasNoInsert) ||
			o.hasChangedKey != (alarm && f.TopicOrKeyChanged) {
			t.Errorf("%s: the binlog is read ahead for %+v", name, o)
		}
		if f.EqualRecordsAreTaken && !o.needsReadAhead() {
			t.Errorf("%s: the binlog is not read ahead for the equal row", name)
		}
	}
}

// The time of a binlog row is from the server's clock, and on MariaDB it is the start of its statement.
func TestTheCommandOfALossReachesARowDatedJustBeforeItsPass(t *testing.T) {
	t.Parallel()
	now := time.Now()
	f := verify.Finding{Table: "a.b", Written: now.Add(-5 * time.Second)}
	var found passResult
	found.addMissing(f)
	found.unknown.addFinding(f)
	for _, l := range []loss.Loss{found.possibleLoss(now, now), found.unknown.possibleLoss(now, now)} {
		if !l.From.Equal(f.Written) {
			t.Errorf("the loss %s begins %v after its row", l.Reason, l.From.Sub(f.Written))
		}
	}
}

func TestTheCommandOfALossReachesADelayedRowWithoutATime(t *testing.T) {
	t.Parallel()
	table, now := outboxread.Table{Name: catalog.TableName{Schema: "a", Name: "b"}}, time.Now()
	p := &pass{walks: []*tableWalk{{table: table, from: &cursor{After: "7"}}}}
	for id, want := range map[uint64]time.Time{7: time.Unix(0, 0), 8: now} {
		var found passResult
		found.addMissing(p.withFallbackTime(verify.Finding{Table: "a.b", Serial: id}))
		if from := found.possibleLoss(now, now).From; !from.Equal(want) {
			t.Errorf("the loss of row %d begins at %v, want %v", id, from, want)
		}
	}
}

// releases and releasedThrough return the audit's progress as deleting sees it, which also asks for the open losses.
func releases(a *Auditor, id gtid.GTID) bool {
	return a.Releases(id) && !cleanup.OpenLosses(a.relay.Losses()).Hold(cleanup.Stored, &outbox.Policy{}, true)
}

func releasedThrough(a *Auditor, table catalog.TableName) time.Time {
	if cleanup.OpenLosses(a.relay.Losses()).Hold(cleanup.Expired, &outbox.Policy{}, true) {
		return time.Time{}
	}
	return a.ReleasedThrough(table)
}

func TestASkippedRowIsRememberedWhateverItsBinlogIsCalled(t *testing.T) {
	t.Parallel()
	for position, want := range map[string]bool{
		"binlog.000001:154#0": true, "db#1.000001:154#0": true, "snapshot:a.b:7#0": false,
	} {
		var skips skippedRows
		if skips.add(position, time.Now()); skips.positions[position] != want {
			t.Errorf("%s is remembered: %t", position, !want)
		}
	}
}
