package start

import (
	"database/sql"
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
