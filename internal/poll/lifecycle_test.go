package poll

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func (f *fixture) contains(got any, want string) {
	f.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		f.Errorf("got %v, want %s", got, want)
	}
}

// refusal returns the error with which a Poller halts, or nil if it polls.
func (f *fixture) refusal(p *Poller) error {
	for {
		if _, err := p.Next(f.ctx); err != nil || !p.tables[0].started.IsZero() {
			return err
		}
	}
}

func TestRowRewrittenInFlightIsPublishedAgain(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		for _, c := range []struct{ columns, change, headers string }{
			{leased, "body = 'y', status = 'PENDING'", ""},
			{leased, "body = 'y'", ""},
			{leased, "status = 'PENDING'", ""},
			{plain + status + ", a INT DEFAULT 1, b INT", "a = NULL, b = 1", "a b"},
			{plain + status + ", a FLOAT DEFAULT 1", "a = 1.000001", "a"},
		} {
			f := newFixture(t, m, c.columns)
			rule := &f.o.Routes.Rules[0]
			for name := range strings.FieldsSeq(c.headers) {
				rule.Headers = append(rule.Headers, router.HeaderRule{Name: name, Value: "{" + name + "}"})
			}
			f.o.Marking[0].Policy.Action = outbox.Delete
			f.exec(insertion("a", "b"))
			p, _ := f.start()
			rows := f.claim(p)
			f.exec("UPDATE outbox SET " + c.change + " WHERE id = 1")
			f.settle(p, rows)
			f.publishes(p, "1")
			f.equal(f.value("COUNT(*)"), "0")
		}
	})
}

func TestRowFinishedByTheApplicationKeepsItsStatus(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec(insertion("marked", "released"))
	p, stop := f.start()
	rows := f.claim(p)
	f.exec("UPDATE outbox SET status = 'FAILED'")
	p.Settle(rows[0].Claim, "")
	stop()
	f.equal(f.value("GROUP_CONCAT(status)"), "FAILED,FAILED")
}

func TestTriggerThatCountsUpdatesCausesNoRepeat(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased+", version INT DEFAULT 0")
	f.exec("CREATE TRIGGER counts BEFORE UPDATE ON outbox FOR EACH ROW SET NEW.version = OLD.version + 1")
	f.o.Lease = time.Second
	f.exec(insertion("a"))
	p, _ := f.start()
	rows := f.claim(p)
	f.until(func() bool { return f.value("version > 1") == "1" }) // renewed
	f.settle(p, rows)
	f.equal(f.value("status"), "PUBLISHED")
}

func TestKeyDoesNotEndOnARepeatedRow(t *testing.T) {
	t.Parallel()
	for _, change := range []string{"UPDATE outbox SET body = 'y' WHERE id = 1", "ALTER TABLE outbox DROP created_at"} {
		f := newFixture(t, sandbox.SharedMySQL(t), plain+status+", created_at DATETIME")
		f.exec(insertion("a", "a"))
		p, _ := f.start()
		rows := f.claim(p)
		f.exec(change)
		p.Settle(rows[0].Claim, "")
		f.must(p.awaitInFlight(f.ctx, 1))
		f.exec(insertion("a", "other"))
		f.equal(len(f.claim(p)), "1") // the key waits for its row in flight
		p.Settle(rows[1].Claim, "")
		f.must(p.awaitInFlight(f.ctx, 1))
		f.equal(claimedIDs(f.claim(p)), "[1 2 3]")
	}
}

func TestReturnedRowsArePendingAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec(insertion("a", "b"))
	p, _ := f.start()
	rows := f.claim(p)
	p.Return(f.ctx, []*Claim{rows[1].Claim})
	f.equal(f.value("GROUP_CONCAT(status, locked_by IS NULL ORDER BY id)"), "PROCESSING0,PENDING1")
	f.settle(p, rows[:1])
	f.publishes(p, "2")
}

func TestRowsThatAreSetAsideAreNotRepeatedAfterAReconnect(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec(insertion("a", "a", "a"))
	p, _ := f.start()
	rows := f.claim(p)
	for _, row := range rows {
		p.SetAside(row.Claim)
	}
	p.Close()
	f.exec("UPDATE outbox SET k = 'other' WHERE id = 3") // as if a new primary had given its ID to another row
	f.exec(insertion("a"))
	p.Avoid(nil)
	other := f.claim(p)
	_, caughtUp := p.CaughtUp()
	f.equal([]any{len(other), other[0].Claim.id, caughtUp}, "[1 3 false]")
	f.settle(p, append(other, rows...))
	f.publishes(p, "4")
}

