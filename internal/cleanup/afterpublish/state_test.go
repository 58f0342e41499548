package afterpublish

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

func TestStatusIsSpelledAsTheEnumHasIt(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t),
		"id INT PRIMARY KEY, status ENUM('pending', 'published') COLLATE utf8mb4_bin DEFAULT 'pending'",
		outbox.Policy{Action: outbox.Mark})
	x.exec("INSERT INTO o (id) VALUES (1)")
	x.markAll()
	x.expect("status FROM o", "published")
}

func TestCheckRefusesAStatusThatCannotBeWritten(t *testing.T) {
	t.Parallel()
	for column, published := range map[string]string{
		"TINYINT": "200", "INT UNSIGNED": "-1", "BIT(1)": "2", "VARCHAR(20) CHARSET latin1": "送信",
	} {
		x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY, status "+column,
			outbox.Policy{Action: outbox.Mark, Values: outbox.Values{Published: published}})
		if found := must(Check(t.Context(), x.o.Rules, x.o.Primary)); found[0].State != checks.Failed {
			t.Errorf("%s passes with %s", column, published)
		}
	}
}

func TestCheckWarnsThatMySQL57ReusesIDs(t *testing.T) {
	t.Parallel()
	for _, action := range []outbox.Action{outbox.Mark, outbox.Delete} {
		x := newOutbox(t, sandbox.MySQL57.Shared(t), "id INT AUTO_INCREMENT PRIMARY KEY, status TEXT",
			outbox.Policy{Action: action})
		got := fmt.Sprint(Check(t.Context(), x.o.Rules, x.o.Primary))
		if strings.Contains(got, "reuses the ids") != (action == outbox.Delete) {
			t.Errorf("action %d: %s", action, got)
		}
	}
}

func TestZeroPublishedAtIsMarked(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY, published_at DATETIME",
		outbox.Policy{Action: outbox.Mark})
	x.exec("INSERT IGNORE INTO o VALUES (1, '0001-01-01'), (2, '0000-00-00'), (3, '1970-01-01'), (4, '9999-12-31')")
	x.markAll()
	x.expect("SUM(ABS(DATEDIFF(published_at, NOW())) <= 1) FROM o", "4")
}

func TestTimesAreWrittenAndExpireInTheTablesZone(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY, published_at DATETIME, at DATETIME ON UPDATE NOW()",
		outbox.Policy{Action: outbox.Mark, Retention: 6 * time.Hour, Zone: time.FixedZone("", -13*3600)})
	const now = "UTC_TIMESTAMP() - INTERVAL 13 HOUR"
	x.exec("INSERT INTO o (id, published_at) VALUES (1, NULL), (2, " + now + "), (3, " + now + " - INTERVAL 7 HOUR)")
	x.markAll()
	x.expect("TIMESTAMPDIFF(HOUR, published_at, "+now+") = 0 AND at = published_at FROM o WHERE id = 1", "1")
	sandbox.Require(t, x.clean())
	x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", "1,2")
}

func TestJSONThatPrintsLargerThanAPacketIsMarked(t *testing.T) {
	t.Parallel()
	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--max-allowed-packet=1M"}})
	for action, remaining := range map[outbox.Action]string{
		outbox.Mark: "SUM(published_at IS NULL)", outbox.Delete: "COUNT(*)",
	} {
		x := newOutbox(t, server, "id INT PRIMARY KEY, doc JSON, published_at DATETIME", outbox.Policy{Action: action})
		// A control character is printed as six.
		x.exec("INSERT INTO o (id, doc) VALUES (1, '1'), (2, JSON_ARRAY(REPEAT(CHAR(1 USING utf8mb4), 2e5), 1)), (3, '3')")
		x.markAll()
		x.expect(remaining+" FROM o", "0")
	}
}

func TestMarkThatATriggerPartlyUndoesIsAnError(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY, status TEXT, published_at DATETIME(6)",
		outbox.Policy{Action: outbox.Mark})
	x.exec("CREATE TRIGGER frozen BEFORE UPDATE ON o FOR EACH ROW SET NEW.status = OLD.status",
		"INSERT INTO o (id) VALUES (1)")
	m := must(New(x.o, x.start))
	m.Connected(x.o.Primary.Login, &gtid.Set{})
	m.Read(time.Now().Add(time.Hour).UnixMicro())
	save(m, must(binlog.Inspect(t.Context(), x.o.Primary.Login)).Executed)
	ctx, cancel := context.WithCancel(t.Context())
	drained := make(chan error, 1)
	go func() {
		defer cancel()
		drained <- m.Drain(ctx, func() bool { return true })
	}()
	m.Run(ctx, func() bool { return true })
	if err := <-drained; !strings.Contains(fmt.Sprint(err), "has no effect") {
		t.Errorf("got %v", err)
	}
}

func TestARowThatChangedDoesNotVouchForTheNextMark(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY, n INT, status TEXT, published_at DATETIME(6)",
		outbox.Policy{Action: outbox.Mark})
	x.exec("CREATE TRIGGER frozen BEFORE UPDATE ON o FOR EACH ROW SET NEW.status = OLD.status")
	m := must(New(x.o, x.start))
	m.Connected(x.o.Primary.Login, &gtid.Set{})
	always := func() bool { return true }
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	defer func() {
		cancel()
		<-ended
	}()
	go func() {
		defer close(ended)
		m.Run(ctx, always)
	}()
	mark := func(statements ...string) error {
		x.exec(statements...)
		m.Read(time.Now().Add(time.Hour).UnixMicro())
		save(m, must(binlog.Inspect(ctx, x.o.Primary.Login)).Executed)
		return m.Drain(ctx, always)
	}
	if err := mark("INSERT INTO o (id, n) VALUES (1, 1)", "UPDATE o SET n = 2"); err != nil {
		t.Fatal(err)
	}
	if err := mark("INSERT INTO o (id, n) VALUES (2, 1)"); !strings.Contains(fmt.Sprint(err), "has no effect") {
		t.Errorf("got %v", err)
	}
}
