package poll

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestOpenInsertsNeitherBlockNorGetLost(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		for _, c := range []struct {
			columns   string
			action    outbox.Action
			remaining string
		}{
			{leased, outbox.Mark, "SUM(status <> 'PUBLISHED' OR locked_by IS NOT NULL)"},
			{leased, outbox.Delete, "COUNT(*)"},
			{plain + status, outbox.Mark, "SUM(status <> 'PUBLISHED')"},
			{plain + ", published_at DATETIME, doc JSON", outbox.Mark, "SUM(published_at IS NULL)"},
			{plain, outbox.Delete, "COUNT(*)"},
		} {
			f := newFixture(t, m, c.columns)
			f.o.Marking[0].Policy.Action = c.action
			p, _ := f.start()
			late := f.begin(insertion("a"))
			f.exec(insertion("b"))
			undone := f.begin(insertion("c"))
			f.exec(insertion("b"))
			f.publishes(p, "2 4")
			f.must(errors.Join(late.Commit(), undone.Rollback()))
			f.publishes(p, "1")
			f.equal(f.value(c.remaining), "0")
		}
	})
}

//tier:long
func TestUnavailableRowHoldsBackOnlyItsKey(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, leased+", available_at TIMESTAMP NULL")
		f.exec(insertion("free", "locked", "leased", "delayed", "LOCKED", "LEASED", "DELAYED", "free"))
		f.exec("UPDATE outbox SET status = 'PROCESSING', locked_by = 'w', locked_until = NOW() + INTERVAL 1 DAY WHERE id = 3")
		f.exec("UPDATE outbox SET available_at = NOW() + INTERVAL 1 DAY WHERE id = 4")
		lock := f.begin("UPDATE outbox SET body = 'y' WHERE id = 2")
		p, _ := f.start()
		f.publishes(p, "1 8")
		_, caughtUp := p.CaughtUp()
		f.equal([]any{p.Held(), caughtUp}, "[6 false]")
		f.must(lock.Commit())
		f.publishes(p, "2 5")
		p.tables[0].blockedSince = time.Now().Add(-2 * blockedLimit)
		if f.publishes(p, ""); !strings.HasPrefix(cmp.Or(p.Status().Stale, new(problem.Problem)).What, "row 3 of") {
			t.Errorf("a row that stays leased is reported as %v", p.Status().Stale)
		}
		f.exec("UPDATE outbox SET locked_until = NOW() WHERE id = 3")
		f.publishes(p, "3 6")
		_, caughtUp = p.CaughtUp()
		f.equal([]any{p.Held(), caughtUp, p.Status().Stale}, "[2 true <nil>]")
		f.exec("UPDATE outbox SET available_at = NOW() WHERE id = 4")
		f.must(p.scan(f.ctx, p.tables[0]))
		f.equal(p.Held(), "2") // due but not claimed, so a switch to binlog mode would leave them behind
		f.publishes(p, "4 7")
		f.equal(p.Held(), "0")
	})
}

//tier:long
func TestClaimLocksNoGap(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, leased)
		f.exec("INSERT INTO outbox (id, k) VALUES (10, 'a'), (20, 'b')")
		p, _ := f.start()
		p.hooks.Allowed = func() bool { // also called just before a claim commits
			if p.conn != nil && p.conn.IsInTransaction() {
				f.exec("INSERT IGNORE INTO outbox (id, status) VALUES (5, 'FAILED'), (15, 'FAILED'), (25, 'FAILED')")
			}
			return true
		}
		f.must(p.prepare(f.ctx))
		first := p.conn
		f.publishes(p, "10 20")
		f.equal([]any{f.value("COUNT(*)"), p.conn == first}, "[5 true]") // a blocked insert outlasts the session
	})
}

//tier:long
func TestLongBlockedKeyDoesNotStarveOthers(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased+", available_at DATETIME")
	f.o.Memory = 100 * keyBytes
	f.exec("INSERT INTO outbox (k, available_at) VALUES ('hot', '2999-01-01')")
	f.exec(insertion(slices.Repeat([]string{"hot"}, scanRows+100)...))
	f.exec("INSERT INTO outbox (id, k) VALUES (99999, 'other')")
	p, _ := f.start()
	f.publishes(p, "99999")
	f.equal([]int{p.Held() - scanRows, len(p.keys.cache)}, "[101 100]")
}

