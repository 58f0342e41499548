package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestInitSendsNoScheduledRowAtTheWrongTime(t *testing.T) {
	t.Parallel()
	s := newLayoutSite(t, sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--default-time-zone=+09:00"}}))
	const columns = "id SERIAL PRIMARY KEY, payload TEXT, sent_at DATETIME, available_at DATETIME, " +
		"created_at DATETIME DEFAULT NOW()"
	const utc, local = "UTC_TIMESTAMP()", "UTC_TIMESTAMP() + INTERVAL 9 HOUR"
	row := func(created, available string) string {
		return "payload = 'x', created_at = " + created + ", available_at = " + available
	}

	empty := s.initTable(t, "empty_box", columns)
	wantProposed(t, s.run(t, 1, empty...), "source.mode=poll")
	wantProposed(t, s.run(t, 1, append(empty, pollMode)...), "poll.time_zone")

	// The creation time may come from the DEFAULT, so it proves nothing about available_at.
	mixed := s.initTable(t, "mixed", columns, row(local, utc))
	wantProposed(t, s.run(t, 1, append(mixed, pollMode)...), "poll.time_zone")

	for table, now := range map[string]string{"in_utc": utc, "in_local": local} {
		args := s.initTable(t, table, columns, row(now, now), row(now, now+" + INTERVAL 1 HOUR"))
		config := s.run(t, 0, append(args, pollMode)...)
		if strings.Contains(config, "time_zone: UTC") != (now == utc) {
			t.Errorf("%s: got\n%s", table, config)
		}
	}
}
