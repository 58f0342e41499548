package afterpublish

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

var toOld = catalog.TableName{Schema: "{schema}", Name: "old"}

// cleanAndReport runs one pass and checks that the warning has each of the texts, or that there is none.
func (x *fixture) cleanAndReport(texts ...string) tableGauges {
	x.t.Helper()
	c := NewRetentionCleaner(x.o)
	_ = c.cleanUntilDone(x.t.Context(), x.o.Rules)
	if err := cmp.Or(c.Err(), c.tableErrors.Err(1)); len(texts) == 0 && err != nil {
		x.t.Fatal(err)
	}
	for _, text := range texts {
		if got := fmt.Sprint(cmp.Or(c.Err(), c.tableErrors.Err(1))); !strings.Contains(got, text) {
			x.t.Errorf("the warning is %q, want %q in it", got, text)
		}
	}
	return x.o.Metrics.retention.byLabel()[x.o.Rules[0].Table.String()]
}

func TestRetentionKeepsRowsWithoutAValidTime(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ columns, rows, kept string }{
		"zero times beside a status": {
			"status CHAR(9), published_at DATETIME, created_at DATETIME",
			"('0001-01-01', NULL), ('0000-00-00', NULL), ('1970-01-01', NULL), (NULL, NULL), ('9999-12-31', NULL), " +
				"('2020-01-01', NOW())", "1,2,3,4,5",
		},
		"before its creation": {
			"published_at DATETIME, created_at DATETIME(6)",
			"('2000-01-01', NOW()), ('2020-01-01 10:00', '2020-01-02 10:00'), ('2020-01-01', '2020-01-01 00:00:00.4'), " +
				"('2020-01-01', NULL), ('2020-01-01', '0000-00-00')", "1,2",
		},
		"not because the application writes its local time": {
			"published_at DATETIME, created_at DATETIME",
			"('2000-01-01', NOW()), ('2020-01-01', '2020-01-01 01:00'), ('2020-01-01', '2020-01-01 14:00')", "1",
		},
		"before a TIMESTAMP": {
			"published_at DATETIME, created_at TIMESTAMP NULL", "('2000-01-01', NOW()), ('2020-01-01', '2020-01-01')", "1",
		},
		"before Unix seconds": {
			"published_at TIMESTAMP NULL, created_at INT", "('2000-01-01', 1600000000), ('2021-01-01', 1600000000)", "1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, sandbox.SharedMySQL(t), "id INT AUTO_INCREMENT PRIMARY KEY, "+c.columns,
				outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
			x.exec("INSERT IGNORE INTO o (published_at, created_at) VALUES " + c.rows)
			if strings.HasPrefix(c.columns, "status") {
				x.exec("UPDATE IGNORE o SET status = 'PUBLISHED'")
			}
			want := strings.Count(c.kept, ",") + 1
			if got := x.cleanAndReport("keeping "+quote.Count(want, "row"), "`id` = 1;"); got.undated != want {
				t.Errorf("the gauges are %+v", got)
			}
			x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", c.kept)
		})
	}
}

func TestRetentionDeletesUnderARuleOnMarkedColumns(t *testing.T) {
	t.Parallel()
	type conditions = map[string][]string
	for name, c := range map[string]struct {
		when, whenNot conditions
		kept          string
	}{
		"status":     {when: conditions{"status": {"PENDING"}}},
		"expression": {when: conditions{"STATUS|lower": {"pending"}, "kind": {"ours"}}, kept: "2"},
		"negated":    {whenNot: conditions{"status": {"PUBLISHED"}, "kind": {"ours"}}, kept: "1"},
		"ON UPDATE":  {when: conditions{"touched": {"2000-01-01 00:00:00"}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows+", touched DATETIME ON UPDATE NOW()",
				outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
			x.o.Rules[0].When, x.o.Rules[0].WhenNot = c.when, c.whenNot
			x.exec("INSERT INTO o (id, kind, status) VALUES (1, 'ours', 'PUBLISHED'), (2, 'theirs', 'PUBLISHED')")
			if got := x.cleanAndReport(); got.unmatched != len(c.kept) {
				t.Errorf("the gauges are %+v", got)
			}
			x.expect("GROUP_CONCAT(id) FROM o", c.kept)
		})
	}
}

func TestRetentionDeletesWhatEarlierRulesPublished(t *testing.T) {
	t.Parallel()
	type conditions = map[string][]string
	x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows, outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
	today := &x.o.Rules[0]
	today.When = conditions{"kind": {"ours"}}
	hoursAgo := func(n int) time.Time { return time.Now().Add(time.Duration(-n) * time.Hour) }
	x.o.Earlier = []EarlierRules{
		{outbox.Rules{{Table: today.Table, WhenNot: conditions{"dropped_column": {"x"}}}}, time.Time{}, hoursAgo(6)},
		{outbox.Rules{{Table: today.Table, WhenNot: conditions{"kind": {"theirs"}}}}, hoursAgo(6), hoursAgo(3)},
	}
	x.exec("INSERT INTO o (id, kind) VALUES (1, 'ours'), (2, 'moved'), (3, 'theirs'), (4, 'ours'), (5, 'moved')",
		"UPDATE o SET status = 'PUBLISHED', published_at = NOW() - INTERVAL IF(id <= 3, 5, 2) HOUR",
		"INSERT INTO o VALUES (6, 'moved', 'PUBLISHED', NOW() - INTERVAL 7 HOUR)")
	if got := x.cleanAndReport(); got.unmatched != 3 {
		t.Errorf("the gauges are %+v", got)
	}
	x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", "3,5,6")
}

