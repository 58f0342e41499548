package afterpublish

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

func cleanOnce(t *testing.T, o *Options) *RetentionCleaner {
	t.Helper()
	c := NewRetentionCleaner(o)
	if err := c.cleanUntilDone(t.Context(), o.Rules); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestRetentionDeletesFromTheSecondThatARowIsExpiredAndAudited(t *testing.T) {
	for name, c := range map[string]struct {
		auditLag    time.Duration // zero without an audit
		clockChange string        // in seconds, for a DATETIME
		ages, want  string
		undated     int
	}{
		"the retention is an hour": {ages: "1,3599;2,3600;3,3601", want: "delete 2, 3"},
		"the audit is ahead":       {auditLag: time.Minute, ages: "1,3599;2,3600", want: "delete 2"},
		"the audit is behind":      {auditLag: 2 * time.Hour, ages: "1,7201;2,7202", want: "delete 2"},
		"the clocks went forward": {
			auditLag: 2 * time.Hour, clockChange: "3600", ages: "1,10801;2,10802", want: "delete 2",
		},
		"the clocks went back": {
			auditLag: 2 * time.Hour, clockChange: "-3600", ages: "1,7201;2,7202", want: "delete 2",
		},
		"some times are invalid": {ages: "1,NULL;2,-172800;3,-172799", undated: 2},
	} {
		simulate(t, name, func(t *testing.T) {
			o := options(outbox.Rule{Table: orders, Policy: retains})
			if c.auditLag > 0 {
				o.Audit = auditedThrough(time.Now().Add(-c.auditLag))
			}
			db := scripted(o)
			db.results[selectAges] = c.ages
			if c.clockChange != "" {
				db.results[selectColumns] = strings.ReplaceAll(db.results[selectColumns], "timestamp", "datetime")
				db.results[") - TIMESTAMPDIFF"] = c.clockChange
			}
			oldest := time.Now().Add(-max(time.Hour, c.auditLag) - markTimeTolerance)

			cleaner := cleanOnce(t, o)
			db.expectWrites(t, c.want)
			if got := cleaner.scans[orders].knownKeptRows().undated.rows; got != c.undated {
				t.Errorf("%d rows have no valid time, want %d", got, c.undated)
			}
			if got := cleaner.OldestWaiting(); !got.Equal(oldest) {
				t.Errorf("rows wait since %v, want %v", got, oldest)
			}
		})
	}
}

func TestRetentionRepeatsItsConditionsInTheDelete(t *testing.T) {
	const (
		expired    = "`published_at` > '1970-01-02' AND `published_at` <= NOW(6) - INTERVAL "
		dated      = "`published_at` BETWEEN '1970-01-02' AND NOW() + INTERVAL 2 DAY"
		notUpdated = " AND (`id` IN (9)) IS NOT TRUE"
	)
	archives := outbox.Policy{
		Action: outbox.Delete, Archive: catalog.TableName{Schema: "app", Name: "old"}, ArchiveRetention: time.Minute,
	}

	for table, c := range map[string]struct {
		policy             outbox.Policy
		ages, scan, remove string
	}{
		"o": {
			retains, "1,3600", "`status` = 1 AND (id > 5) IS NOT TRUE" + notUpdated,
			"`status` = 1 AND " + expired + "3600 SECOND" + notUpdated,
		},
		"old": {archives, "1,60;2,59", dated, dated + " AND " + expired + "60 SECOND"},
	} {
		simulate(t, table, func(t *testing.T) {
			o := options(outbox.Rule{Table: orders, Policy: c.policy})
			o.Audit = auditedBut{auditedThrough(time.Now().Add(-time.Minute)), "id > 5"}
			o.Updated = func() rowlist.List { return rowlist.List{{Table: "app.o", IDs: map[string]int64{"9": 1}}} }
			db := scripted(o)
			db.results[selectAges] = c.ages

			cleanOnce(t, o)
			if got := db.received(selectAges); len(got) != 1 || !strings.Contains(got[0], "WHERE "+c.scan+" AND TRUE") {
				t.Errorf("the scans are %q, want the condition %s", got, c.scan)
			}
			want := fmt.Sprintf("DELETE `app`.`%s` FROM `app`.`%[1]s` FORCE INDEX (PRIMARY) "+
				"WHERE `id` IN (1) AND %s AND ISNULL(`kind`) IN (0, 1)", table, c.remove)
			if got := db.received("DELETE"); !slices.Equal(got, []string{want}) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestRetentionKeepsRowsThatMatchNoRuleOfTheirTime(t *testing.T) {
	type conditions = map[string][]string
	kind := func(value string) conditions { return conditions{"kind": {value}} }

	// The earlier rule was in use from 7,000 to 5,000 seconds ago. Rows 3 and 4 are just within its slack.
	const rows = "1,7,1,NULL,9000;2,8,1,NULL,4939;3,8,1,NULL,4940;4,8,1,NULL,7060;5,8,1,NULL,7061"
	for name, c := range map[string]struct {
		present conditions
		earlier outbox.Rule
		want    string
	}{
		"an earlier rule matches": {kind("7"), outbox.Rule{Table: orders, When: kind("8")}, "delete 1, 3, 4"},
		"it was for another table": {
			kind("7"), outbox.Rule{Table: catalog.TableName{Schema: "app", Name: "p"}}, "delete 1",
		},
		"its column was dropped": {
			kind("7"), outbox.Rule{Table: orders, When: conditions{"gone": {"8"}}}, "delete 1",
		},
		"marking changes the column":    {conditions{"status": {"0"}}, outbox.Rule{Table: orders}, "delete 1, 2, 3, 4, 5"},
		"the present rule does not fit": {conditions{"gone": {"7"}}, outbox.Rule{Table: orders}, ""},
	} {
		simulate(t, name, func(t *testing.T) {
			o, now := options(outbox.Rule{Table: orders, When: c.present, Policy: retains}), time.Now()
			o.Earlier = []EarlierRules{{outbox.Rules{c.earlier}, now.Add(-7000 * time.Second), now.Add(-5000 * time.Second)}}
			db := scripted(o)
			db.results[selectAges], db.results[selectRows] = "1,9000;2,4939;3,4940;4,7060;5,7061", rows

			if err := NewRetentionCleaner(o).cleanUntilDone(t.Context(), o.Rules); (err != nil) != (c.want == "") {
				t.Errorf("the error is %v", err)
			}
			db.expectWrites(t, c.want)
		})
	}
}

// missingTopic is a survey that first missed the topic t7 at a time.
type missingTopic time.Time

func (m missingTopic) Surveyed(since time.Time) (confirmed, lacks bool) {
	return true, time.Time(m).After(since)
}

func (missingTopic) Absent(topic string) bool { return topic == "t7" }

func TestRetentionKeepsRowsWhoseTopicIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := func(topic string) router.Options {
			return router.Options{Rules: []router.Rule{{Table: "app.o", Topic: topic}}}
		}
		o, changed := options(outbox.Rule{Table: orders, Policy: retains}), time.Now().Add(-5000*time.Second)
		o.Topics, o.Eras = missingTopic(time.Now()),
			[]cleanup.RulePeriod{{Routes: to("u")}, {Routes: to("t{kind}"), Until: changed}}
		db := scripted(o)
		db.results[selectAges] = "1,4940;2,4939;3,9000;4,9000"
		db.results[selectRows] = "1,7,1,NULL,4940;2,7,1,NULL,4939;3,8,1,NULL,9000;4,7,1,NULL,NULL"

		c := cleanOnce(t, o)
		db.expectWrites(t, "delete 2, 3")
		if got := c.OldestWaiting(); !got.IsZero() {
			t.Errorf("rows wait only since %v, so the topic of the kept rows could be retired", got)
		}

		// The DELETE that the operator is offered must not reach the rows of other topics or of later rules.
		want := fmt.Sprintf("AND `kind` = 7 AND TIMESTAMPDIFF(SECOND, `published_at`, NOW(6)) >= UNIX_TIMESTAMP() - %d",
			changed.Unix()+63)
		if got := c.Problems(); len(got) != 1 || got[0].Rows.Count != 2 || !strings.Contains(got[0].Line(), want) {
			t.Errorf("the problems are %+v, want the condition %s", got, want)
		}
	})
}

func TestRetentionScansOnlyWhileItMayDelete(t *testing.T) {
	for name, c := range map[string]struct {
		world world
		scans int
		want  string
	}{
		"all is well":                 {world{}, 2, "delete 1; delete 1"},
		"the relay is paused":         {world{paused: true}, 0, ""},
		"a loss is open":              {world{lost: true}, 0, ""},
		"updated rows are not listed": {world{updated: true}, 2, ""},
	} {
		simulate(t, name, func(t *testing.T) {
			o := c.world.options(retains)
			db, cleaner := scripted(o), NewRetentionCleaner(o)
			db.results[selectAges] = "1,3600"
			ctx, cancel := context.WithTimeout(t.Context(), maxRunInterval+time.Second)
			defer cancel()

			cleaner.Run(ctx, func() bool { return !c.world.paused })
			db.expectWrites(t, c.want)
			if scans := db.received(selectAges); len(scans) != c.scans || strings.Contains(fmt.Sprint(scans), "IS NOT TRUE") {
				t.Errorf("the scans are %q, want %d", scans, c.scans)
			}
		})
	}
}

func TestWithoutAStatusThePublishingTimeMustFitTheCreationTime(t *testing.T) {
	const notEarly = " > `at` + INTERVAL 54000 SECOND) IS NOT TRUE"
	for name, c := range map[string]struct {
		change func(*Table)
		want   string
	}{
		"it is a DATETIME": {func(*Table) {}, " AND (`created_at`" + notEarly},
		"it has Unix seconds": {
			func(o *Table) { o.Columns[0].Type = event.ColumnLong }, " AND (FROM_UNIXTIME(`created_at`)" + notEarly,
		},
		"it is a text":  {func(o *Table) { o.Columns[0].Type = event.ColumnVarchar }, ""},
		"it is missing": {func(o *Table) { o.Columns = nil }, ""},
		"it is not used": {
			func(o *Table) { o.Policy.CreatedAt, o.Columns[0].Name = outbox.Unused, outbox.Unused }, "",
		},
		"marking changes it": {func(o *Table) { o.Touched = []*event.Column{&o.Columns[0]} }, ""},
		"there is a status":  {func(o *Table) { o.Status = &event.Column{} }, ""},
	} {
		table := tableWith(retains)
		table.Columns = []event.Column{{Name: "created_at", Type: event.ColumnDatetime}}
		table.PublishedAt = &event.Column{Name: "at"}
		c.change(table)

		if got, want := table.validPublishedAtSQL(), "`at` > '1970-01-02'"+c.want; got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestASharedArchiveKeepsRowsForTheLongestRetention(t *testing.T) {
	for _, c := range []struct {
		first, second time.Duration
		archive       string // of the second table
		foldCase      bool
		want          []time.Duration
	}{
		{1, 2, "old", false, []time.Duration{2}},
		{2, 1, "old", false, []time.Duration{2}},
		{0, 1, "old", false, nil},
		{1, 0, "old", false, nil},
		{1, 2, "OLD", true, []time.Duration{2}},
		{1, 2, "OLD", false, []time.Duration{1, 2}},
		{1, 2, "b", false, []time.Duration{1}},
		{1, 2, "", false, []time.Duration{1}},
	} {
		named := func(name string) catalog.TableName { return catalog.TableName{Schema: "app", Name: name} }
		rules := outbox.Rules{
			{Table: named("a"), Policy: outbox.Policy{Archive: named("old"), ArchiveRetention: c.first}},
			{Table: named("b"), Policy: outbox.Policy{Archive: named(c.archive), ArchiveRetention: c.second}},
		}

		var got []time.Duration
		for _, to := range retentionTargets(rules, []catalog.TableName{named("a"), named("b")}, c.foldCase) {
			got = append(got, to.retention)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%+v: the retentions are %v", c, got)
		}
	}
}

func TestRetentionDeletesNothingWithoutAReliableAge(t *testing.T) {
	archives := outbox.Policy{
		Action: outbox.Delete, Archive: catalog.TableName{Schema: "app", Name: "old"}, ArchiveRetention: time.Minute,
	}
	for name, c := range map[string]struct {
		policy   outbox.Policy
		table    string
		from, to string // how the description of that table differs
	}{
		"a change of the clocks is unknown": {retains, "o", "timestamp", "datetime"},
		"the table has no time":             {archives, "o", "published_at", "other"},
		"the archive has no time":           {archives, "old", "published_at", "other"},
		"the archive has a number instead":  {archives, "old", "timestamp", "int"},
	} {
		simulate(t, name, func(t *testing.T) {
			o := new(world).options(c.policy)
			db := scripted(o)
			db.results[selectAges], db.failures[") - TIMESTAMPDIFF"] = "1,9000", mysqlconn.CodeUnknown
			byTable := map[string]string{"SHOW FULL COLUMNS": "COLUMNS FROM `app`.`%s`", selectColumns: "x'%x' THEN"}
			for all, one := range byTable {
				columns := db.results[all]
				delete(db.results, all)
				db.results[fmt.Sprintf(one, "o")], db.results[fmt.Sprintf(one, "old")] = columns, columns
				db.results[fmt.Sprintf(one, c.table)] = strings.ReplaceAll(columns, c.from, c.to)
			}

			if err := NewRetentionCleaner(o).cleanUntilDone(t.Context(), o.Rules); err == nil {
				t.Error("the pass reports no error")
			}
			db.expectWrites(t, "")
		})
	}
}

func TestARetentionBatchEndsAtItsLimits(t *testing.T) {
	for rate, want := range map[int]int{0: maxScanRows, 2: 2} {
		synctest.Test(t, func(t *testing.T) {
			o := new(world).options(outbox.Policy{Action: outbox.Mark, Retention: time.Hour, RetentionRate: rate})
			db, cleaner := scripted(o), NewRetentionCleaner(o)
			db.results[selectAges] = strings.Repeat(";1,3600", maxScanRows)[1:]
			db.failures["DELETE `"] = mysqlconn.CodeLockWaitTimeout
			s := retentionTurn{retentionScan: &retentionScan{dueBefore: time.Now()},
				c: cleaner, w: cleaner.task.newWriter(cleanup.Expired)}
			defer s.w.close()
			must(s.w.withTable(t.Context(), orders, func(table *Table) error { s.t = table; return nil }))

			b := must(s.readBatch(t.Context()))
			if len(b.expired) != want || b.last == nil {
				t.Errorf("rate %d: the batch has %d rows, want %d, and ends at %v", rate, len(b.expired), want, b.last)
			}
			_, _, err := s.deleteRows(t.Context(), b.expired)
			if got := len(db.received("DELETE")); err != nil || got != min(2*want-1, maxLockWaits) {
				t.Errorf("rate %d: %d statements have waited for a lock, and the error is %v", rate, got, err)
			}

			s.recordScanEnd(false)
			s.keptLastScan = s.keptSoFar
			if s.recordScanEnd(true); !s.oldestWaiting.IsZero() {
				t.Errorf("rate %d: unseen or locked rows no longer count as waiting", rate)
			}
		})
	}
}

func TestTheOfferedDeleteSparesYoungRowsAndThoseOfOtherPrograms(t *testing.T) {
	const now = 946684800 // where the simulated clock starts
	for name, c := range map[string]struct {
		route     string
		era       *cleanup.RulePeriod
		unmatched int
		want      string
	}{
		"the route is known":         {"`kind` = 7", &cleanup.RulePeriod{}, 1, fmt.Sprintf("() - %d LIMIT", now+1)},
		"the route is unknown":       {"", nil, 0, fmt.Sprintf("() - %d LIMIT", now+1-3600)},
		"a row also matches no rule": {"", nil, 1, "WHERE `id` = 1 LIMIT"},
	} {
		simulate(t, name, func(t *testing.T) {
			s := retentionTurn{retentionScan: &retentionScan{keptLastScan: keptRows{unmatched: c.unmatched}},
				t: tableWith(retains)}
			s.t.Key, s.t.PublishedAt = []*event.Column{{Name: "id"}}, &event.Column{Name: "at"}
			s.keptLastScan.absentTopic.add(s.t, &row{Key: []string{"1"}}, &topicAbsence{period: c.era},
				func() string { return c.route })

			if p := s.absentTopicProblem(); !strings.Contains(p.Line(), c.want) {
				t.Errorf("got %s, want %s", p.Line(), c.want)
			}
		})
	}
}

func TestRetentionMatchesNoRowsWhileTheTableChanges(t *testing.T) {
	for name, change := range map[string]func(*scriptedServer, *Table){
		"it is dropped":       func(db *scriptedServer, _ *Table) { db.failures["SHOW FULL"] = mysqlconn.CodeNoTable },
		"it has a new column": func(_ *scriptedServer, known *Table) { known.Columns = known.Columns[:3] },
	} {
		simulate(t, name, func(t *testing.T) {
			o := options(outbox.Rule{Table: orders, When: map[string][]string{"kind": {"7"}}, Policy: retains})
			db, w := scripted(o), newWriter(o)
			defer w.close()
			db.results[selectRows] = "1,7,1,NULL,9000"
			must(w.withTable(t.Context(), orders, func(known *Table) error { change(db, known); return nil }))
			filter := newRuleFilter(w, w.tables[orders])
			defer filter.close()

			if rows, err := filter.matchingRows(t.Context(), []*row{{Key: []string{"1"}}}, nil); err == nil || rows != nil {
				t.Errorf("got %d rows and the error %v", len(rows), err)
			}
		})
	}
}

func TestARecentRuleDoesNotMatchARowOfUnknownAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := options(outbox.Rule{Table: orders, When: map[string][]string{"kind": {"7"}}, Policy: retains})
		o.Earlier = []EarlierRules{{Rules: outbox.Rules{{Table: orders}}, Until: time.Now()}}
		db := scripted(o)
		db.results[selectAges], db.results[selectRows] = "1,9000;2,9000", "1,8,1,NULL,NULL;2,8,1,NULL,9000"

		cleanOnce(t, o)
		db.expectWrites(t, "delete 2")
	})
}
