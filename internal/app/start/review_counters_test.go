package start

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"

	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

//tier:slow
func TestTheSQLThatRaisesACounterWorksOnEachServer(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"5.7", "8.4", "mariadb-11.8"} {
		t.Run(version, func(t *testing.T) {
			m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: version})
			database := m.NewDatabase(t)
			login, err := mysql.ParseDSN(m.RootDSN(database))
			sandbox.Require(t, err)
			login.MultiStatements = true
			for _, name := range []string{"outbox", "o'b\\`; é"} {
				table := router.TableName{Schema: database, Name: name}
				quoted := sqlname.QuoteTable(table)
				sandbox.Require(t, m.Exec(t.Context(), "CREATE TABLE "+quoted+" (id SERIAL)"))
				for _, want := range []int{9, 10} { // the second time, the counter has passed 9 and the table is empty
					db, err := sql.Open("mysql", login.FormatDSN())
					sandbox.Require(t, err)
					_, err = db.ExecContext(t.Context(), raiseCounter(table, 9)+"INSERT INTO "+quoted+" () VALUES ()")
					sandbox.Require(t, err)
					var id int
					sandbox.Require(t, db.QueryRowContext(t.Context(), "SELECT id FROM "+quoted).Scan(&id))
					db.Close()
					sandbox.Require(t, m.Exec(t.Context(), "DELETE FROM "+quoted))
					if id != want {
						t.Errorf("the next row of %s has the id %d, want %d", quoted, id, want)
					}
				}
			}
		})
	}
}

func TestNoCounterIsRaisedToItsEnd(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		dataType string
		next     uint64
		want     bool
	}{
		{"bigint", 1 << 40, true},
		{"int", 1 << 29, true},
		{"int", 1 << 30, false},
		{"mediumint", 1 << 23, false},
		{"smallint", 100, true},
		{"smallint", 40_000, false},
	} {
		if got := leavesRoom(c.dataType, c.next); got != c.want {
			t.Errorf("%s at %d: got %t", c.dataType, c.next, got)
		}
	}
}

func TestTablesWithoutSQLGetAnInstruction(t *testing.T) {
	t.Parallel()
	two := []router.TableName{{Schema: "app", Name: "a"}, {Schema: "app", Name: "b"}}
	for _, c := range []struct{ tables, others, steps int }{{0, 2, 1}, {2, 0, 1}, {1, 1, 2}} {
		steps := raiseSteps(two[:c.tables], c.others, 9)
		if len(steps) != c.steps || strings.Count(steps[0].Command, "AUTO_INCREMENT = 9") != c.tables {
			t.Errorf("%+v: got %s", c, steps.Line())
		}
	}
}