func TestRowsWithoutATimeDoNotHideExpiredRows(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t),
		"id INT AUTO_INCREMENT PRIMARY KEY, status CHAR(9), published_at DATETIME",
		outbox.Policy{Action: outbox.Mark, Retention: 30 * 24 * time.Hour})
	x.exec("INSERT INTO o (status) "+fmt.Sprintf(numbers, "'PUBLISHED'")+", t u WHERE u.n <= 18",
		"INSERT INTO o (status, published_at) VALUES ('PUBLISHED', '2020-01-01')")
	c := NewRetentionCleaner(x.o)
	for range 2 { // the second pass skips the rows, and still counts them
		sandbox.Require(t, c.cleanUntilDone(t.Context(), x.o.Rules))
		if got := fmt.Sprint(c.Err()); !strings.Contains(got, "keeping 10800 rows") {
			t.Errorf("the warning is %q", got)
		}
	}
	x.expect("CONCAT(COUNT(*), ' ', COUNT(published_at)) FROM o", "10800 0")
}

func TestRetentionStepsOverRowsThatTheServerRefuses(t *testing.T) {
	t.Parallel()
	const guard = " FOR EACH ROW IF %s.id IN (7, 550) THEN SIGNAL SQLSTATE 'HY000' SET MESSAGE_TEXT = 'on hold'; END IF"
	for want, statements := range map[string][]string{
		"foreign key": {
			"CREATE TABLE child (id INT, FOREIGN KEY (id) REFERENCES o (id))", "INSERT INTO child VALUES (7), (550)",
		},
		"on hold":          {"CREATE TRIGGER guard BEFORE DELETE ON o" + fmt.Sprintf(guard, "OLD")},
		"Data too long":    {"ALTER TABLE old MODIFY kind CHAR(1)", "UPDATE o SET kind = 'long' WHERE id IN (7, 550)"},
		"Check constraint": {"ALTER TABLE old ADD CHECK (id NOT IN (7, 550))"},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows,
				outbox.Policy{Action: outbox.Mark, Retention: time.Hour, Archive: toOld})
			x.exec("CREATE TABLE old LIKE o", "INSERT INTO o (id, status) "+fmt.Sprintf(numbers, "n, 'PUBLISHED'")+
				" WHERE n < 10 OR n = 550")
			x.exec(statements...)
			if got := x.cleanAndReport("could not delete 2 expired rows", "`id` = 7: ", want); got.refused != 2 {
				t.Errorf("the gauges are %+v", got)
			}
			x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", "7,550")
			x.expect("COUNT(*) FROM old", "8")
		})
	}
}

func TestRetentionStepsOverALockedRow(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "k CHAR(1) PRIMARY KEY, published_at DATETIME",
		outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
	x.exec("INSERT INTO o VALUES ('a', '2020-01-01'), ('b', '2020-01-01')")
	tx := must(x.db.Begin())
	defer tx.Rollback()
	must(tx.Exec("SELECT k FROM o WHERE k = 'a' FOR UPDATE"))
	x.cleanAndReport("`k` = 'a': ", "another session holds a lock")
	x.expect("GROUP_CONCAT(k) FROM o", "a")
}

func TestArchiveHasARetentionOfItsOwn(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, p := range map[string]outbox.Policy{
		"mark": {Action: outbox.Mark, Retention: day}, "delete": {Action: outbox.Delete},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p.Archive, p.ArchiveRetention = toOld, 7*day
			x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows, p)
			x.exec("CREATE TABLE old LIKE o", "CREATE TABLE other LIKE o", "INSERT INTO old (id, published_at) VALUES "+
				"(1, NOW() - INTERVAL 8 DAY), (2, NOW() - INTERVAL 6 DAY), (3, NULL), (4, NOW() - INTERVAL 10 DAY)")
			// A table that shares the archive has a say.
			other := x.o.Rules[0]
			other.Table.Name = "other"
			for _, c := range []struct {
				retention time.Duration
				kept      string
			}{{0, "1,2,3,4"}, {9 * day, "1,2,3"}, {2 * day, "2,3"}} {
				other.Policy.ArchiveRetention = c.retention
				x.o.Rules = outbox.Rules{x.o.Rules[0], other}
				x.cleanAndReport()
				x.expect("GROUP_CONCAT(id ORDER BY id) FROM old", c.kept)
			}
			x.exec("ALTER TABLE old DROP PRIMARY KEY")
			x.cleanAndReport(".old: after_publish needs a primary key")
		})
	}
}