func TestDelayIsReadInTheColumnsTerms(t *testing.T) {
	t.Parallel()
	for column, times := range map[string][2]string{
		"DATETIME":       {"UTC_TIMESTAMP() + INTERVAL 10 HOUR", "UTC_TIMESTAMP() + INTERVAL 8 HOUR"},
		"TIMESTAMP NULL": {"NOW() + INTERVAL 1 HOUR", "NOW()"},
		"INT UNSIGNED":   {"UNIX_TIMESTAMP() + 3600", "UNIX_TIMESTAMP()"},
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), leased+", available_at "+column)
		f.o.Marking[0].Policy.Zone = time.FixedZone("", 9*3600)
		f.exec("INSERT INTO outbox (available_at) VALUES (" + times[0] + "), (" + times[1] + "), (NULL)")
		p, _ := f.start()
		f.publishes(p, "2 3") // a row without a key holds nothing back
	}
}

func TestIgnoredRowsAreNeitherTouchedNorScanned(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	rule := &f.settings.Rules[0]
	rule.When, rule.Otherwise, f.settings.Ignores = map[string][]string{"k": {"mine"}}, "ignore", true
	f.exec(insertion(append(slices.Repeat([]string{"theirs"}, 5000), "MINE", "mine")...))
	f.exec(f.finding("index").Steps[0].Command)
	p, _ := f.start()
	f.publishes(p, "5002")
	f.equal(f.value("SUM(status = 'PENDING' AND locked_by IS NULL)"), "5001")
	f.readsAtMost(p.conn, 50, func() { f.must(p.scan(f.ctx, p.tables[0])) })
}

//tier:long
func TestPublishedRowsAreNotScanned(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, leased+", created_at DATETIME DEFAULT NOW()")
		f.exec("INSERT INTO outbox (status) VALUES " + strings.Repeat("('PUBLISHED'), ", 5000) + "('FAILED')")
		p, _ := f.start()
		f.publishes(p, "")
		f.exec("INSERT INTO outbox (status, created_at) VALUES ('PROCESSING', NOW() - INTERVAL 1 HOUR), ('PENDING', NOW())")
		f.readsAtMost(p.conn, 50, func() { f.must(p.scan(f.ctx, p.tables[0])) })

		b, values := NewBacklog(f.o), map[series]float64{}
		f.must(b.measure(f.ctx, map[series]float64{}))
		f.readsAtMost(b.conn, 100, func() { f.must(b.measure(f.ctx, values)) })
		name := f.o.Marking[0].Table.String()
		f.equal([]float64{values[series{pendingDesc, name}], values[series{failedDesc, name}]}, "[2 1]")
		f.equal(int(values[series{oldestDesc, name}]/3600), "1")
	})
}

//tier:long
func TestCountingFailedRowsDoesNotScanTheBacklog(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.MySQLNoBinlog.Shared(t),
		plain+", published_at DATETIME, last_error TEXT, KEY (published_at)")
	f.exec("INSERT INTO outbox (last_error) VALUES ('too_large')")
	b, values := NewBacklog(f.o), map[series]float64{}
	f.must(b.measure(f.ctx, map[series]float64{}))
	f.must(b.conn.Exec(f.ctx, mysqlsession.LimitQueries(time.Minute))) // for an overloaded machine
	for rows := 1; rows <= countLimit; rows *= 2 {
		f.exec("INSERT INTO outbox (k) SELECT k FROM outbox")
	}
	f.readsAtMost(b.conn, 2*countLimit+100, func() { f.must(b.measure(f.ctx, values)) })
	name := f.o.Marking[0].Table.String()
	f.equal([]float64{values[series{pendingDesc, name}], values[series{failedDesc, name}]}, "[100000 1]")
}

// readsAtMost bounds the index entries that a connection steps over during work.
func (f *fixture) readsAtMost(c *conn, limit int, work func()) {
	f.Helper()
	reads := func() (sum int) {
		rows, err := c.Rows(f.ctx, time.Minute, "SHOW SESSION STATUS LIKE 'Handler_read_next'")
		f.must(err)
		sum, err = strconv.Atoi(rows[0][1])
		f.must(err)
		return sum
	}
	before := reads()
	work()
	if n := reads() - before; n > limit {
		f.Errorf("%d index entries were read", n)
	}
}