func TestRowsThatReplaceWaitingOnesAreNotOvertaken(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		change    string
		reconnect bool
		want      string
	}{
		{"DO 0", true, "[[3] map[t:1]]"},
		{"UPDATE outbox SET k = 'a'", false, "[[1 2 3] map[]]"},
		{"TRUNCATE outbox", false, "[[1] map[]]"},
		{"REPLACE INTO outbox (id, k) VALUES (2, 'a')", true, "[[2 3] map[]]"}, // as a new primary may
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), leased)
		p, _ := f.start()
		f.exec(insertion("typo"))
		p.SetAside(f.claim(p)[0].Claim)
		p.Avoid(func(rec *router.Record) bool { return string(rec.Key) == "typo" })
		f.exec(insertion("typo"))
		f.equal(len(f.claim(p)), "0")
		if c.reconnect {
			p.Close()
		}
		f.exec(c.change)
		f.exec(insertion("a"))
		if got := fmt.Sprint([]any{claimedIDs(f.claim(p)), p.Avoided()}); got != c.want {
			t.Errorf("after %s, claimed and avoided are %s, want %s", c.change, got, c.want)
		}
	}
}

func TestKeyDoesNotEndOnARowThatWaitedThroughAnAlter(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), plain+status+", created_at DATETIME")
	p, err := New(f.o, Hooks{Allowed: func() bool { return true }}, nil)
	f.must(err)
	f.exec(insertion("a"))
	waited := f.claim(p)[0]
	f.exec("ALTER TABLE outbox DROP created_at")
	f.exec(insertion("other", "a"))
	later := f.claim(p)
	for _, row := range []Row{later[0], waited, later[1]} {
		p.Settle(row.Claim, "")
	}
	f.must(p.markSettled(f.ctx))
	f.equal(claimedIDs(f.claim(p)), "[1 3]")
}

func TestAMigrationOfAnUnusedColumnRepeatsNoRow(t *testing.T) {
	t.Parallel()
	for _, columns := range []string{plain + status, leased} {
		f := newFixture(t, sandbox.SharedMySQL(t), columns+", note INT")
		p, _ := f.start()
		for _, migration := range []string{
			"UPDATE outbox SET note = 1", "ALTER TABLE outbox CHANGE note remark INT", "ALTER TABLE outbox DROP remark",
		} {
			f.exec(insertion("a"))
			rows := f.claim(p)
			f.exec(migration)
			f.settle(p, rows)
			f.equal(f.value("SUM(status <> 'PUBLISHED')"), "0")
		}
	}
}

func claimedIDs(rows []Row) (ids []string) {
	for _, row := range rows {
		ids = append(ids, string(row.Claim.id))
	}
	return ids
}

func TestMarkWithoutEffectDoesNotRepeatTheRow(t *testing.T) {
	t.Parallel()
	for _, columns := range []string{plain + status, leased + ", published_at DATETIME"} {
		f := newFixture(t, sandbox.SharedMySQL(t), columns)
		f.exec("CREATE TRIGGER frozen BEFORE UPDATE ON outbox FOR EACH ROW SET NEW.status = OLD.status")
		f.exec(insertion("a"))
		p, _ := f.start()
		p.Settle(f.claim(p)[0].Claim, "")
		f.until(func() bool { return p.Status().LastError != nil || p.inFlightCount() == 0 })
		f.equal(len(f.claim(p)), "0")
		p.health.mu.Lock()
		p.health.writeSince = time.Now().Add(-2 * writePatience)
		p.health.mu.Unlock()
		f.contains(p.Status().Stale, "row 1 stays unpublished: the write has no effect")
		f.exec("DROP TRIGGER frozen")
		f.must(p.Drain(f.ctx))
		f.equal(f.value("status"), "PUBLISHED")
	}
}

func TestRowsInAnUnknownStateAreReported(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		for _, c := range []struct{ column, finished, odd, want string }{
			{"status VARCHAR(16)", "'PUBLISHED'", "('NEW'), ('NEW'), (NULL)", `2 with "NEW", 1 with NULL`},
			{
				"status ENUM('PENDING', 'RETRY', 'PUBLISHED')", "'PUBLISHED'",
				"('RETRY'), ('RETRY'), (NULL)", `2 with "RETRY", 1 with NULL`,
			},
			{
				"published_at DATETIME", "NOW()", "('0001-01-01'), ('0001-01-01'), ('9999-12-31')",
				`2 with "0001-01-01 00:00:00", 1 with "9999-12-31 00:00:00"`,
			},
		} {
			name, _, _ := strings.Cut(c.column, " ")
			f := newFixture(t, m, plain+", "+c.column+", KEY ("+name+")")
			into := "INSERT INTO outbox (" + name + ") VALUES "
			f.exec(into + strings.Repeat("("+c.finished+"), ", 999) + "(" + c.finished + ")")
			f.equal(f.finding("statuses").What, "")
			f.exec(into + c.odd)
			f.contains(f.finding("statuses").What, c.want)
			p, _ := f.start()
			f.publishes(p, "")
			f.contains(problem.Lines(p.Status().Warnings), c.want)

			b, values := NewBacklog(f.o), map[series]float64{}
			f.must(b.measure(f.ctx, map[series]float64{}))
			f.readsAtMost(b.conn, 100, func() { f.must(b.measure(f.ctx, values)) })
			f.equal(values[series{unknownDesc, f.o.Marking[0].Table.String()}], "3")
		}
	})
}

