package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

func TestOneRowDoesNotStopTheActionDelete(t *testing.T) {
	t.Parallel()
	for mode, newSite := range map[string]func(*testing.T, e2e.SiteOptions) markSite{
		"binlog": newMarkSite, "poll": newPollSite,
	} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, e2e.SiteOptions{})
			s.add("order", "a", "referenced", "b", "archived", "c")
			s.exec(`CREATE TABLE old LIKE orders_outbox; GRANT INSERT ON old TO <user>;
INSERT INTO old SELECT * FROM orders_outbox WHERE id = 4;
CREATE TABLE child (id BIGINT UNSIGNED, FOREIGN KEY (id) REFERENCES orders_outbox (id)); INSERT INTO child VALUES (2)`)
			r := s.start("action: delete, archive: " + s.Database() + ".old")
			s.await(rowStatuses, "referenced=PUBLISHED archived=PUBLISHED")
			s.add("order", "d")
			s.await("SELECT GROUP_CONCAT(aggregate_id ORDER BY id) FROM old", "a,b,archived,c,d")
			n, err := r.Metric(testContext(t), `outbox_relay_mark_abandoned_total{reason="refused",source="`+s.Name+`"}`)
			if n != 2 {
				t.Errorf("counted %v refused rows: %v", n, err)
			}
			if !strings.Contains(r.Log(), "key=2") {
				t.Errorf("the log does not name the row:\n%s", r.Log())
			}
			if got := s.records(); len(got) != 6 {
				t.Errorf("Kafka has %q", got)
			}
		})
	}
}