func TestLeaseIsRenewedAndThenReleased(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.o.Lease = time.Second
	f.exec(insertion("a"))
	p, stop := f.start()
	f.equal(len(f.claim(p)), "1")
	first := f.value("locked_until")
	f.until(func() bool { return f.value("locked_until") != first })
	f.exec("UPDATE outbox SET locked_until = '2000-01-01'")
	f.equal([]any{len(f.claim(p)), f.value("status")}, "[0 PROCESSING]")
	stop()
	f.equal(f.value("CONCAT_WS(' ', status, attempts, locked_by, locked_until)"), "PENDING 0")
}

func TestFormerLeaderCannotUndoItsSuccessorsClaims(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec(insertion("a", "a"))
	former, stop := f.start()
	stale := f.claim(former)
	successor, _ := f.start()
	f.equal(len(f.claim(successor)), "2")
	f.o.Name = "unrelated"
	unrelated, _ := f.start()
	f.publishes(unrelated, "")
	former.Settle(stale[1].Claim, "")
	stop()
	f.equal(f.value("SUM(status = 'PROCESSING' AND locked_by = '"+string(successor.token)+"')"), "2")
}

func TestRowThatReusesAnIDIsNotDeleted(t *testing.T) {
	t.Parallel()
	for _, columns := range []string{plain, leased} {
		f := newFixture(t, sandbox.SharedMySQL(t), columns)
		f.o.Marking[0].Policy.Action = outbox.Delete
		f.exec(insertion("old"))
		p, _ := f.start()
		rows := f.claim(p)
		f.exec("TRUNCATE outbox")
		f.exec(insertion("new"))
		f.settle(p, rows)
		f.publishes(p, "1")
	}
}

func TestLargeRowsShrinkTheBatch(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec(insertion(slices.Repeat([]string{"a"}, 60)...))
	f.exec("UPDATE outbox SET body = REPEAT('x', IF(id = 50, 3000000, 700000)) WHERE id BETWEEN 40 AND 50")
	p, _ := f.start()
	for next := 1; next <= 60; {
		rows, err := p.Next(f.ctx)
		f.must(err)
		size := 0
		for _, row := range rows {
			f.equal(next, string(row.Claim.id))
			next, size = next+1, size+len(row.Cells[2].Raw)
		}
		if len(rows) > 1 && size > 2*batchBytes {
			t.Errorf("a batch of %d rows has %d bytes", len(rows), size)
		}
	}
}

//tier:long
func TestCompositeKeyInAnotherOrder(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, "id BINARY(2), k VARCHAR(9), body TEXT, seq INT, PRIMARY KEY (k, id)"+status)
		f.equal(f.finding("order").State, "warning")
		f.settings.OrderBy = "seq"
		f.exec(f.finding("index").Steps[0].Command)
		f.equal(f.finding("index").What, "")
		f.exec(`INSERT INTO outbox (id, k, seq) VALUES (x'0100', 'é', 3), (x'ff27', 'é', 1), (x'0100', 'it''s', 2)`)
		p, _ := f.start()
		f.publishes(p, "%C3%A9,ff27 it%27s,01 %C3%A9,01")
		f.equal(f.value("SUM(status = 'PUBLISHED')"), "3")
	})
}

func TestAlteredAndNewTablesAreFollowed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.o.Marking[0].Table.Name += "%"
	rule := &f.settings.Rules[0]
	rule.Table, rule.WhenNot, rule.Otherwise = rule.Table+"%", map[string][]string{"@table": {"outbox_offsets"}}, "ignore"
	f.exec("CREATE TABLE outbox_offsets (n INT)")
	p, _ := f.start()
	f.publishes(p, "")
	f.exec("ALTER TABLE outbox ADD extra INT FIRST")
	f.exec(insertion("a"))
	rows := f.claim(p)
	f.equal(rows[0].Table.Columns[0].Name, "extra")
	f.settle(p, rows)
	f.exec(insertion("b"))
	f.exec("RENAME TABLE outbox TO outbox_2")
	f.publishes(p, "2")
}

