package afterpublish

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// batchOf returns a batch of rows that are identified by their id.
func batchOf(rows ...*binlog.Row) *batch {
	b := newBatch(insertedColumns)
	for _, r := range rows {
		b.Rows = append(b.Rows, new(rowIdentifier).identify(r, b.Key))
	}
	return b
}

func writeAcknowledged(t *testing.T, o *Options, b *batch) (changed bool, err error) {
	w := (&retryingTask{o: o}).newWriter(cleanup.Acknowledged)
	defer w.close()
	changed, _, err = w.markOrDelete(t.Context(), b)
	return changed, err
}

func TestARowIsWrittenAsItsPolicyAndOutcomeAllow(t *testing.T) {
	const constraint, denied = 3819, mysqlconn.CodeTableDenied
	noOutcome := outbox.Policy{Action: outbox.Delete, Columns: outbox.Columns{Status: "none", PublishedAt: "none"}}
	archives := outbox.Policy{Action: outbox.Delete, Archive: catalog.TableName{Schema: "app", Name: "old"}}

	for name, c := range map[string]struct {
		policy                  outbox.Policy
		failure, key, remaining string
		deleteCode, updateCode  uint16
		want                    string
		changed, fails          bool
	}{
		"there is no action":            {},
		"it is marked":                  {policy: retains, want: "mark 1"},
		"it is deleted":                 {policy: deletesAtOnce, want: "delete 1"},
		"it is archived first":          {policy: archives, want: "archive 1; delete 1"},
		"it has failed":                 {policy: deletesAtOnce, failure: "bad", want: "fail 1"},
		"no column records its failure": {policy: noOutcome, failure: "bad"},
		"the primary key has changed":   {policy: deletesAtOnce, key: "kind", changed: true},
		"its values have changed":       {policy: deletesAtOnce, remaining: "0", want: "delete 1; delete 1", changed: true},
		"the DELETE has no effect":      {policy: deletesAtOnce, remaining: "1", want: "delete 1; delete 1", fails: true},
		"the DELETE is refused":         {policy: deletesAtOnce, deleteCode: constraint, want: "delete 1; mark 1"},
		"it cannot be marked instead":   {policy: noOutcome, deleteCode: constraint, want: "delete 1"},
		"the DELETE is denied":          {policy: deletesAtOnce, deleteCode: denied, want: "delete 1", fails: true},
		"the mark is refused":           {policy: retains, updateCode: constraint, want: "mark 1", fails: true},
		"the failure is refused": {
			policy: deletesAtOnce, failure: "bad", updateCode: constraint, want: "fail 1", fails: true,
		},
	} {
		simulate(t, name, func(t *testing.T) {
			o, b := new(world).options(c.policy), batchOf(insertedRow(1, 7))
			b.Rows[0].Failure, b.Key[0] = c.failure, cmp.Or(c.key, "id")
			db := scripted(o)
			db.failures = map[string]uint16{"DELETE `": c.deleteCode, "UPDATE `": c.updateCode}
			maps.DeleteFunc(db.failures, func(_ string, code uint16) bool { return code == 0 })
			if c.remaining != "" {
				db.results[selectRemaining] = c.remaining
			}

			if changed, err := writeAcknowledged(t, o, b); changed != c.changed || (err != nil) != c.fails {
				t.Errorf("the row has changed: %t, and the error is %v", changed, err)
			}
			db.expectWrites(t, c.want)
		})
	}
}

