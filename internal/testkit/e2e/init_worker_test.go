package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
	"outbox-relay/router"
)

// usualWorkerColumns are those of a typical polling worker's table. Unlike the recommended table, it has a numeric
// key, a column that each mark changes, and no index on (status, id).
const usualWorkerColumns = `
  id              BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  aggregate_type  VARCHAR(64)  NOT NULL,
  aggregate_id    BIGINT UNSIGNED NOT NULL,
  event_type      VARCHAR(100) NOT NULL,
  payload         JSON         NOT NULL,
  status          ENUM('PENDING','PROCESSING','PUBLISHED','FAILED') NOT NULL DEFAULT 'PENDING',
  attempts        INT UNSIGNED NOT NULL DEFAULT 0,
  locked_by       VARCHAR(128) NULL,
  locked_until    DATETIME(6)  NULL,
  last_error      TEXT         NULL,
  published_at    DATETIME(6)  NULL,
  idempotency_key VARCHAR(128) NOT NULL,
  created_at      DATETIME(6)  NOT NULL DEFAULT CURRENT_TIMESTAMP(6),
  updated_at      DATETIME(6)  NOT NULL DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6),
  UNIQUE KEY (idempotency_key),
  KEY (status, created_at),
  KEY (status, locked_until)`

// The worker has sent row 1, died with row 2, and not reached rows 3 and 4. Row 5 comes after the takeover.
// Row 4 has the oldest time, so the order of the worker's index is not that of the ids.
func TestInitTakesOverTheUsualWorkersTable(t *testing.T) {
	t.Parallel()
	for mode, wantStatuses := range map[string]string{
		"binlog": "PUBLISHED,PROCESSING,PENDING,PENDING,PENDING",
		"poll":   "PUBLISHED,PUBLISHED,PUBLISHED,PUBLISHED,PUBLISHED",
	} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			ctx, brokers := testContext(t), sandbox.SharedKafka(t).Addrs()
			s := &layoutSite{Site: site(t, e2e.SiteOptions{NoTopics: true})}
			s.url = "mysql://" + s.Database() + "@" + sandbox.SharedMySQL(t).Addr()
			row := func(n int) string {
				return fmt.Sprintf(`aggregate_type = '%s', aggregate_id = 18446744073709551615, event_type = 'Paid',
					payload = '{"n":%d}', idempotency_key = 'paid-%[2]d'`, s.Name, n)
			}
			command := s.initTable(t, "outbox_events", usualWorkerColumns,
				row(1)+", status = 'PUBLISHED', published_at = NOW(6)",
				row(2)+", status = 'PROCESSING', locked_by = 'worker', locked_until = NOW(6) - INTERVAL 1 SECOND",
				row(3),
				row(4)+", created_at = NOW(6) - INTERVAL 1 MINUTE")
			sandbox.Require(t, s.ExecMany(ctx, "GRANT SELECT, UPDATE ON outbox_events TO "+s.Database()))
			sandbox.Require(t, sandbox.SharedKafka(t).CreateTopic(ctx, "outbox.event."+s.Name, 1, 0, nil))

			config := s.run(t, 0, append(command, "--brokers", brokers[0],
				"--set=source.mode="+mode, "--set=http.address="+sandbox.ReserveAddr(t))...)
			t.Log(config)
			sandbox.Require(t, os.WriteFile(filepath.Join(s.Dir, "outbox-relay.yaml"), []byte(config), 0o600))
			checked := s.run(t, 0, "check")
			if asksForIndex := strings.Contains(checked, "ADD INDEX (`status`, `id`)"); asksForIndex != (mode == "poll") {
				t.Errorf("check should ask for an index in poll mode alone:\n%s", checked)
			}

			s.run(t, 0, "run", "--until-caught-up")
			sandbox.Require(t, s.ExecMany(ctx, "INSERT INTO outbox_events SET "+row(5)))
			s.run(t, 0, "run", "--until-caught-up")

			var want []string
			for n := 2; n <= 5; n++ {
				want = append(want, fmt.Sprintf(`18446744073709551615 {"n": %d} id=%[1]d event_type=Paid `+
					"aggregate_type=%s idempotency_key=paid-%[1]d", n, s.Name))
			}
			if got := recordsWithoutPositions(t, brokers, "outbox.event."+s.Name); !slices.Equal(got, want) {
				t.Errorf("the records are\n%q\nwant\n%q", got, want)
			}

			var statuses string
			const query = "SELECT GROUP_CONCAT(status ORDER BY id) FROM outbox_events"
			sandbox.Require(t, s.DB.QueryRowContext(ctx, query).Scan(&statuses))
			if statuses != wantStatuses {
				t.Errorf("the rows are %s, want %s", statuses, wantStatuses)
			}
		})
	}
}

// recordsWithoutPositions returns a topic's records as "key value headers".
func recordsWithoutPositions(t *testing.T, brokers []string, topic string) (records []string) {
	t.Helper()
	o := relaytest.ConsumeOptions{Brokers: brokers, Topics: []string{topic}}
	sandbox.Require(t, relaytest.Consume(testContext(t), o, func(m relaytest.Message) error {
		text := fmt.Sprintf("%s %s", m.Key, m.Value)
		for _, h := range m.Headers {
			if h.Key != router.PositionHeader {
				text += fmt.Sprintf(" %s=%s", h.Key, h.Value)
			}
		}
		records = append(records, text)
		return nil
	}))
	return records
}