func TestOnlyAnAlteredTableEndsClaimsThatCannotBeMarked(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), plain+status)
	f.exec("CREATE TRIGGER audit AFTER UPDATE ON outbox FOR EACH ROW INSERT INTO audit (id) VALUES (OLD.id)")
	f.exec("CREATE TABLE audit (renamed INT)")
	f.exec(insertion("a"))
	p, _ := f.start()
	claims := []*Claim{f.claim(p)[0].Claim}
	w := newWriter(&f.o, nil, nil)
	if err := w.markBatch(f.ctx, claims); !strings.Contains(fmt.Sprint(err), "Unknown column") {
		t.Errorf("with a broken trigger: %v", err)
	}
	f.exec("ALTER TABLE outbox DROP body")
	f.must(w.markBatch(f.ctx, claims))
	f.exec("DROP TABLE outbox")
	f.must(w.markBatch(f.ctx, claims))
}

func TestReadOnlyPollerReturnsEachRowOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.o.ReadOnly = true
	p, _ := f.start()
	late := f.begin(insertion("a"))
	f.exec(insertion("b"))
	f.publishes(p, "2")
	f.must(late.Commit())
	f.publishes(p, "1")
	f.equal(f.value("SUM(status = 'PENDING' AND locked_by IS NULL)"), "2")
}

func TestUnfitTableHaltsUntilItIsFixed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ columns, message, fix string }{
		{plain, "needs a status column", "ADD status VARCHAR(20) DEFAULT 'pending'"},
		{plain + ", published_at DATETIME", "set poison.policy to halt", "ADD last_error TEXT"},
		{plain + ", status VARCHAR(20) DEFAULT 'NEW'", "values.pending", "ALTER status SET DEFAULT 'PENDING'"},
		{leased + ", available_at BIGINT", "poll.available_at", "DROP available_at"},
		{plain + status + ", locked_by CHAR(8)", "poll.locked_by", "MODIFY locked_by CHAR(36)"},
		{strings.Replace(leased, "body", "text", 1), "body", "ADD body TEXT"},
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), c.columns)
		f.settings.PassesOver = true
		p, _ := f.start()
		var err error
		for err == nil {
			_, err = p.Next(f.ctx)
		}
		halt, ok := errors.AsType[*binlog.SourceError](err)
		if found := f.finding("table"); !ok || !halt.Retry || !strings.Contains(err.Error(), c.message) ||
			found.State != checks.Failed {
			t.Fatalf("want %q; got %v and %+v", c.message, err, found)
		}
		f.exec("ALTER TABLE outbox " + c.fix)
		f.exec(insertion("a"))
		f.publishes(p, "1")
	}
}

// finding returns what Check says in the named check, if anything.
func (f *fixture) finding(name string) checks.Result {
	f.Helper()
	_, findings, err := Check(f.ctx, f.o)
	f.must(err)
	if i := slices.IndexFunc(findings, func(x checks.Result) bool { return x.Reason == name }); i >= 0 {
		return findings[i]
	}
	return checks.Result{}
}

//tier:long
func TestServerWithLocalTimeStatementLogAndRestart(t *testing.T) {
	t.Parallel()
	args := []string{"--default-time-zone=+09:00", "--binlog-format=STATEMENT"}
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: args})
	f := newFixture(t, m, leased+", available_at DATETIME")
	const now = "UTC_TIMESTAMP() + INTERVAL 9 HOUR"
	f.exec("INSERT INTO outbox (available_at) VALUES (" + now + " + INTERVAL 1 HOUR), (" + now + ")")
	p, _ := f.start()
	rows := f.claim(p)
	f.equal(f.value("GROUP_CONCAT(id, ' ', ROUND(TIMESTAMPDIFF(MINUTE, "+now+", locked_until) / 60))"), "2 1")

	f.exec("SET GLOBAL super_read_only = 1")
	p.Settle(rows[0].Claim, "")
	f.until(func() bool { return p.Status().LastError != nil })
	f.must(m.Restart(f.ctx))
	f.exec("UPDATE outbox SET available_at = NULL WHERE id = 1")
	f.publishes(p, "1")
	f.equal(f.value("SUM(status = 'PUBLISHED')"), "2")
}
