package binlog_test

import (
	"regexp"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestRowsHaveThePaddingOfTheirTime(t *testing.T) {
	t.Parallel()
	for name, flavor := range map[string]sandbox.Flavor{"MySQL": "", "MariaDB": sandbox.MariaDB11} {
		t.Run(name, func(t *testing.T) {
			m := sandbox.RunMySQL(t, flavor.Options())
			for _, metadata := range []string{"MINIMAL", "FULL"} {
				if err := m.Exec(t.Context(), "SET GLOBAL binlog_row_metadata = "+metadata); err != nil {
					t.Fatal(err)
				}
				t.Run(metadata, func(t *testing.T) { testPadding(t, m) })
			}
		})
	}
}

func testPadding(t *testing.T, m *sandbox.MySQL) {
	const insert = "INSERT INTO o VALUES (42, 12345.67)"
	b := newDialectBench(t, m, "CREATE TABLE o (n INT UNSIGNED, f FLOAT)")

	// The reader has not seen the CREATE TABLE. It must notice that a table without padding gains some.
	b.exec(insert)
	b.caughtUpRows("n=42 f=12345.7")
	b.exec("ALTER TABLE o MODIFY n INT(5) ZEROFILL, MODIFY f FLOAT(10,2)", insert)
	b.caughtUpRows("n=00042 f=12345.67")

	// None of these statements changes the table map.
	stored := b.store()
	b.reader.Close()
	b.exec(insert, "ALTER TABLE o MODIFY n INT(3) ZEROFILL, MODIFY f FLOAT(10,3)", insert)
	b.resume(stored)
	b.caughtUpRows("n=00042 f=12345.67", "n=042 f=12345.670")

	// Earlier releases store layouts without the padding.
	stored = b.store()
	stored.columns = regexp.MustCompile(`,"display":\{.*?\}`).ReplaceAll(stored.columns, nil)
	b.reader.Close()
	b.exec(insert)
	b.resume(stored)
	b.caughtUpRows("n=042 f=12345.670")

	// Without the table, its padding is unknown. That is no reason to halt.
	b.reader.Close()
	b.exec("DROP TABLE o")
	b.resume(stored)
	b.caughtUpRows("n=42 f=12345.7")
}