func TestBacklogShowsAsLagAndLeavesOtherTablesTheirTurn(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), expiredRows,
		outbox.Policy{Action: outbox.Mark, Retention: time.Hour, RetentionRate: 400})
	other := x.o.Rules[0]
	other.Table.Name = "other"
	x.o.Rules = append(x.o.Rules, other)
	x.exec("CREATE TABLE other LIKE o", "INSERT INTO other (id, status) VALUES (1, 'PUBLISHED')",
		"INSERT INTO o (id, status, published_at) "+fmt.Sprintf(numbers, "n, 'PUBLISHED', NOW() - INTERVAL 3 HOUR"))
	lag := func() time.Duration { return x.o.Metrics.retention.byLabel()[x.o.Rules[0].Table.String()].lag }
	c := NewRetentionCleaner(x.o)
	defer c.replicas.stop()
	c.turnLength = 0
	began := time.Now()
	if unfinished, err := c.runRound(t.Context(), x.o.Rules, true); !unfinished || err != nil {
		t.Fatalf("unfinished: %t, %v", unfinished, err)
	}
	x.expect("CONCAT((SELECT COUNT(*) FROM o), ' ', (SELECT COUNT(*) FROM other))", "200 0")
	if got := lag().Truncate(time.Hour); got != 2*time.Hour {
		t.Errorf("the lag is %v", lag())
	}
	sandbox.Require(t, c.cleanUntilDone(t.Context(), x.o.Rules))
	x.expect("COUNT(*) FROM o", "0")
	if took := time.Since(began); lag() != 0 || took < 1500*time.Millisecond {
		t.Errorf("600 rows at 400 per second took %v, and the lag is %v", took, lag())
	}
}

func TestRetentionPaceFollowsBacklogAndLoad(t *testing.T) {
	t.Parallel()
	const usual = 30 * time.Millisecond
	var p retentionPace
	for _, step := range []struct {
		what    string
		load    batchLoad
		batches int
		want    float64
	}{
		{"no backlog", batchLoad{longestDelete: usual}, 10, defaultPauseFactor},
		{"a backlog", batchLoad{hasBacklog: true, longestDelete: usual}, 10, minPauseFactor},
		{"one slow statement", batchLoad{hasBacklog: true, longestDelete: 10 * usual}, 1, pauseFactorStep * minPauseFactor},
		{"slow statements", batchLoad{hasBacklog: true, longestDelete: 10 * usual}, 20, defaultPauseFactor},
		{"fast again", batchLoad{hasBacklog: true, longestDelete: usual}, 10, minPauseFactor},
		{"a strained server", batchLoad{hasBacklog: true, isOverloaded: true, longestDelete: usual}, 1, overloadPauseFactor},
		{"calm again", batchLoad{hasBacklog: true, longestDelete: usual}, 10, minPauseFactor},
		{"caught up", batchLoad{longestDelete: usual}, 10, defaultPauseFactor},
		{"always very slow", batchLoad{hasBacklog: true, longestDelete: alwaysSlowDelete}, 1000, defaultPauseFactor},
	} {
		for range step.batches {
			p.adjust(step.load)
		}
		if got := p.pauseAfter(usual, maxScanRows, 0); got != time.Duration(step.want*float64(usual)) {
			t.Errorf("%s: rests %v after %v, want %v times as long", step.what, got, usual, step.want)
		}
	}
}

//tier:long
func TestRetentionBacksOffWhileAReplicaLags(t *testing.T) {
	t.Parallel()
	primary, replica := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	sandbox.Require(t, replica.Follow(t.Context(), primary))
	x := newOutbox(t, primary, expiredRows, outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
	x.o.Primary.Addresses = []string{primary.Addr(), replica.Addr()}
	table := x.o.Rules[0].Table
	x.exec("INSERT INTO o (id, status) VALUES (0, 'PENDING')")
	sandbox.Require(t, replica.CatchUp(t.Context(), primary))
	blocker := must(replica.DB(t, table.Schema).Begin())
	defer blocker.Rollback()
	must(blocker.Exec("SELECT id FROM o FOR SHARE"))
	x.exec("INSERT INTO o (id, status) " + fmt.Sprintf(numbers, "n, 'PUBLISHED'"))

	c := NewRetentionCleaner(x.o)
	defer c.replicas.stop()
	c.turnLength = 0
	factorOnceLagging := func(lagging bool) float64 {
		must(c.runRound(t.Context(), x.o.Rules, true)) // a backlog starts the watch
		if !sandbox.Within(3*time.Minute, func() bool { return c.replicas.lagging.Load() > 0 == lagging }) {
			t.Fatalf("lagging never became %t", lagging)
		}
		must(c.runRound(t.Context(), x.o.Rules, true))
		return c.scans[table].pace.factor
	}
	if got := factorOnceLagging(true); got != overloadPauseFactor {
		t.Errorf("rests %v times as long as it works while the replica lags", got)
	}
	blocker.Rollback()
	if got := factorOnceLagging(false); got > defaultPauseFactor {
		t.Errorf("rests %v times as long as it works after the replica has caught up", got)
	}
}
