package afterpublish

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

func TestRangesSelectOnlyTheirKeys(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY", outbox.Policy{Action: outbox.Delete})
	x.exec("INSERT INTO o " + fmt.Sprintf(numbers, "n - 100"))
	var rows []*row
	sum := 0
	for id := 450; id > -90; id-- {
		if id%97 != 0 && (id < 200 || id > 250 || id%3 == 0) {
			rows, sum = append(rows, &row{Key: []string{strconv.Itoa(id)}}), sum+id
		}
	}
	x.expect("CONCAT(COUNT(*), ' ', SUM(id)) FROM o WHERE "+x.describe().keyRanges([]string{"id"}, rows),
		fmt.Sprint(len(rows), sum))
}

func (x *fixture) describe() *Table {
	s := must(x.o.Primary.Open(x.t.Context()))
	defer s.Close()
	return must(Describe(x.t.Context(), x.o.Rules, s.Conn, x.o.Rules[0].Table, false))
}

func TestRangesDoNotWaitForTheNextInsert(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{sandbox.MySQL57, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, flavor.Shared(t), "id INT AUTO_INCREMENT PRIMARY KEY, published_at DATETIME",
				outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
			x.exec("INSERT INTO o (id) SELECT NULL FROM information_schema.COLLATIONS LIMIT 150")
			open := must(x.db.Begin())
			defer open.Rollback()
			must(open.Exec("INSERT INTO o (id) VALUES (151)"))
			x.markAll()
			x.expect("COUNT(published_at) FROM o", "150")
			x.exec("UPDATE o SET published_at = '2020-01-01' WHERE id < 151 ORDER BY id LIMIT 150")
			table, w := x.describe(), newWriter(x.o)
			defer w.close()
			sandbox.Require(t, w.connect(t.Context()))
			s := retentionTurn{c: NewRetentionCleaner(x.o), retentionScan: &retentionScan{}, w: w, t: table}
			due := table.keyRanges(table.KeyNames(), must(s.readBatch(t.Context())).expired)
			if n, err := w.exec(t.Context(), table.deleteSQL(due)...); n != 150 {
				t.Errorf("deleted %d rows: %v", n, err)
			}
		})
	}
}

func TestLargeBatchesAreMarkedInTheServersTimeZone(t *testing.T) {
	t.Parallel()
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--default-time-zone=-03:30"}})
	x := newOutbox(t, server, "id INT PRIMARY KEY, published_at DATETIME, touched DATETIME ON UPDATE NOW()",
		outbox.Policy{Action: outbox.Mark, Retention: time.Hour})
	x.exec("INSERT INTO o (id) " + fmt.Sprintf(numbers, "n"))
	x.markAll()
	const now = "CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', '-03:30')"
	x.expect("SUM(ABS(TIMESTAMPDIFF(MINUTE, published_at, "+now+")) < 10 AND touched = published_at) FROM o", "600")
	x.exec("UPDATE o SET published_at = " + now + " - INTERVAL 61 MINUTE WHERE id > 100")
	sandbox.Require(t, x.clean())
	x.expect("COUNT(*) FROM o", "100")
}

func TestAnOpenInsertDoesNotStallMarking(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ change, left string }{
		"hash partitions":      {"ALTER TABLE o PARTITION BY HASH (id) PARTITIONS 4", "600"},
		"the last row is gone": {"DELETE FROM o WHERE id = 600", "599"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, sandbox.MariaDB11.Shared(t), "id INT PRIMARY KEY, published_at DATETIME",
				outbox.Policy{Action: outbox.Mark})
			x.exec("INSERT INTO o (id) "+fmt.Sprintf(numbers, "n"), c.change)
			open := must(x.db.Begin())
			defer open.Rollback()
			must(open.Exec("INSERT INTO o (id) VALUES (601)"))
			x.markAll()
			x.expect("COUNT(published_at) FROM o", c.left)
		})
	}
}
