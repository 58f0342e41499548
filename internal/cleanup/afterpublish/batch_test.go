package afterpublish

import (
	"testing"

	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

func TestTextOutsideASCIIIsMarkedInAnyCharset(t *testing.T) {
	t.Parallel()
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "5.7"}) // which stores any byte as ascii
	for name, c := range map[string]struct{ column, value string }{
		"utf8mb4 enum": {"ENUM('a', 'é') CHARSET utf8mb4", "'é'"},
		"latin1 enum":  {"ENUM('a', 'é') CHARSET latin1", "'é'"},
		"utf16 enum":   {"ENUM('a', 'b') CHARSET utf16", "'b'"},
		"utf8mb3":      {"VARCHAR(9) CHARSET utf8mb3", "'é'"},
		"ascii":        {"VARCHAR(9) CHARSET ascii", "x'61e9'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newOutbox(t, server, "id INT PRIMARY KEY, published_at DATETIME, c "+c.column,
				outbox.Policy{Action: outbox.Mark})
			x.exec("INSERT INTO o (id, c) VALUES (1, " + c.value + ")")
			x.markAll()
			x.expect("COUNT(published_at) FROM o", "1")
		})
	}
}

func TestTextThatMariaDBCannotConvertIsMarked(t *testing.T) {
	t.Parallel()
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "mariadb-11.8"})
	for action, remaining := range map[outbox.Action]string{
		outbox.Mark: "SUM(published_at IS NULL)", outbox.Delete: "COUNT(*)",
	} {
		x := newOutbox(t, server, "id INT PRIMARY KEY, c TEXT CHARSET ascii, published_at DATETIME",
			outbox.Policy{Action: action})
		x.exec("INSERT INTO o (id, c) VALUES (1, 'a'), (2, x'61e9'), (3, 'b')")
		x.markAll()
		x.expect(remaining+" FROM o", "0")
	}
}

func TestARowWithOtherFlagsIsNotMarked(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "a BOOL, b BOOL, c BOOL, id INT PRIMARY KEY, published_at DATETIME",
		outbox.Policy{Action: outbox.Mark})
	x.exec("INSERT INTO o (a, b, c, id) VALUES (1, 1, 0, 1), (1, 1, 0, 2)",
		"UPDATE o SET a = 0, b = 0, c = 1 WHERE id = 1")
	x.markAll()
	x.expect("GROUP_CONCAT(id) FROM o WHERE published_at IS NOT NULL", "2")
}
