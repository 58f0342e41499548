package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/operate"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/testkit/sandbox"
)

const routedOutbox = "id SERIAL PRIMARY KEY, topic CHAR(9) NOT NULL DEFAULT 't', aggregate_id INT NOT NULL DEFAULT 7, "

// initTable creates a table with rows, which are assignments, and returns init's arguments for it.
func (s *layoutSite) initTable(t *testing.T, name, columns string, rows ...string) []string {
	t.Helper()
	statements := fmt.Sprintf("CREATE TABLE %s (%s)", name, columns)
	for _, row := range rows {
		statements += fmt.Sprintf("; INSERT INTO %s SET %s", name, row)
	}
	sandbox.Require(t, s.ExecMany(testContext(t), statements))
	return []string{"init", s.Database() + "." + name, "--mysql", s.url}
}

func TestInitPublishesThePayloadAndNamesWhatItLeavesOut(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	for i, c := range []struct{ columns, row, record, comment string }{
		{routedOutbox + "event CHAR(40), payload_json JSON", "event='Paid', payload_json='{}'", "t 7 {} id=1", ": event\n"},
		{routedOutbox + "message CHAR(40), payload_json JSON", "message='hi', payload_json='{}'", "t 7 {} id=1", ": message"},
		{
			routedOutbox + "payload_json JSON, headers_json JSON", `payload_json='1', headers_json='{"a":2}'`,
			"t 7 1 id=1 a=2", "",
		},
		{routedOutbox + "note TEXT, doc TEXT", "note='hi', doc='{}'", "t 7 {} id=1", "with doc as the value"},
		{routedOutbox + "event_id CHAR(36), payload TEXT", "event_id='u', payload='x'", "t 7 x id=1 event_id=u", ""},
		{"id SERIAL, topic CHAR(9), msg_key CHAR(9), payload TEXT", "topic='t', msg_key='k', payload='x'", "t k x id=1", ""},
	} {
		out := s.run(t, 0, s.initTable(t, fmt.Sprint("o", i), c.columns, c.row)...)
		if s.wantRecords(t, out, c.record); !strings.Contains(out, c.comment) || strings.Contains(out, "would become") {
			t.Errorf("want %q and no data in\n%s", c.comment, out)
		}
	}
	out := s.run(t, 1, s.initTable(t, "two", routedOutbox+"body TEXT, content TEXT")...)
	if !strings.Contains(out, "the payload may be any of body, content") {
		t.Error(out)
	}
}

func TestInitKeepsTheDelaysOfWatermill(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	const columns = "`offset` SERIAL PRIMARY KEY, uuid CHAR(36), payload JSON, metadata JSON, " +
		"acked BOOLEAN NOT NULL DEFAULT FALSE, delayed_until TIMESTAMP NULL, KEY (acked, delayed_until)"
	args := s.initTable(t, "watermill_reminders", columns, "payload='1', delayed_until=NOW() + INTERVAL 1 DAY",
		"payload='2', delayed_until=NOW() - INTERVAL 1 DAY", "payload='3'")

	if out := s.run(t, 1, args...); !strings.Contains(out, "--set source.mode=poll") {
		t.Error(out)
	}
	out := s.run(t, 0, append(args, pollMode)...)
	if s.wantRecords(t, out, "reminders <nil> 2; reminders <nil> 3"); !strings.Contains(out, "action: mark") {
		t.Error(out)
	}
}

func TestInitPrintsARuleThatWorksForBinaryDebeziumColumns(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	const columns = "id CHAR(9) PRIMARY KEY, aggregatetype CHAR(9), type CHAR(9), payload BLOB, aggregateid "
	const row = "id='e', aggregatetype='a', type='T', payload='x', aggregateid=REPEAT('f', 16)"
	s.wantRecords(t, s.run(t, 0, s.initTable(t, "texts", columns+"CHAR(16)", row)...),
		"outbox.event.a ffffffffffffffff x id=e", "tables.0.debezium.context_headers=false")
	s.wantRecords(t, s.run(t, 0, s.initTable(t, "bytes", columns+"BINARY(16)", row)...),
		"outbox.event.a 66666666-6666-6666-6666-666666666666 x id=e event_type=T aggregate_type=a")
}

