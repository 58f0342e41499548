//tier:long

package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func expectWords(t *testing.T, p problem.Problem, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(p.Line(), w) {
			t.Errorf("%q is not in: %s", w, p.Line())
		}
	}
}

func expectCheckOmits(t *testing.T, r *e2e.Relay, words string) {
	t.Helper()
	if out, err := r.Command(testContext(t), "check"); err != nil || strings.Contains(out.Stdout, words) {
		t.Errorf("check says %s%v", out.Stdout, err)
	}
}

func TestALostCheckpointIsNamed(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "a"))
	s.expectVerified(1)
	noProblem(t, s.relay)
	stop(t, s.relay)
	expectCheckOmits(t, s.relay, "lost checkpoint")
	sandbox.Require(t, os.Remove(s.CheckpointPath()))
	sandbox.Require(t, os.RemoveAll(s.CheckpointPath()+".backup"))
	commandSays(t, s.relay, 0, "lost checkpoint", "check")

	s.run()
	p := onlyProblem(t, s.relay, problem.CheckpointLost)
	expectWords(t, p, topic, "published again")
	waitRelayed(t, s.Site, s.relay)
	expectPlainValues(t, topic, "a", "a")
	stop(t, s.relay)
	s.run()
	if again := onlyProblem(t, s.relay, problem.CheckpointLost); again.ID != p.ID {
		t.Errorf("a restart changed the id from %s to %s", p.ID, again.ID)
	}
	commandSays(t, s.relay, exitOpen, "stays open", "fix", "--yes")
	s.command(s.relay, "fix", p.ID, "--yes")
	noProblem(t, s.relay)
}

func TestTheRecordsOfAnotherRelayAreNoLostCheckpoint(t *testing.T) {
	t.Parallel()
	first, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader)
	second, own := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader)
	second.run()
	config := configOf(t, second.relay)
	stop(t, second.relay)
	sandbox.Require(t, errors.Join(os.Remove(second.CheckpointPath()), os.RemoveAll(second.CheckpointPath()+".backup")))
	first.run()
	first.exec(fmt.Sprintf(plainRow, 1, "a"))
	first.expectVerified(1)

	second.options.Config = strings.ReplaceAll(config, own, topic)
	second.run()
	second.audited()
	noProblem(t, second.relay)
}

func TestATopicRecreatedWhileStoppedIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ polls, once bool }{
		"binlog": {}, "poll": {polls: true}, "exactly-once": {once: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const keys = serialKey + ", KEY (status, id)"
			s, topic := newPlainSite(t, e2e.SiteOptions{ExactlyOnce: c.once}, c.polls, keys, idHeader)
			s.run()
			s.exec(fmt.Sprintf(plainRow, 1, "a"))
			s.expectVerified(1)
			stop(t, s.relay)
			fixSite{s, topic}.recreateTopic()
			s.run()
			s.exec(fmt.Sprintf(plainRow, 1, "b"))
			p := onlyProblem(t, s.relay, problem.PossibleLoss)
			expectWords(t, p, topic+" was deleted and created again")
			s.command(s.relay, "dismiss", p.ID)
			stop(t, s.relay)
			s.run()
			s.exec(fmt.Sprintf(plainRow, 1, "c"))
			s.audited()
			noProblem(t, s.relay)
		})
	}
}

func TestAPlaceholderFilledLaterIsListedAndAnErasureIsNot(t *testing.T) {
	t.Parallel()
	s, topic := newPlainSite(t, e2e.SiteOptions{}, false, serialKey+", created_at DATETIME DEFAULT NOW()", idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "{}") + "UPDATE plain_1 SET status = 'READY'")
	s.exec("INSERT INTO plain_2 (k, v, created_at) VALUES ('k', 'personal', NOW() - INTERVAL 3 DAY);" +
		"UPDATE plain_2 SET v = 'erased'")
	s.audited()
	noProblem(t, s.relay)

	s.exec("UPDATE plain_1 SET v = 'final'")
	p := onlyProblem(t, s.relay, problem.RowsFilled)
	expectWords(t, p, "plain_1 (id 1)")
	if st := s.audited(); len(st.Warnings)+len(st.UpdatedRows) > 0 || !st.Audit.Clean {
		t.Errorf("a guess raises an alarm: %q, %+v", st.Warnings, st.Audit)
	}
	stop(t, s.relay)
	s.run()
	onlyProblem(t, s.relay, problem.RowsFilled)
	commandSays(t, s.relay, 7, "stays open", "fix", "--yes")
	expectPlainValues(t, topic, "{}", "personal")
	s.command(s.relay, "fix", p.ID, "--yes")
	noProblem(t, s.relay)
	expectPlainValues(t, topic, "{}", "personal", "final")
}