func TestTableWhoseNewRowsLookFinishedIsRefused(t *testing.T) {
	t.Parallel()
	for _, columns := range []string{
		"published_at DATETIME NULL DEFAULT NOW()", "status VARCHAR(20) DEFAULT 'PUBLISHED'",
		"status VARCHAR(20) DEFAULT ('PUBLISHED')", "status VARCHAR(20) DEFAULT 'FAILED'",
		"published_at DATETIME, last_error VARCHAR(20) DEFAULT 'none'", "status VARBINARY(20) DEFAULT 'PUBLISHED'",
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), plain+", "+columns)
		f.o.Marking[0].Policy = outbox.Policy{Action: outbox.Delete, Values: outbox.Values{Pending: "NEW"}}
		p, _ := f.start()
		f.contains(f.refusal(p), "rows look")
	}
}

func TestPaddedAndOddKeysArePolled(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		for key, values := range map[string]string{
			"INT ZEROFILL": "(0), (10)", "DECIMAL(6, 2) ZEROFILL": "(0.5), (10)", "DOUBLE ZEROFILL": "(0.5), (10)",
			"BIT(12)": "(1), (300)", "YEAR": "(0), (2020)", "TIME(2)": "('-1:00'), ('0:00:00.5')",
			"ENUM('b', 'a')": "('b'), ('a')", "CHAR(3) CHARSET latin1": "('é'), ('ü')",
		} {
			f := newFixture(t, m, "id "+key+" PRIMARY KEY, k TEXT, body TEXT"+status)
			f.exec("INSERT INTO outbox (id) VALUES " + values)
			p, _ := f.start()
			f.settle(p, f.claim(p))
			f.equal(key+" "+f.value("SUM(status = 'PUBLISHED')"), key+" 2")
		}
	})
}

func TestUnreadableRowIsNotCaughtUp(t *testing.T) {
	t.Parallel()
	s := scanner{table: newTable(catalog.TableName{})}
	s.queueOrHoldBack(&scannedRow{id: "7", availability: due, key: unknownKey})
	s.table.startQueue(s.scanResult, time.Second)
	if s.table.finishQueue(); s.table.caughtUp {
		t.Error("a listed row was not read, and the table counts as caught up")
	}
}

func TestSecondPollerDoesNotSplitATable(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		for _, c := range []struct {
			name, topic, firstTakes, secondTakes string
			want                                 checks.State
		}{
			{"test", "t", "", "", ""},
			{"test", "staging", "", "", checks.Warning},
			{"other", "t", "", "", checks.Warning},
			{"other", "staging", "", "", checks.Failed},
			{"other", "staging", "a", "", checks.Failed},
			{"other", "staging", "", "a", checks.Failed},
			{"other", "staging", "a", "a", checks.Failed},
			{"other", "staging", "a", "b", checks.Warning},
		} {
			f := newFixture(t, m, leased)
			rule := f.settings.Rules[0]
			takes := func(topic, key string) {
				s := Settings{Rules: append(f.settings.Rules[:0:0], rule), Ignores: key != ""}
				if s.Rules[0].Topic = topic; s.Ignores {
					s.Rules[0].When = map[string][]string{"k": {key}}
				}
				f.o.Settings = func(catalog.TableName, bool) Settings { return s }
			}
			takes("t", c.firstTakes)
			first, _ := f.start()
			f.publishes(first, "")
			f.o.Name = c.name
			takes(c.topic, c.secondTakes)
			second, _ := f.start()
			severity, err := f.finding("pollers").State, f.refusal(second)
			if severity != c.want || errors.As(err, new(*binlog.SourceError)) != (c.want == checks.Failed) {
				t.Fatalf("%+v: check says %q, and the poller %v", c, severity, err)
			}
			first.Close()
			f.until(func() bool { return f.refusal(second) == nil }) // the server has ended that session
			second.Close()
		}
	})
}

