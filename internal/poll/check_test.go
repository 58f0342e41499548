package poll

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/testkit/sandbox"
)

func TestCheckSaysWhatToDoAboutAMissingTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t, sandbox.SharedMySQL(t), leased)
	f.exec("DROP TABLE outbox")
	f.equal(f.finding("table").Steps.Line(),
		"correct the name in the configuration file or on the command line, or create the table")
}

func TestCheckWarnsOfAForeignKeyThatDeletesPendingRows(t *testing.T) {
	onEachServer(t, func(t *testing.T, m *sandbox.MySQL) {
		f := newFixture(t, m, leased+", order_id INT COMMENT 'no ON DELETE CASCADE'")
		f.exec("CREATE TABLE orders (id INT PRIMARY KEY)")

		for actions, warns := range map[string]bool{
			"ON DELETE CASCADE": true, "ON DELETE CASCADE ON UPDATE SET NULL": true,
			"ON DELETE RESTRICT": false, "ON DELETE SET NULL ON UPDATE CASCADE": false,
		} {
			f.exec("ALTER TABLE outbox ADD CONSTRAINT of_order FOREIGN KEY (order_id) REFERENCES orders (id) " + actions)
			found := f.finding("foreign key")
			namesBoth := strings.Contains(found.What, "of_order") && strings.Contains(found.What, "orders")
			if (found.State == checks.Warning && namesBoth) != warns {
				t.Errorf("%s: got %+v", actions, found)
			}
			f.exec("ALTER TABLE outbox DROP FOREIGN KEY of_order")
		}
	})
}
