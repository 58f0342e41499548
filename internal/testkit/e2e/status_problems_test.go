//tier:long

package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// onlyProblem waits until the list has one problem of the code with all of the effects, and nothing else.
func onlyProblem(t *testing.T, r *e2e.Relay, code problem.Code, effects ...string) (p problem.Problem) {
	t.Helper()
	what := fmt.Sprintf("the only problem is %s, with the effects %q", code, effects)
	waitStatus(t, r, what, func(st status.Status) bool {
		if len(st.Problems) != 1 {
			return false
		}
		p = st.Problems[0]
		all := strings.Join(p.Effects, "\n")
		return p.Code == code && !slices.ContainsFunc(effects, func(e string) bool { return !strings.Contains(all, e) })
	})
	expectPlainText(t, p)
	return p
}

func noProblem(t *testing.T, r *e2e.Relay) {
	t.Helper()
	waitStatus(t, r, "the list is empty", func(st status.Status) bool {
		return st.Ready && st.Problems != nil && len(st.Problems) == 0
	})
}

func TestTheAuditIsNotAllClearBesideUndeliveredRows(t *testing.T) {
	t.Parallel()
	for policy, code := range map[string]problem.Code{"dead_letter": problem.DeadLetters, "skip": problem.RowsSkipped} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			dead := sandbox.SharedKafka(t).NewTopic(t, 1, nil)
			s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey,
				idHeader+", poison: {policy: "+policy+", topic: "+dead+"}")
			s.run()
			s.exec("INSERT INTO plain_1 (k, v) VALUES ('k', 'a'), (NULL, 'b')")
			st := s.audited()
			if a := st.Audit; strings.Contains(a.Summary, "verified") || strings.Contains(a.Summary, "0 missing") ||
				!strings.HasSuffix(a.Summary, "1 row not in Kafka") {
				t.Fatalf("the audit says %+v", a)
			}
			var before problem.Problem
			waitStatus(t, s.relay, "the row is named", func(st status.Status) bool {
				before = st.Problems[0]
				return slices.Equal(before.Rows.FirstIDs, []string{"2"})
			})
			commandSays(t, s.relay, 0, "publishing. 1 problem: 1 row is missing from Kafka.", "status")
			stop(t, s.relay)
			s.relay = start(t, s.Site, s.options)
			waitStatus(t, s.relay, "the problem is listed again", func(st status.Status) bool {
				if strings.Contains(status.Headline(&st, st.Problems), "publishing. No problems") {
					t.Fatal("a restart gives the all-clear")
				}
				return len(st.Problems) > 0
			})
			p := onlyProblem(t, s.relay, code)
			if p.ID != before.ID {
				t.Errorf("a restart changed the id from %s to %s", before.ID, p.ID)
			}
			metric := fmt.Sprintf("outbox_relay_problems{code=%q,source=%q}", code, s.Name)
			if n, err := s.relay.Metric(t.Context(), metric); n != 1 {
				t.Errorf("%s is %v: %v", metric, n, err)
			}
			last, _, _ := strings.Cut(p.Steps[len(p.Steps)-1].Command, " --config ")
			if code == problem.DeadLetters { // fix asks
				last += " --yes"
			}
			s.command(s.relay, strings.Fields(last)[1:]...)
			noProblem(t, s.relay)
		})
	}
}

// outageSites returns a running relay with the audit, marking and retention for each mode and store.
func outageSites(t *testing.T, o e2e.SiteOptions) (sites []*auditSite) {
	t.Helper()
	for i := range 3 {
		o.MySQLStore, o.ExactlyOnce = i == 0, i == 1
		s := newAuditSite(t, o, i == 2)
		s.options.RuleConfig = ", after_publish: {action: mark, retention: 1h}"
		s.run()
		sites = append(sites, s)
	}
	return sites
}

func TestAMissingTopicIsOneProblem(t *testing.T) {
	t.Parallel()
	for _, s := range outageSites(t, e2e.SiteOptions{}) {
		insert(t, s.Site, e2e.Row{Kind: "late", Key: "a"}, e2e.Row{Kind: "late", Key: "b"})
		p := onlyProblem(t, s.relay, problem.TopicStalled, "2 rows are waiting")
		if !p.Blocks || p.Topic != s.Name+".late" || !strings.HasPrefix(p.Steps[0].Command, "kafka-topics.sh ") {
			t.Errorf("got %+v", p)
		}
		commandSays(t, s.relay, 0, "running relay", "check")
		if err := s.CreateTopic(testContext(t), p.Topic); err != nil {
			t.Fatal(err)
		}
		noProblem(t, s.relay)
		out, err := s.relay.Command(testContext(t), "check")
		if err != nil || out.Code != 0 || strings.Contains(out.Stdout, "running relay") {
			t.Errorf("check after the stall: %+v, %v", out, err)
		}
	}
}

//tier:slow
func TestAnOutageIsOneProblem(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	m, k := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	sites := outageSites(t, e2e.SiteOptions{MySQL: m, Kafka: k})
	write := func() {
		for _, s := range sites {
			insert(t, s.Site, e2e.Row{Kind: "order", Key: "a"}, e2e.Row{Kind: "shipment", Key: "b"})
		}
	}
	outage := func(code problem.Code, stop func() error, start func() error) {
		t.Helper()
		write()
		if err := stop(); err != nil {
			t.Fatal(err)
		}
		if code == problem.KafkaUnavailable {
			write()
		}
		for _, s := range sites {
			waitStatus(t, s.relay, "it is not ready", func(st status.Status) bool { return !st.Ready })
			onlyProblem(t, s.relay, code)
			out, _ := s.relay.Command(ctx, "status")
			if t.Log(out.Stdout); strings.Count(out.Stdout, "connection refused") > 1 {
				t.Error("the cause is printed more than once")
			}
		}
		if err := start(); err != nil {
			t.Fatal(err)
		}
		for _, s := range sites {
			noProblem(t, s.relay)
		}
	}
	outage(problem.KafkaUnavailable, func() error { return k.Stop(ctx) }, func() error { return k.Start(ctx) })
	outage(problem.MySQLUnavailable, func() error { return m.Stop(ctx) }, func() error { return m.Start(ctx) })
}

func TestACorrectedRowOfAStalledTopicIsCountedOnce(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, marks)
	s.restartWith("topic: "+s.topic, `topic: "`+s.topic+`{k}"`)
	s.exec("INSERT INTO plain_1 (k, v) VALUES ('typo', 'b')")
	s.listed(problem.TopicStalled)
	s.exec("UPDATE plain_1 SET k = '' WHERE v = 'b'")
	awaitChangedRows(t, s.relay)

	onlyProblem(t, s.relay, problem.TopicStalled, "1 row is waiting")
	commandSays(t, s.relay, 1, "1 problem: at least 1 row is waiting", "status")
}
