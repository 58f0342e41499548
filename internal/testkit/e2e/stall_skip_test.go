//tier:slow

package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// refuses runs a command that must fail and say why.
func (s markSite) refuses(r *e2e.Relay, says string, args ...string) {
	s.t.Helper()
	out, err := r.Command(testContext(s.t), args...)
	if err != nil || out.Code != 1 || !strings.Contains(out.Stderr, says) {
		s.t.Fatalf("%v does not say %q: %+v, %v", args, says, out, err)
	}
}

// remedyAfterStall matches advice that puts both ways to publish a large row after the end of the stall.
var remedyAfterStall = regexp.MustCompile(`only then set kafka\.compression to gzip.*; or raise max\.message\.bytes`)

func TestNoSkipDropsTheOnlyCopyOfWaitingRows(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.Flavor("").Options())
	for _, c := range []string{
		"archived", "not archived", "half archived", "exactly-once", "poison in order", "poison in typo",
	} {
		t.Run(c, func(t *testing.T) {
			dir := t.TempDir()
			o := e2e.SiteOptions{MySQL: m, KafkaConfig: ", compression: none", ExactlyOnce: c == "exactly-once"}
			if strings.HasSuffix(c, "archived") {
				o.SourceConfig = fmt.Sprintf(", binlog_dir: %q", dir)
			}
			s := newMarkSite(t, o)
			r := s.start("action: none")
			open, err := filepath.Glob(filepath.Join(m.DataDir(), "binlog.0*"))
			sandbox.Require(t, err)
			early, err := os.ReadFile(slices.Max(open))
			sandbox.Require(t, err)
			insert(t, s.Site, e2e.Row{Kind: "late", Key: "a"}, e2e.Row{Kind: "late", Key: "b"},
				e2e.Row{Kind: "typo", Key: "c"})
			waitWaiting(t, s.Site, r, "typo", 1)
			if c == "not archived" {
				dir = t.TempDir()
			}
			paths := archiveAndPurge(t, m, dir)
			if c == "half archived" {
				name, _ := hideArchived(t, paths[len(paths)-1])
				sandbox.Require(t, os.WriteFile(filepath.Join(dir, name), early, 0o600))
			}

			skip := []string{"skip", "--topic", s.Name + ".typo"}
			if kind, ok := strings.CutPrefix(c, "poison in "); ok {
				s.exec(`INSERT INTO orders_outbox (aggregate_type, aggregate_id, event_type, payload, idempotency_key)
VALUES ('` + kind + `', 'd', 'Large', JSON_OBJECT('note', REPEAT('x', 2000000)), UUID())`)
				if kind == "typo" {
					waitWaiting(t, s.Site, r, "typo", 2)
					s.createKind("typo", 1)
					s.refuses(r, "skipping it would lose the others", "skip", haltedAt(t, r))
					return
				}
				skip = []string{"skip", haltedAt(t, r)}
			}
			if st, err := r.Status(testContext(t)); err != nil ||
				st.Halt != nil && !remedyAfterStall.MatchString(st.Halt.Remedy) {
				t.Errorf("the halt advises a restart that loses the waiting rows: %+v, %v", st.Halt, err)
			}
			if c == "archived" {
				s.command(r, skip...)
			} else {
				s.refuses(r, "first make those topics accept the rows", skip...)
			}
			s.createKind("late", 1)
			s.createKind("typo", 1)
			s.awaitRecords(r, "late", 2)
		})
	}
}

func TestARunUntilCaughtUpFailsIfItIsStoppedInAStall(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("late", "a")
	r := s.start("action: none", "--until-caught-up")
	waitWaiting(t, s.Site, r, "late", 1)
	if code, _, err := r.Stop(testContext(t)); err != nil || code != 1 {
		t.Errorf("exit code %d: %v", code, err)
	}
}

func TestAPolledSkipEndsDespiteALeasedRowAndNeedsAFailedStatus(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	s.deleteKind("shipment")
	s.add("order", "leased")
	s.exec(`UPDATE orders_outbox SET locked_by = 'another worker', locked_until = NOW() + INTERVAL 1 DAY;
ALTER TABLE shipments_outbox DROP status, DROP last_error, ADD KEY (published_at, id)`)
	s.add("typo", "a")
	s.add("shipment", "b")
	r := s.start("action: mark")
	waitWaiting(t, s.Site, r, "typo", 1)
	waitWaiting(t, s.Site, r, "shipment", 1)
	s.command(r, "skip", "--topic", s.Name+".typo")
	s.expect(rowStatuses, "leased=PENDING a=FAILED")

	waitWaiting(t, s.Site, r, "shipment", 1)
	s.refuses(r, "has no failed status", "skip", "--topic", s.Name+".shipment")
	s.createKind("shipment", 1)
	s.awaitRecords(r, "shipment", 1)
}

func TestSkipTopicNeedsTheDeadLetterTopicOfItsRule(t *testing.T) {
	inBothDeliveries(t, func(t *testing.T, exactlyOnce bool) {
		registry := httptest.NewServer(http.NotFoundHandler())
		defer registry.Close()
		letters := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
		s := newMarkSite(t, e2e.SiteOptions{
			ExactlyOnce: exactlyOnce,
			Config:      "poison: {topic: " + letters + "}\nschema_registry: {url: " + registry.URL + "}",
		})
		s.add("typo", "a")
		for _, schema := range []string{", schema: {format: avro}", ""} {
			r := start(t, s.Site, e2e.RelayOptions{RuleConfig: ", poison: {topic: " + letters + "-team}" + schema})
			waitWaiting(t, s.Site, r, "typo", 1)
			s.refuses(r, letters+"-team", "skip", "--topic", s.Name+".typo", "--dead-letter")
			r.Kill()
		}
	})
}