func TestAFilledRowHoldsBackNoDeletion(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader+", after_publish: {action: mark, retention: 1h}")
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "{}"))
	s.awaitPlain(1, "status = 'PUBLISHED'")
	s.exec("UPDATE plain_1 SET v = 'erased'")
	onlyProblem(t, s.relay, problem.RowsFilled)
	stop(t, s.relay)
	s.run("--set=tables.3.after_publish.retention=1s")
	s.awaitPlain(0, "TRUE")
}

// copiedSite returns a stopped site with one published row and the checkpoint in MySQL, and an empty server.
func copiedSite(t *testing.T) (s *auditSite, topic string, original, other *sandbox.MySQL) {
	t.Helper()
	original, other = sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s, topic = newPlainSite(t, e2e.SiteOptions{MySQL: original, MySQLStore: true}, false, serialKey, idHeader)
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "a"))
	s.expectVerified(1)
	stop(t, s.relay)
	return s, topic, original, other
}

// moveTo starts the site's relay on another server.
func (s *auditSite) moveTo(m *sandbox.MySQL, args ...string) {
	s.t.Helper()
	sandbox.Require(s.t, s.Move(m))
	s.options.Source, s.options.Args = m.Addr(), args
	s.relay = start(s.t, s.Site, s.options)
}

//tier:slow
func TestACloneIsNotCalledAPurge(t *testing.T) {
	t.Parallel()
	s, topic, original, clone := copiedSite(t)
	s.exec(fmt.Sprintf(plainRow, 1, "b"))
	sandbox.Require(t, clone.CloneFrom(testContext(t), original))
	s.moveTo(clone)
	p := onlyProblem(t, s.relay, problem.ServerCopied)
	expectWords(t, p, "saved on another server", "outbox-relay checkpoint reset")
	out, err := s.relay.Command(testContext(t), "check")
	if all := p.Line() + out.Stdout; err != nil || strings.Contains(all, "source.address") ||
		strings.Contains(all, "old one") || !strings.Contains(out.Stdout, "another server") {
		t.Errorf("a copy is sent to the original: %s%v", all, err)
	}
	commandSays(t, s.relay, exitOpen, "checkpoint reset", "fix", "--yes")
	expectPlainValues(t, topic, "a")
	commandSays(t, s.relay, 0, "must not publish to the same Kafka cluster", "fix", p.ID, "--yes", "--give-up")
	expectPlainValues(t, topic, "a", "b")
	noProblem(t, s.relay)
}

//tier:slow
func TestARestoredServerIsNamedWithTheNextSafeID(t *testing.T) {
	t.Parallel()
	s, topic, original, restored := copiedSite(t)
	ctx := testContext(t)
	sandbox.Require(t, restored.CloneFrom(ctx, original))
	s.run()
	s.exec(fmt.Sprintf(plainRow, 1, "b") + fmt.Sprintf(plainRow, 1, "c"))
	s.expectVerified(3)
	stop(t, s.relay)
	const skipGap = "--set=source.on_gap=skip" // a backup may have transactions after the checkpoint, and no binlog
	commandSays(t, s.relay, 0, "the next safe id is 4", "check", "--set=source.address="+restored.Addr(), skipGap)

	s.moveTo(restored, skipGap)
	var p problem.Problem
	waitStatus(t, s.relay, "it publishes, and names the restore", func(st status.Status) bool {
		for _, p = range st.Problems {
			if p.Code == problem.ServerRestored {
				return st.Ready
			}
		}
		return false
	})
	expectWords(t, p, "2 events (id 2, 3)", topic, "the next safe id is 4")
	commandSays(t, s.relay, 0, "Do this first: consumers that deduplicate", "fix", p.ID, "--yes")
}

func TestResetAfterAMoveDoesNotWarnOfTheNextRun(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{MySQLStore: true})
	r := start(t, s, e2e.RelayOptions{Args: []string{"--set=checkpoint.store=file"}})
	waitStatus(t, r, "it has caught up", func(st status.Status) bool { return st.CaughtUp })
	stop(t, r)
	commandSays(t, r, 0, "", "checkpoint", "move", "--from", "checkpoint.store=file")
	out, err := r.Command(testContext(t), "checkpoint", "reset", "--set", "checkpoint.store=file")
	if err != nil || strings.Contains(out.Stdout, "warning") || !strings.Contains(out.Stdout, "relay continues from") {
		t.Errorf("got %+v, %v", out, err)
	}
	commandSays(t, r, 0, "will never be published", "checkpoint", "reset")
}