func TestCheckNamesAnOrderColumnThatCannotGiveTheOrder(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ column, value, want string }{
		{"at TIMESTAMP", "NOW()", "too coarse"},
		{"at DATETIME(3)", "NOW()", "too coarse"},
		{"at BIGINT", "UNIX_TIMESTAMP() * 1000", "too coarse"},
		{"at DATETIME(6) ON UPDATE NOW(6)", "NOW()", "ON UPDATE"},
		{"attempts INT", "0", "the relay writes"},
		{"at DATETIME(6)", "NOW()", ""},
		{"at BIGINT", "7", ""},
		{"at INT AUTO_INCREMENT UNIQUE", "UNIX_TIMESTAMP()", ""},
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), "id CHAR(36) PRIMARY KEY, k TEXT, body TEXT, "+c.column+status)
		f.settings.OrderBy, _, _ = strings.Cut(c.column, " ")
		f.exec("INSERT INTO outbox SET id = UUID(), " + f.settings.OrderBy + " = " + c.value)
		if got := f.finding("order").What; !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", c.column, got, c.want)
		}
	}
}

func TestCheckNoticesAnotherTimeZone(t *testing.T) {
	t.Parallel()
	for times, want := range map[string]string{
		"UTC_TIMESTAMP() + INTERVAL 9 HOUR, NULL":               "in the future",
		"UTC_TIMESTAMP(), UTC_TIMESTAMP() - INTERVAL 5 HOUR":    "published 5 hours before it was created",
		"UTC_TIMESTAMP() - INTERVAL 1 HOUR, UTC_TIMESTAMP()":    "ok",
		"UTC_TIMESTAMP() - INTERVAL 100 DAY, '0001-01-01 0:00'": "ok",
	} {
		f := newFixture(t, sandbox.SharedMySQL(t), leased+", created_at DATETIME, published_at DATETIME")
		f.o.Marking[0].Policy.Zone = time.UTC
		f.exec("INSERT INTO outbox (created_at, published_at) VALUES (" + times + ")")
		found := f.finding("time zone")
		f.contains(string(found.State)+" "+found.What, want)
	}
}

//tier:long
func TestTheRelaysOwnMarkDoesNotConfirmTheTimeZone(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--default-time-zone=+09:00"}})
	const east = "UTC_TIMESTAMP() + INTERVAL 9 HOUR"
	for createdAt, want := range map[string]checks.State{"UTC_TIMESTAMP()": checks.Warning, east: checks.OK} {
		f := newFixture(t, m, leased+", created_at DATETIME, published_at DATETIME")
		f.exec("INSERT INTO outbox (created_at, published_at) VALUES (" + createdAt + ", " + east + ")")
		if found := f.finding("time zone"); found.State != want {
			t.Errorf("with rows created at %s: got %s, %s", createdAt, found.State, found.What)
		}
	}
}

func TestClaimKeepsColumnsWithOnUpdate(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, leased+", created_at DATETIME ON UPDATE NOW()")
		f.exec("INSERT INTO outbox (created_at) VALUES ('2020-03-01')")
		f.o.ReadOnly = true
		reader, _ := f.start()
		want := f.claim(reader)[0].Cells[7].Raw
		f.o.ReadOnly = false
		p, stop := f.start()
		f.equal(f.claim(p)[0].Cells[7].Raw, fmt.Sprint(want))
		stop()
		f.equal(f.value("CONCAT(status, ' ', DATE(created_at))"), "PENDING 2020-03-01")
	})
}

func TestJSONThatPrintsLargerThanAPacketIsPoison(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{sandbox.MySQLNoBinlog, sandbox.MySQL57} {
		f := newFixture(t, flavor.Shared(t), leased+", doc JSON")
		// A control character is printed as six.
		f.exec("INSERT INTO outbox (doc) VALUES " +
			"(JSON_ARRAY(REPEAT(CHAR(1 USING utf8mb4), @@max_allowed_packet DIV 5), 1)), ('1')")
		p, _ := f.start()
		rows := f.claim(p)
		f.equal([]any{flavor, len(rows), rows[0].Limit > 0, rows[1].Limit}, fmt.Sprintf("[%s 2 true 0]", flavor))
		p.Settle(rows[0].Claim, "row_too_large")
		f.settle(p, rows[1:])
		f.equal(f.value("GROUP_CONCAT(status ORDER BY id)"), "FAILED,PUBLISHED")
	}
}

func TestWritesAreSafeForStatementLogging(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "5.7", Args: []string{"--binlog-format=STATEMENT"}})
	f := newFixture(t, m, leased+", published_at DATETIME, touched DATETIME ON UPDATE NOW()")
	f.exec(insertion("a"))
	p, _ := f.start()
	f.publishes(p, "1")
	f.equal(f.value("(SELECT SUM(SUM_WARNINGS) FROM performance_schema.events_statements_summary_by_digest "+
		"WHERE DIGEST_TEXT LIKE 'UPDATE%outbox%')"), "0")
}