func TestInitDoesNotIgnoreAStatusColumn(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	const columns = routedOutbox + "payload CHAR(1) NOT NULL DEFAULT 'x', "
	for i, c := range [][3]string{
		{"status CHAR(12) NOT NULL, sent_at DATETIME", "status='CANCELLED'", `status (sampled values ["CANCELLED"])`},
		{"status CHAR(12) NOT NULL", "status='SENT'", `status (sampled values ["SENT"])`},
		{"status CHAR(12) DEFAULT 'NEW', published_at DATETIME", "status='RETRY'", `["RETRY"], default "NEW"`},
		{"deliveryState TINYINT NOT NULL, sent_at DATETIME", "deliveryState=2", `deliveryState (sampled values ["2"])`},
		{"sent BIT, sent_at DATETIME", "sent=NULL", `sent (sampled values ["NULL"])`},
		{"order_status CHAR(12) DEFAULT 'NEW'", "id=1", "unclear in order_status"},
		{"processed_at BIGINT", "processed_at=5", "set it in the rows that were already sent (see processed_at)"},
	} {
		out := s.run(t, 1, append(s.initTable(t, fmt.Sprint("o", i), columns+c[0], c[1]), pollMode)...)
		if !strings.Contains(out, c[2]) || strings.Contains(out, "CHOOSE") == strings.Contains(out, "ALTER") {
			t.Errorf("want %s, and either a choice or an ALTER in\n%s", c[2], out)
		}
	}
	binary := s.initTable(t, "bytes", columns+"status VARBINARY(9) DEFAULT 'new'", "id=1", "status='sent'")
	s.wantRecords(t, s.run(t, 0, append(binary, pollMode)...), "t 7 x id=1")
	args := s.initTable(t, "utc",
		"id CHAR(1) PRIMARY KEY, payload TEXT, occurred_at_utc DATETIME, processed_at_utc DATETIME",
		"id='a', payload='2', occurred_at_utc='2020-01-02'", "id='b', payload='1', occurred_at_utc='2020-01-01'",
		"id='c', payload='0', occurred_at_utc='2020-01-01', processed_at_utc=NOW()")
	s.wantRecords(t, s.run(t, 0, append(args, pollMode)...), "utc b 1 id=b; utc a 2 id=a")
}

func TestInitStartsAtThePresentPosition(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]func(sandbox.TB) *sandbox.MySQL{
		"MySQL": sandbox.SharedMySQL, "MariaDB": sandbox.MariaDB11.Shared, "files": sandbox.MySQLNoGTIDs.Shared,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLayoutSite(t, server(t))
			out := s.run(t, 0, s.initTable(t, "o", routedOutbox+"payload TEXT", "payload='before'")...)
			sandbox.Require(t, s.ExecMany(testContext(t), "INSERT INTO o SET payload='after'"))
			_, rest, _ := strings.Cut(out, "\n  start: ")
			s.start, _, _ = strings.Cut(rest, "\n")
			s.start = strings.Trim(s.start, `"`)
			s.wantRecords(t, out, "t 7 after id=2")
		})
	}
}

func TestInitPreviewsTheNewestRow(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	s.initTable(t, "o", routedOutbox+"payload TEXT", "payload='old'", "payload=CONCAT('a\nb', REPEAT('c', 200))")
	base, err := config.Load(config.Options{Search: []string{}, Sets: []string{
		"source.address=" + s.url, "source.password=relay", "kafka.brokers=127.0.0.1:9092", "tables.0.table=a.b",
	}})
	sandbox.Require(t, err)
	var preview strings.Builder
	_, err = operate.Propose(testContext(t), base, []catalog.TableName{{Schema: s.Database(), Name: "o"}}, &preview,
		operate.OldSender{Progress: new(outboxread.Progress)}, false)
	sandbox.Require(t, err)
	want := "#   topic: t\n#   key: 7\n#   value: a\\nb" + strings.Repeat("c", 77) + "...\n#   header id: 2\n" +
		"#   header outbox_id: 2\n"
	if !strings.HasSuffix(preview.String(), want) {
		t.Errorf("got\n%swant\n%s", &preview, want)
	}
}

func TestCheckComparesRulesWithColumnsAndSchemas(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.SharedMySQL(t))
	s.initTable(t, "o", routedOutbox+"payload TEXT, flag BOOLEAN, published_at DATETIME(6)")
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, map[string]string{
			"/schemas/types":              `[]`,
			"/subjects/a/versions/latest": `{"schema": "\"int\""}`,
			"/subjects/p/versions/latest": `{"schema": "message Sum {} message Order {}"}`,
		}[r.URL.Path])
	}))
	defer registry.Close()
	const file = `source: {address: %q, password: relay, start: snapshot}
kafka: {brokers: [%q]}
schema_registry: {url: %q}
tables:
- {table: %s.o, preset: none, topic: t, key: aggregate_id, value: "{payload}", when: {flag: [yes]},
   schema: {format: avro-binary, subject: a}}
- {table: %[4]s.o, preset: none, topic: t, key: "{id}", value: "{payload}", schema: {format: protobuf, subject: p}}
`
	text := fmt.Sprintf(file, s.url, sandbox.SharedKafka(t).Addrs()[0], registry.URL, s.Database())
	sandbox.Require(t, os.WriteFile(filepath.Join(s.Dir, "outbox-relay.yaml"), []byte(text), 0o600))
	out := s.run(t, 1, "check")
	for _, want := range []string{
		`failed .*when.flag: no row can have the value "yes"`, `warning .*"aggregate_id" is a constant`,
		`warning .*older schema version.*\n.*would misread them; set schema.version`,
		`warning .*labeled as Sum, the first of 2`,
	} {
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("want %s in\n%s", want, out)
		}
	}
}
