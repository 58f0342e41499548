package poll

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestVanishedRowsAreToldFromCleanup(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]struct {
		options sandbox.MySQLOptions
		key     string
	}{
		"8.4": {sandbox.MySQLOptions{}, "CHAR(36)"},
		"5.7": {sandbox.MySQLOptions{Version: "5.7"}, "CHAR(36)"},
		"MariaDB": {sandbox.MySQLOptions{
			Version: "mariadb-11.8", Args: []string{"--log-bin-compress", "--log-bin-compress-min-len=10"},
		}, "UUID"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testVanishedRows(newFixture(t, sandbox.RunMySQL(t, server.options),
				"id "+server.key+" PRIMARY KEY, k VARCHAR(20), body LONGTEXT"))
		})
	}
}

func testVanishedRows(f *fixture) {
	f.db.SetMaxOpenConns(1)
	f.o.Routes.Rules[0].WhenNot, f.o.Routes.Rules[0].Otherwise = map[string][]string{"k": {"ignored"}}, "ignore"
	rules, err := router.New(f.o.Routes)
	f.must(err)
	login := f.o.Primary.Login
	login.Address = f.o.Primary.Addresses[0]
	insert := func(k string) string { return "INSERT INTO outbox VALUES (UUID(), '" + k + "', REPEAT('x', 99))" }
	const remove, begin, commit = "DELETE FROM outbox WHERE k <> 'new'", "BEGIN", "COMMIT"
	for _, c := range []struct {
		what       string
		lasting    bool
		statements []string
		want       int
	}{
		{"one transaction", false, []string{begin, insert("a"), insert("b"), remove, commit}, 2},
		{"cleanup beside an insert", false, []string{insert("a"), begin, insert("new"), remove, commit}, 0},
		{"an ignored row", true, []string{begin, insert("ignored"), remove, commit}, 0},
		{"a rollback", true, []string{begin, insert("a"), "SAVEPOINT s", remove, "ROLLBACK TO s", commit}, 0},
		{"minimal images", false, []string{
			remove, begin, insert("a"), "SET binlog_row_image = MINIMAL", remove, commit, "SET binlog_row_image = FULL",
		}, 1},
	} {
		before, err := binlog.Inspect(f.ctx, login)
		f.must(err)
		for _, statement := range c.statements {
			f.exec(statement)
		}
		reader, err := binlog.New(binlog.Options{
			Name: "test", Login: login, Addresses: f.o.Primary.Addresses, Start: before.Executed, Deletes: true,
			Tables: []catalog.TableName{f.o.Marking[0].Table},
			Memory: 1 << 20, RowLimit: 1 << 20, SpoolDir: f.TempDir(), SpoolLimit: 1 << 20,
		})
		f.must(err)
		s := VanishedSearch{Router: rules, Lasting: func(*event.Table) bool { return c.lasting }}
		err = s.Read(f.ctx, reader, time.Time{}, time.Now().Add(time.Hour))
		if reader.Close(); err != nil || s.Found.Rows != c.want {
			f.Errorf("%s: found %d rows, want %d: %v", c.what, s.Found.Rows, c.want, err)
		}
	}
}

func TestARowThatIsDeletedJustAfterItsCommitHasVanished(t *testing.T) {
	t.Parallel()
	row := &binlog.Row{
		Table: &event.Table{Columns: []event.Column{{Name: "id", PrimaryKey: true}}},
		Cells: []event.Cell{{State: event.CellValue, Raw: []byte{1}}},
	}
	for age, want := range map[time.Duration]int{time.Millisecond: 1, shortLife: 1, time.Minute: 0} {
		s := VanishedSearch{
			Lasting: func(*event.Table) bool { return true }, bindings: map[*event.Table]*router.Binding{row.Table: nil},
		}
		s.reset()
		s.recordInsert(row, commitPoint{1, 1})
		if s.recordDelete(row, commitPoint{2, 1 + age.Microseconds()}); s.Found.Rows != want {
			t.Errorf("found %d rows that were deleted after %v", s.Found.Rows, age)
		}
	}
}