func TestAWriteComparesTheRowWithWhatWasPublished(t *testing.T) {
	const idWeight, kindWeight = 324_032, 324_032 * 324_032 % (1<<19 - 1)
	sum := func(text string) int64 { return int64(crc32.ChecksumIEEE([]byte(text))) }
	onlyID := fmt.Sprintf("IFNULL(CRC32(`id`), 1 << 32) * %d IN (%d)", idWeight, idWeight*sum("1"))
	both := func(kind int64) string {
		return fmt.Sprintf("(IFNULL(CRC32(`id`), 1 << 32) * %d + IFNULL(CRC32(`kind`), 1 << 32) * %d) IN (%d)",
			idWeight, kindWeight, idWeight*sum("1")+kindWeight*kind)
	}

	for name, c := range map[string]struct {
		policy outbox.Policy
		kind   event.CellState
		form   string
		want   string
	}{
		"a DELETE spares updated rows": {
			deletesAtOnce, event.CellValue, "integer", both(sum("7")) + " AND (`id` IN (9)) IS NOT TRUE",
		},
		"an UPDATE spares marked rows": {
			retains, event.CellValue, "integer", "(`status` = 1) IS NOT TRUE AND " + both(sum("7")),
		},
		"a value is NULL":    {deletesAtOnce, event.CellNull, "integer", both(1 << 32)},
		"a value is unknown": {deletesAtOnce, event.CellAbsent, "integer", onlyID},
		"a type has changed": {deletesAtOnce, event.CellValue, "text", onlyID},
	} {
		simulate(t, name, func(t *testing.T) {
			o, r := new(world).options(c.policy), insertedRow(1, 7)
			o.Updated = func() rowlist.List { return rowlist.List{{Table: "app.o", IDs: map[string]int64{"9": 1}}} }
			r.Cells[1].State = c.kind
			db, b := scripted(o), batchOf(r)
			b.Columns[1].Format = c.form

			must(writeAcknowledged(t, o, b))
			got := append(db.received("DELETE"), db.received("UPDATE")...)
			if len(got) != 1 || !strings.Contains(got[0], "WHERE `id` IN (1) AND "+c.want) {
				t.Errorf("the statements are %q, want the condition %s", got, c.want)
			}
		})
	}
}

func TestAnUnknownValueDoesNotWeakenTheComparisonOfOtherRows(t *testing.T) {
	b := batchOf(insertedRow(1, 7), insertedRow(2, 7), insertedRow(3, 8))
	b.Rows[0].Checksums[1], b.Rows[2].Checksums[1] = checksumUnknown, checksumUnknown
	if groups := b.statementGroups(); len(groups) != 2 || !slices.Equal(groups[1], b.Rows[1:2]) {
		t.Errorf("the groups are %v, want the second row alone", groups)
	}
}

func TestOnlyAnUnprintableValueLosesItsChecksum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := new(world).options(deletesAtOnce)
		db := scripted(o)
		db.failures["CRC32(`id`)"] = mysqlconn.CodePacketOverflow
		db.results["`id` IS NOT NULL"] = "1"

		must(writeAcknowledged(t, o, batchOf(insertedRow(1, 7))))
		if got := db.received("DELETE"); len(got) != 2 || !strings.Contains(got[1], "CRC32(`kind`)") {
			t.Errorf("the statements are %q, want a second one that still compares the kind", got)
		}
	})
}

func TestAWriteIsProvenOnlyByAFullCount(t *testing.T) {
	for _, c := range []struct {
		deletes   bool
		changed   int
		sinceRead time.Duration
		want      bool
	}{{true, 2, time.Hour, true}, {true, 1, 0, false}, {false, 2, time.Second - 1, true}, {false, 2, time.Second, false}} {
		if got := (groupWrite{deletes: c.deletes}).isConfirmedByCount(c.changed, 2, c.sinceRead); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestABatchWaitsUntilALossIsResolved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		o := w.options(deletesAtOnce)
		db, facts, asked := scripted(o), o.Process, 0
		o.Process = func() cleanup.ProcessFacts {
			db.expectWrites(t, "")
			asked++
			w.lost = asked <= 2
			return facts()
		}
		b := batchOf(insertedRow(1, 7))
		b.gateFacts = cleanup.RowFacts{Due: cleanup.Met, Audited: cleanup.Met}
		writer := (&retryingTask{o: o}).newWriter(cleanup.Stored)
		defer writer.close()

		if _, _, err := writer.markOrDelete(t.Context(), b); err != nil || asked != 3 {
			t.Errorf("the batch has asked %d times, want 3; the error is %v", asked, err)
		}
		db.expectWrites(t, "delete 1")
	})
}

