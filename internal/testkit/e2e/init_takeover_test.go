package e2e_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// unwrapped joins the lines of each of init's messages.
func unwrapped(stderr string) string { return strings.ReplaceAll(stderr, "\n  ", " ") }

func wantProposed(t *testing.T, out, want string) {
	t.Helper()
	if !strings.Contains(out, want) && !strings.Contains(unwrapped(out), want) {
		t.Errorf("want %q in\n%s", want, out)
	}
}

func TestInitTakesOverUnsentRows(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	s.start = "snapshot"
	for i, c := range []struct{ column, sent, unsent string }{
		{"status CHAR(12) DEFAULT 'PENDING'", "status='PUBLISHED'", "status='PENDING'"},
		{"state ENUM('new', 'processing', 'sent') DEFAULT 'new'", "state='sent'", "state='processing'"},
		{"status CHAR(12) DEFAULT 'NEW'", "status='SENT'", "status='SENDING'"},
		{"status CHAR(12) DEFAULT 'NEW'", "status='SENT'", "status='IN_PROGRESS'"},
		{"processed BOOL DEFAULT 0", "processed=1", "processed=0"},
		{"sent_at DATETIME", "sent_at=NOW()", "sent_at='0001-01-01'"},
		{"sent_at DATETIME, last_error TEXT", "sent_at=NOW()", "last_error='timeout'"},
	} {
		columns := routedOutbox + "payload CHAR(1) DEFAULT 'x', " + c.column
		out := s.run(t, 0, s.initTable(t, fmt.Sprint("o", i), columns, c.sent, c.unsent)...)
		wantProposed(t, out, "start: snapshot")
		s.wantRecords(t, out, "t 7 x id=2")
	}
	wantProposed(t, s.run(t, 1, "init", s.Database()+".%", "--mysql", s.url), "1 row unsent")
	columns := routedOutbox + "payload TEXT, status CHAR(9) DEFAULT 'NEW'"
	wantProposed(t, s.run(t, 1, s.initTable(t, "odd", columns, "status='A'", "status='B'")...), "it has 2 rows")
	wantProposed(t, s.run(t, 1, s.initTable(t, "failed", columns, "status='FAILED'")...), "gave up on 1 row")
	columns = routedOutbox + "payload TEXT, status CHAR(1) DEFAULT 'Y'"
	wantProposed(t, s.run(t, 1, s.initTable(t, "letter", columns, "status='Y'")...), "it has 1 row")
}

func TestInitNamesTheRelayAfterItsTable(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	args := s.initTable(t, "o", routedOutbox+"payload TEXT")
	wantProposed(t, s.run(t, 0, args...), "name: "+s.Database()+"-o\n")
	wantProposed(t, s.run(t, 0, append(args, "--set=name=outbox-relay")...), "name: outbox-relay\n")
	nameOf := func(suffix string) string {
		out := s.run(t, 0, s.initTable(t, strings.Repeat("o", 60)+suffix, routedOutbox+"payload TEXT")...)
		return regexp.MustCompile(`\nname: .*`).FindString(out)
	}
	if name := nameOf("a"); name == nameOf("b") {
		t.Errorf("two long tables share %s", name)
	}
}

func TestInitKeepsAnAggregateInOneTopic(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	args := s.initTable(t, "o", "id SERIAL, aggregate_id INT DEFAULT 7, type TEXT, payload TEXT",
		"type='Made', payload='x'", "type='Paid', payload='y'")
	s.wantRecords(t, s.run(t, 0, args...), "o 7 x id=1 event_type=Made; o 7 y id=2 event_type=Paid")
}

func TestInitOrdersPooledIDsByTime(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	s.start = "snapshot"
	args := s.initTable(t, "o", "id BIGINT PRIMARY KEY, payload TEXT, created_at DATETIME(6) NOT NULL, sent_at DATETIME",
		"id=52, payload='x', created_at='2020-01-01'", "id=2, payload='y', created_at='2020-01-02'")
	const want = "o 52 x id=52; o 2 y id=2"
	s.wantRecords(t, s.run(t, 0, args...), want)
	s.wantRecords(t, s.run(t, 0, append(args, pollMode)...), want)
}

func TestARandomKeyNeedsNoOrderBy(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	s.start = "snapshot"
	args := s.initTable(t, "o", "id CHAR(36) PRIMARY KEY, payload TEXT, created_at DATETIME NOT NULL, sent_at DATETIME, "+
		"KEY (created_at)", "id='b', payload='x', created_at='2020-01-01'", "id='a', payload='y', created_at='2020-01-02'")
	for _, args := range [][]string{args, append(args, pollMode)} {
		config := s.run(t, 0, args...)
		if strings.Contains(config, "order_by") {
			t.Errorf("init has repeated the default:\n%s", config)
		}
		s.wantRecords(t, config, "o b x id=b; o a y id=a")
	}
}

func TestInitAsksWhichIDIsTheKey(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	args := s.initTable(t, "o", "id SERIAL, payload JSON",
		`payload='{"orderId": 1, "shopId": 1}'`, `payload='{"orderId": 2, "shopId": 1}'`)
	wantProposed(t, s.run(t, 1, args...), "orderId, shopId; the rule takes orderId")
}

func TestInitNoticesSwappedUUIDs(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	const id = "0123abcd-5678-49ef-8123-456789abcdef"
	args := s.initTable(t, "o", "id SERIAL, aggregate_id BINARY(16), payload TEXT",
		"payload='x', aggregate_id=UUID_TO_BIN('"+id+"', 1)")
	file, question, _ := strings.Cut(s.run(t, 1, args...), "\nwarning:") // of the existing row
	wantProposed(t, question, "uuid_swapped")
	s.wantRecords(t, strings.Replace(file, "|uuid}", "|uuid_swapped}", 1), "o "+id+" x id=1")
}

func TestInitPollsTheRowsThatTheOldSenderHadClaimed(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	columns := routedOutbox + "payload CHAR(1) DEFAULT 'x', status CHAR(12) DEFAULT 'NEW'"
	args := s.initTable(t, "o", columns, "status='SENT'", "status='SENDING'")
	s.wantRecords(t, s.run(t, 0, append(args, pollMode)...), "t 7 x id=2")
}
