package e2e_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const (
	insertFleeting = `INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('order', 'fleeting', 'Placed', '{}', UUID());`
	deleteFleeting = "DELETE FROM orders_outbox WHERE aggregate_id = 'fleeting';"
)

func TestSwitchToPollingRefusesRowsThatAreDeletedAtOnce(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.drain(0, "action: mark")
	refused := func(args ...string) (advice string) {
		t.Helper()
		out, err := r.Command(testContext(t), append([]string{"switch-mode", "poll"}, args...)...)
		sandbox.Require(t, err)
		advice = regexp.MustCompile(`--deletes-stopped=\S+`).FindString(out.Stderr)
		if out.Code != 1 || advice == "" || !strings.Contains(out.Stderr, "in the transaction that inserts them") {
			t.Fatalf("got %+v", out)
		}
		return advice
	}
	s.exec("BEGIN;" + insertFleeting + deleteFleeting + "COMMIT")
	advice := refused()
	expectCommand(t, r, 64, "is not a time", "switch-mode", "poll", "--deletes-stopped=yes")

	_, text, _ := strings.Cut(advice, "=")
	stopped, err := time.Parse(time.RFC3339, text)
	sandbox.Require(t, err)
	time.Sleep(time.Until(stopped))
	s.exec("BEGIN;" + insertFleeting + deleteFleeting + "COMMIT") // it has not stopped after all
	expectCommand(t, r, 0, "switched to poll", "switch-mode", "poll", refused(advice))
	if n, _ := deliveries(t, s.Site); n["fleeting"] != 2 {
		t.Errorf("Kafka has %v", n)
	}

	// check has little patience, which a loaded machine may exhaust.
	warns := func() bool {
		out, err := r.Command(testContext(t), "check", pollMode)
		return err == nil && out.Code == 0 && strings.Contains(out.Stdout, "inserts them")
	}
	if !sandbox.Within(2*time.Minute, warns) {
		t.Error("check does not warn of the rows")
	}
	expectCommand(t, r, 0, "", "replay", "--set", "source.mode=binlog", "--since", "1h", "--yes") // as it advises
	if n, _ := deliveries(t, s.Site); n["fleeting"] != 4 {
		t.Errorf("after a replay Kafka has %v", n)
	}
}

func TestFailedRowsAreReported(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "a", "b", "c")
	r := s.drain(0, "action: mark")
	s.exec("UPDATE orders_outbox SET status = 'FAILED' WHERE id < 3")
	const want = "never retries them: 2"
	expectCommand(t, r, 0, want, "check")
	expectCommand(t, r, 0, want, "switch-mode", "poll")
	expectCommand(t, r, 0, want, "check", pollMode)
	expectCommand(t, r, 0, want, "switch-mode", "binlog")
}
