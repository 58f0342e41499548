//tier:long

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
)

const (
	placeholderRow = "BEGIN; INSERT INTO plain_1 (k, v) VALUES ('k', %s); " +
		"UPDATE plain_1 SET v = 'final' WHERE id = LAST_INSERT_ID(); COMMIT"
	marksRows = ", after_publish: {action: mark}"
)

// expectUpdated returns the only warning about updated rows, once the audit has passed the present.
func (s *auditSite) expectUpdated(ids ...string) status.UpdatedRows {
	s.t.Helper()
	st := s.audited()
	if len(st.UpdatedRows) != 1 || !slices.Equal(st.UpdatedRows[0].FirstIDs, ids) {
		s.t.Fatalf("want rows %q named; the audit says %q, with the warnings %q", ids, st.Audit.Summary, st.Warnings)
	}
	if st.Audit.Clean || strings.Contains(st.Audit.Summary, "verified") || len(st.PossibleLosses) > 0 || !st.Ready {
		s.t.Errorf("the audit says %q, with the warnings %q; ready: %v", st.Audit.Summary, st.Warnings, st.Ready)
	}
	return st.UpdatedRows[0]
}

// awaitPlain waits until so many rows of plain_1 meet a condition.
func (s *auditSite) awaitPlain(rows int, where string) {
	s.t.Helper()
	s.await("SELECT COUNT(*) FROM plain_1 WHERE "+where, fmt.Sprint(rows))
}

// follow runs a printed command, with the port that the system has chosen for the relay.
func (s *auditSite) follow(command string) {
	t := s.t
	t.Helper()
	if address, err := s.relay.HTTPAddr(); err == nil && s.relay.Running() {
		command += " --set http.address=" + address
	}
	if out, code := runAdvised(t, command); code != 0 {
		t.Fatalf("%s exits %d:\n%s", command, code, out)
	}
}

func expectPlainValues(t *testing.T, topic string, want ...string) {
	t.Helper()
	var got []string
	for _, m := range committedMessages(t, topic) {
		got = append(got, string(m.Value))
	}
	if !slices.Equal(got, want) {
		t.Errorf("Kafka has %q, want %q", got, want)
	}
}

func TestUpdatedPlaceholderIsNotCalledVerified(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader)
	s.run()
	s.exec("BEGIN;" + fmt.Sprintf(plainRow, 1, "plain") + "UPDATE plain_1 SET status = 'READY'; COMMIT")
	s.exec("UPDATE plain_1 SET v = 'erased'")
	s.expectVerified(1)
	s.exec(fmt.Sprintf(placeholderRow, "'{}'"))
	s.expectUpdated("2")
	stop(t, s.relay)
	commandSays(t, s.relay, 0, "plain_1 (id 2) was not published", "checkpoint", "show")

	s.run()
	named := s.expectUpdated("2")
	commandSays(t, s.relay, 0, named.Publish, "status", "--json")
	commandSays(t, s.relay, 64, "cannot be combined", "replay", "--updated", "--topic=other")
	s.follow(named.Publish + " --dry-run")
	for range 2 {
		s.follow(named.Publish + " --yes")
		expectPlainValues(t, topic, "plain", "{}", "final")
	}
	s.expectVerified(2)
}

func TestUpdatedNullPlaceholderGetsAdviceThatPublishesIt(t *testing.T) {
	t.Parallel()
	for _, once := range []bool{false, true} {
		s, topic := newPlainSite(t, e2e.SiteOptions{ExactlyOnce: once}, false, serialKey, idHeader+marksRows)
		r := start(t, s.Site, e2e.RelayOptions{Args: []string{"--set=audit.enabled=false"}})
		s.relay = r
		s.exec(fmt.Sprintf(placeholderRow, "NULL"))
		var halt *status.Halt
		waitStatus(t, r, "it halts", func(st status.Status) bool {
			halt = st.Halt
			return halt != nil
		})
		_, publish, ok := strings.Cut(halt.Remedy, "skip it and then run: ")
		if !ok || strings.Contains(halt.Remedy, "tombstone") {
			t.Fatalf("the remedy loses the event: %s", halt.Remedy)
		}
		s.follow(halt.Command)
		waitRelayed(t, s.Site, r)
		s.follow(publish + " --yes")
		expectPlainValues(t, topic, "final")
		s.awaitPlain(1, "status = 'PUBLISHED'")
		waitStatus(t, r, "the warning is gone", func(st status.Status) bool { return st.Ready && st.UpdatedRows == nil })
	}
}