func TestARepairNeverDeletesAndADeleterNeverMarks(t *testing.T) {
	for name, c := range map[string]struct {
		policy  outbox.Policy
		deleter bool
		want    string
	}{
		"a repair marks":           {retains, false, "mark 1"},
		"a repair does not delete": {deletesAtOnce, false, ""},
		"a deleter deletes":        {deletesAtOnce, true, "delete 1"},
		"a deleter does not mark":  {retains, true, ""},
	} {
		simulate(t, name, func(t *testing.T) {
			o := options(outbox.Rule{Table: orders, Policy: c.policy})
			db, rows := scripted(o), NewMarkQueue(o, false)
			db.results["SELECT COUNT(*)"] = "0"
			if c.deleter {
				rows = NewDeleteQueue(o, false, cleanup.ReadBack, time.Now())
			}
			defer rows.Close()

			rows.Add(t.Context(), orders, insertedRow(1, 7))
			if err := rows.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
			db.expectWrites(t, c.want)
		})
	}
}

func TestUpdatedRowsAreLeftOutByTheirKey(t *testing.T) {
	table := tableWith(retains)
	table.Columns = append(slices.Clone(insertedColumns.Columns),
		event.Column{Name: "uuid", Type: event.ColumnString, Collation: event.CollationBinary})

	for name, c := range map[string]struct {
		key      []string
		id, want string
	}{
		"the key is the id":          {nil, "5", " AND (`id` IN (5)) IS NOT TRUE"},
		"the id was a text":          {nil, "a", " AND (`id` IN (_utf8mb4 x'61')) IS NOT TRUE"},
		"the key is binary":          {[]string{"uuid"}, "ab-cd", " AND (`uuid` IN (x'abcd')) IS NOT TRUE"},
		"the key was renamed":        {[]string{"gone"}, "5", " AND FALSE"},
		"the key has another length": {nil, loss.ID("5", "6"), " AND FALSE"},
	} {
		if got := table.exceptListed(&rowlist.TableRows{Key: c.key, IDs: map[string]int64{c.id: 1}}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	if got := table.exceptListed(&rowlist.TableRows{}); got != "" {
		t.Errorf("without ids: got %q", got)
	}
}

// renamedToP reports that every table is now app.p.
type renamedToP struct {
	Renames
	awaited bool
}

func (r renamedToP) RenamedTo(catalog.TableName) (catalog.TableName, bool) {
	return catalog.TableName{Schema: "app", Name: "p"}, r.awaited
}

func TestRowsAreDeletedFromTheTableThatHasThemAfterARename(t *testing.T) {
	for name, c := range map[string]struct {
		rule            string
		exists, awaited bool
		want            string
	}{
		"the rule has followed":      {rule: "p", exists: true, want: "`app`.`p`"},
		"a copy has got the name":    {rule: "o", exists: true, want: "`app`.`o`"},
		"the rule has yet to follow": {rule: "o"},
		"the rename was expected":    {rule: "o", awaited: true, want: "`app`.`p`"},
		"the rule has a pattern":     {rule: "o%", want: "`app`.`p`"},
	} {
		simulate(t, name, func(t *testing.T) {
			o := options(outbox.Rule{Table: catalog.TableName{Schema: "app", Name: c.rule}, Policy: deletesAtOnce})
			o.Renames = renamedToP{awaited: c.awaited}
			db := scripted(o)
			if !c.exists {
				db.failures["`app`.`o`"] = mysqlconn.CodeNoTable
			}

			_, err := writeAcknowledged(t, o, batchOf(insertedRow(1, 7)))
			var got string
			for _, statement := range db.received("DELETE") {
				got += strings.Fields(statement)[1]
			}
			if got != c.want || (err != nil) != (c.want == "") {
				t.Errorf("deleted from %q, want %q; the error is %v", got, c.want, err)
			}
			if action := o.policyOf(orders, false).Action; action != outbox.Delete {
				t.Errorf("the rows of the old name have the action %d", action)
			}
		})
	}
}

func TestARangeCoversOnlyTheKeysOfItsBatch(t *testing.T) {
	const minRun = rowscan.MinRun
	for name, c := range map[string]struct {
		run           int // the keys begin with 1, 2 and so on up to this number
		then          string
		text, twoPart bool
		want          string // empty if each key is listed
	}{
		"the run is just long enough": {run: minRun, want: "(`id` BETWEEN 1 AND 31 OR `id` IN (32))"},
		"one key is missing after it": {run: minRun, then: "34", want: "(`id` BETWEEN 1 AND 31 OR `id` IN (32, 34))"},
		"the run is too short":        {run: minRun - 1, then: "33"},
		"a key is unknown":            {run: minRun, then: "NULL"},
		"the key is no integer":       {run: minRun, text: true},
		"the key has two columns":     {run: minRun, twoPart: true},
	} {
		table, key := tableWith(retains), []string{"id"}
		table.Key = []*event.Column{{Name: "id", Type: event.ColumnLong}}
		if c.text {
			table.Key[0].Type = event.ColumnVarchar
		}
		if c.twoPart {
			key = append(key, "kind")
		}
		var rows []*row
		for n := range c.run {
			rows = append(rows, &row{Key: []string{strconv.Itoa(n + 1), "7"}})
		}
		if c.then != "" {
			rows = append(rows, &row{Key: []string{c.then}})
		}

		got, want := table.keyRanges(key, rows), cmp.Or(c.want, keyIn(key, rows))
		if got != want && got != "("+want+")" {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestTheKeyAndTheColumnsOfTheRecordAreAlwaysCompared(t *testing.T) {
	for name, c := range map[string]struct {
		policy      outbox.Policy
		value, want string
	}{
		"there is no delay":     {deletesAtOnce, "{kind}", "m n kind"},
		"there is a delay":      {delays, "{kind}", "m n kind created_at"},
		"the rule does not fit": {delays, "{gone}", "m n kind created_at note"},
	} {
		r := &binlog.Row{Table: &event.Table{Schema: "app", Name: "o", HasNames: true, HasSigns: true}}
		for i, column := range []string{"m", "n", "kind", "created_at", "note"} {
			r.Table.Columns = append(r.Table.Columns, event.Column{Name: column, Type: event.ColumnTiny, PrimaryKey: i < 2})
			r.Cells = append(r.Cells, event.Cell{State: event.CellValue, Raw: []byte{1}})
		}
		o, b, table := new(world).options(c.policy), newBatch(r.Table), tableWith(c.policy)
		rule := router.Rule{Table: "app.o", Preset: "none", Topic: "t", Key: "k", Value: c.value}
		o.Routes = &router.Options{Rules: []router.Rule{rule}}
		o.limitToRecordColumns(b)
		rows := []*row{(&rowIdentifier{columns: b.Columns}).identify(r, b.Key)}

		var compared []string
		for _, column := range r.Table.Columns {
			if table.Stable = []*event.Column{&column}; b.unchangedSQL(table, rows) != "TRUE" {
				compared = append(compared, column.Name)
			}
		}
		if got := strings.Join(compared, " "); got != c.want {
			t.Errorf("%s: compared %q, want %q", name, got, c.want)
		}
	}
}

func TestAKeyWithoutAChecksumStillIdentifiesItsRow(t *testing.T) {
	columns := &event.Table{Columns: []event.Column{{Name: "id", Type: event.ColumnYear, PrimaryKey: true}}}
	b, table := newBatch(columns), tableWith(retains)
	table.Stable = []*event.Column{&columns.Columns[0]}

	r := (&rowIdentifier{columns: b.Columns}).identify(
		&binlog.Row{Table: columns, Cells: insertedRow(1, 0).Cells[:1]}, b.Key)
	if unchanged := b.unchangedSQL(table, []*row{r}); r.Key[0] != "1901" || unchanged != "TRUE" {
		t.Errorf("the key is %v, and the condition is %s", r.Key, unchanged)
	}
}

func TestADelayedDeleteKeepsRowsWhoseTopicIsGone(t *testing.T) {
	for name, c := range map[string]struct {
		table, writtenAs string
		want             string
	}{
		"the rule has the present name": {"app.o", "before", "delete 2"},
		"the rule has the former name":  {"app.before", "before", "delete 2"},
		"no rule names the table":       {"app.other", "o", ""},
	} {
		simulate(t, name, func(t *testing.T) {
			o, now := new(world).options(delays), time.Now()
			o.Topics, o.Eras = missingTopic(now), []cleanup.RulePeriod{
				{Routes: router.Options{Rules: []router.Rule{{Table: c.table, Topic: "t{kind}"}}}},
				{Routes: router.Options{Rules: []router.Rule{{Table: c.table, Topic: "t7"}}}, Until: now.Add(-1)},
			}
			db, b := scripted(o), batchOf(insertedRow(1, 7), insertedRow(2, 8))
			db.results[selectRows] = "1,7,0,NULL;2,8,0,NULL"
			b.Table.Name, b.firstCommit, b.gateFacts = c.writtenAs, now, cleanup.RowFacts{Due: cleanup.Met, Audited: cleanup.Met}
			w := (&retryingTask{o: o}).newWriter(cleanup.Stored)
			defer w.close()

			must(w.withTable(t.Context(), orders, func(table *Table) error {
				_, err := w.deleteGroup(t.Context(), table, b, b.Rows)
				return err
			}))
			db.expectWrites(t, c.want)
		})
	}
}

func TestARedriveTakesPendingRowsOnlyIfNoColumnRecordsAFailure(t *testing.T) {
	for name, c := range map[string]struct {
		failed         string
		polling, swept bool
		want           string
	}{
		"a status records failures":       {want: "`status` = 2"},
		"no status records them":          {failed: outbox.Unused, want: "`status` = 0"},
		"pending rows are yet to be read": {failed: outbox.Unused, polling: true, want: "FALSE"},
		"rows are left to the sweeper":    {swept: true},
	} {
		simulate(t, name, func(t *testing.T) {
			o := new(world).options(outbox.Policy{Action: outbox.Delete, Swept: c.swept})
			o.Rules[0].Policy.Values.Failed = c.failed
			db, rows := scripted(o), NewFailedRows(o, c.polling)
			defer rows.Close()
			for _, table := range must(rows.Tables(t.Context())) {
				if err := rows.Each(t.Context(), table, nil); err != nil {
					t.Fatal(err)
				}
			}

			_, where, _ := strings.Cut(strings.Join(db.received(selectAges), ""), " WHERE ")
			if got, _, _ := strings.Cut(where, " ORDER BY"); got != c.want {
				t.Errorf("the condition is %q, want %q", got, c.want)
			}
		})
	}
}

func TestAWriterLeavesAServerThatItsAddressNoLongerLeadsTo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := new(world).options(retains)
		db, w := scripted(o), newWriter(o)
		defer w.close()

		for _, instance := range []int{1, 1, 2, 2} {
			db.mu.Lock()
			db.results["@@hostname"] = strconv.Itoa(instance)
			db.mu.Unlock()
			elapse(mysqlconn.MoveInterval)

			err := w.withConnection(t.Context(), func() error { return nil })
			if sessions := len(db.received("SELECT @@lower_case_table_names")); err != nil || sessions != instance {
				t.Errorf("the writer has opened %d sessions, want %d; the error is %v", sessions, instance, err)
			}
		}
	})
}

func TestARowThatItsRuleNowRejectsMayBeOfALaterRulesTopic(t *testing.T) {
	o, table, r := options(), tableWith(retains), insertedRow(1, 7)
	table.Columns, r.Cells[1].State = insertedColumns.Columns, event.CellAbsent
	o.Eras = []cleanup.RulePeriod{{Routes: router.Options{Rules: []router.Rule{
		{Table: "app.o", Topic: "u", When: map[string][]string{"kind": {"8"}}}, {Table: "app.o", Topic: "t7"},
	}}}}

	got := o.newTopicRules(table, orders, r.Table).findAbsentTopic(r.Cells, time.Now(), missingTopic{}.Absent)
	if got == nil || got.topic != "t7" {
		t.Errorf("the row is kept for %+v, want the topic t7", got)
	}
}