func TestUpdatedByAnUpsertDoesNotStayPendingUnnamed(t *testing.T) {
	t.Parallel()
	const upsert = "INSERT INTO plain_1 (k, v) VALUES ('k', '%s') " +
		"ON DUPLICATE KEY UPDATE v = VALUES(v), status = 'PENDING'"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", UNIQUE (k)", idHeader+marksRows)
	s.run()
	s.exec(fmt.Sprintf(upsert, "first"))
	s.awaitPlain(1, "status = 'PUBLISHED'")
	s.expectVerified(1)
	s.exec(fmt.Sprintf(upsert, "second"))
	named := s.expectUpdated("1")
	source := s.audited().Name
	for _, metric := range []string{
		fmt.Sprintf(`updated_rows{source=%q}`, source),
		fmt.Sprintf(`unpublished_updates_total{reason="pending_again",source=%q,table=%q}`, source, named.Table),
	} {
		if n, err := s.relay.Metric(t.Context(), "outbox_relay_"+metric); n != 1 {
			t.Errorf("%s is %v, %v", metric, n, err)
		}
	}
	s.follow(named.Publish + " --yes")
	expectPlainValues(t, topic, "first", "second")
	s.awaitPlain(1, "status = 'PUBLISHED'")
	s.expectVerified(1)
}

func TestUpdatedByAReplaceWithAUUIDIsNamed(t *testing.T) {
	t.Parallel()
	const id = "5e1f0c3a-9b7d-4c21-8a55-0d2f6b1e7c44"
	const key = "id BINARY(16) PRIMARY KEY, UNIQUE (k)"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, key, idHeader)
	s.run()
	s.exec("REPLACE INTO plain_1 (id, k, v) VALUES (UUID_TO_BIN(UUID()), 'k', 'first')")
	s.exec("REPLACE INTO plain_1 (id, k, v) VALUES (UUID_TO_BIN('" + id + "'), 'k', 'second')")
	named := s.expectUpdated(id)
	stop(t, s.relay)
	s.follow(named.Publish + " --yes")
	expectPlainValues(t, topic, "first", "second")
	s.run()
	if st := s.audited(); st.UpdatedRows != nil {
		t.Errorf("the warning has stayed: %q", st.Warnings)
	}
}

func TestUpdatedRowsOutliveRetentionUntilDismissedOrSilenced(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader+", after_publish: {action: mark, retention: 1s}")
	s.run()
	s.exec(fmt.Sprintf(placeholderRow, "'{}'"))
	first := s.expectUpdated("1")
	s.exec(fmt.Sprintf(placeholderRow, "'{}'"))
	s.exec("UPDATE plain_1 SET status = 'PUBLISHED', published_at = NOW() - INTERVAL 1 DAY")
	s.exec(fmt.Sprintf(plainRow, 1, "later"))
	s.awaitPlain(0, "v = 'later'")
	s.awaitPlain(2, "v = 'final'")

	s.follow(first.Dismiss)
	s.awaitPlain(0, "id = 1")
	s.expectUpdated("2")
	s.awaitPlain(1, "id = 2")

	stop(t, s.relay)
	s.run("--set=tables.3.on_update=ignore")
	s.exec(fmt.Sprintf(placeholderRow, "'{}'"))
	s.awaitPlain(0, "id = 2")
	s.expectVerified(4)
}

// The checksums that protect a changed row leave out a DOUBLE.
func TestUpdatedRowIsDeletedOnlyOnceItIsPublished(t *testing.T) {
	t.Parallel()
	const settings = `, headers: [{name: price, value: "{price}"}], after_publish: {action: delete}`
	const key = "region VARBINARY(9) DEFAULT 'e''u', n INT, price DOUBLE DEFAULT 0, PRIMARY KEY (region, n)"
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, key, settings)
	s.run()
	s.exec("BEGIN; INSERT INTO plain_1 (n, k, v) VALUES (1, 'k', 'a'), (2, 'k', 'b'); " +
		"UPDATE plain_1 SET price = 7 WHERE n = 1; COMMIT")
	s.awaitPlain(0, "n = 2")
	s.follow(s.expectUpdated("652775/1").Publish + " --yes")
	expectPlainValues(t, topic, "a", "b", "a")
	s.awaitPlain(0, "TRUE")
}
