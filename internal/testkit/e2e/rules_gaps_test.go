package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// gapSite has the tables "kept" and "moving", each with a topic of one partition. s.topic is the topic of moving.
type gapSite struct {
	fixSite

	keptTopic string
}

func newGapSite(t *testing.T) gapSite {
	t.Helper()
	kafka := sandbox.SharedKafka(t)
	site := newAuditSite(t, e2e.SiteOptions{MySQLStore: true}, false)
	s := gapSite{fixSite{site, kafka.NewTopic(t, 1, nil)}, kafka.NewTopic(t, 1, nil)}
	s.exec("CREATE TABLE moving (" + fixKey + ", k VARCHAR(9) DEFAULT 'k', v VARCHAR(9), typo VARCHAR(9) DEFAULT '', " +
		"status VARCHAR(20) DEFAULT 'PENDING', published_at DATETIME(6)); CREATE TABLE kept LIKE moving; " +
		"GRANT SELECT, UPDATE, DELETE ON " + s.Database() + ".* TO <user>")
	return s
}

// rule returns a rule in flow style. more begins with a comma.
func (s gapSite) rule(table, more string) string {
	topic := map[string]string{"kept": s.keptTopic, "moving": s.topic}[table]
	return fmt.Sprintf(`{table: %s.%s, preset: none, key: "{k}", value: "{v}", topic: "%s{typo}"%s%s}`,
		s.Database(), table, topic, idHeader, more)
}

// configure sets the configuration of the next relay, and returns it. rest has the key tables or sources.
func (s gapSite) configure(source, rest string) string {
	if !strings.HasPrefix(rest, "sources") {
		source += fmt.Sprintf(", address: %q", sandbox.SharedMySQL(s.t).Addr())
	}
	s.options.Config = fmt.Sprintf(`name: %s
source: {user: %s, password: relay, heartbeat: 1s%s}
kafka: {brokers: [%q]}
checkpoint: {store: mysql}
audit: {delay: 1s}
http: {address: "127.0.0.1:0"}
%s
`, s.Name, s.Database(), source, s.kafka.Addrs()[0], rest)
	return s.options.Config
}

func (s gapSite) withRules(source string, rules ...string) string {
	return s.configure(source, "tables: ["+strings.Join(rules, ", ")+"]")
}

// run starts a relay, and waits for the end of its snapshot.
func (s gapSite) run() {
	s.t.Helper()
	s.fixSite.run()
	s.awaitSnapshotEnd()
}

// emit commits a row for each letter, and deletes the row in the same transaction.
func (s gapSite) emit(letters string) {
	s.t.Helper()
	for letter := range strings.SplitSeq(letters, "") {
		s.exec("BEGIN; INSERT INTO moving (v) VALUES ('" + letter + "'); " +
			"DELETE FROM moving WHERE id = LAST_INSERT_ID(); COMMIT")
	}
}

func (s gapSite) awaitValues(want string) {
	s.t.Helper()
	sandbox.Eventually(s.t, "Kafka has "+want, func() bool { return len(s.values()) >= len(want) })
	s.expectValues(want)
}

// examined waits until the relay has closed its gaps, and returns the possible losses.
func (s gapSite) examined() []status.PossibleLoss {
	s.t.Helper()
	var found []status.PossibleLoss
	waitStatus(s.t, s.relay, "the gaps are examined", func(st status.Status) bool {
		found = st.PossibleLosses
		return st.CaughtUp && st.Snapshot == nil && !slices.Contains(st.Checking, problem.PossibleLoss)
	})
	return found
}

// sendAsOtherPublisher produces a record without headers for each letter.
func (s gapSite) sendAsOtherPublisher(letters string) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes, config.Producer.Retry.Max = true, 100
	producer, err := sarama.NewSyncProducer(s.kafka.Addrs(), config)
	sandbox.Require(s.t, err)
	defer producer.Close()
	for letter := range strings.SplitSeq(letters, "") {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{
			Topic: s.topic, Key: sarama.StringEncoder("k"), Value: sarama.StringEncoder(letter),
		})
		sandbox.Require(s.t, err)
	}
}

//tier:long
func TestASnapshotAccountsForDeletedRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before  func(gapSite)
		added   bool   // the table is added to a running relay
		missing int    // rows
		want    string // Kafka's values in the end; "s" is a row that the snapshot finds
	}{
		"a first start":  {before: func(s gapSite) { s.emit("ab") }, missing: 2, want: "sab"},
		"an added table": {before: func(s gapSite) { s.emit("ab") }, added: true, missing: 2, want: "sab"},
		"a job has truncated the table": {missing: 1, want: "sa", before: func(s gapSite) {
			s.exec("INSERT INTO moving (v) VALUES ('a'); TRUNCATE moving; ALTER TABLE moving AUTO_INCREMENT = 9")
		}},
		"another publisher has sent them": {want: "abs", before: func(s gapSite) {
			s.emit("ab")
			s.sendAsOtherPublisher("ab")
		}},
		"another publisher has sent one of two equal rows": {missing: 1, want: "asa", before: func(s gapSite) {
			s.emit("aa")
			s.sendAsOtherPublisher("a")
		}},
		"another table does not exist yet": {want: "s", before: func(s gapSite) { s.exec("DROP TABLE kept") }},
		"another table had a write in statement format": {want: "s", before: func(s gapSite) {
			s.exec("SET binlog_format = STATEMENT; INSERT INTO kept (v) VALUES ('x')")
		}},
		"no row was deleted, and the table was altered": {want: "as", before: func(s gapSite) {
			s.exec("INSERT INTO moving (v) VALUES ('a'); ALTER TABLE moving DROP published_at, ADD n INT FIRST")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newGapSite(t)
			s.withRules(", start: snapshot", s.rule("kept", ""))
			if c.added {
				s.run()
			}
			c.before(s)
			s.exec("INSERT INTO moving (v) VALUES ('s')")

			config := s.withRules(", start: snapshot", s.rule("kept", ""), s.rule("moving", ", from: snapshot"))
			if c.added {
				s.audited() // the checkpoint has passed the rows
				file := t.TempDir() + "/new.yaml"
				sandbox.Require(t, os.WriteFile(file, []byte(config), 0o600))
				// The search has a time limit, which a busy machine can exceed.
				sandbox.Eventually(t, "check mentions the deleted rows", func() bool {
					out, _ := exec.CommandContext(t.Context(), s.relay.Cmd.Path, "check", "--json", "--config", file).Output()
					return strings.Contains(string(out), `"rules.deleted_rows"`)
				})
				reload(t, s.relay, config, true)
			} else {
				s.run()
			}

			s.awaitValues(c.want[:len(c.want)-c.missing])
			if c.missing > 0 {
				p := onlyProblem(t, s.relay, problem.PossibleLoss)
				if p.Reason != string(loss.BeforeSnapshot) || !strings.Contains(p.What, fmt.Sprintf("(%d row", c.missing)) {
					t.Errorf("status lists %+v", p)
				}
				s.fix(0, "is resolved", "--yes")
			}
			if losses := s.examined(); len(losses) > 0 {
				t.Errorf("the possible losses are %+v", losses)
			}
			s.expectValues(c.want)
		})
	}
}

//tier:long
func TestALostCheckpointReportsTheRowsThatTheSnapshotCannotSee(t *testing.T) {
	t.Parallel()
	s := newGapSite(t)
	s.withRules(", start: snapshot", s.rule("moving", ""))
	s.run()
	s.emit("a")
	s.awaitValues("a")
	stop(t, s.relay)
	s.emit("b")
	commandSays(t, s.relay, 0, "", "checkpoint", "reset", "--yes")

	// Even a run that exits must store what it has found.
	commandSays(t, s.relay, 0, "rows may be missing from Kafka", "run", "--until-caught-up")
	s.run()
	s.fix(0, "is resolved", s.listed(problem.PossibleLoss).ID, "--yes")
	s.expectValues("ab")
}

//tier:long
func TestAMovedRuleContinuesWhereItsSourceStopped(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ start, from string }{
		"to a new source":                {start: "snapshot"},
		"to a new source with latest":    {start: "latest"},
		"to a source that is further on": {start: "latest", from: ", from: snapshot"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newGapSite(t)
			s.exec("CREATE TABLE third LIKE moving")
			third := strings.Replace(s.rule("kept", ""), ".kept", ".third", 1)
			address := sandbox.SharedMySQL(t).Addr()
			sources := func(old, added string) string {
				entries := fmt.Sprintf("sources:\n  - {name: old, address: %q, start: snapshot, tables: [%s]}", address, old)
				if added != "" {
					entries += fmt.Sprintf("\n  - {name: new, address: %q, start: %s, tables: [%s]}", address, c.start, added)
				}
				return s.configure("", entries)
			}
			settled := func() {
				waitOverview(t, s.relay, "all sources have settled", func(v status.Overview) bool {
					return !slices.ContainsFunc(v.Sources, func(st status.Status) bool {
						return !st.CaughtUp || slices.Contains(st.Checking, problem.PossibleLoss)
					})
				})
			}

			existing := c.from != ""
			both := s.rule("kept", "") + ", " + s.rule("moving", "")
			if sources(both, ""); existing {
				sources(both, third)
			}
			s.relay = start(t, s.Site, s.options)
			settled()
			s.exec("INSERT INTO moving (v) VALUES ('a')")
			s.awaitValues("a")

			if existing {
				commandSays(t, s.relay, 0, "paused", "pause", "--source", "old")
				s.emit("bc")
				s.exec("INSERT INTO third (v) VALUES ('t')")
				sandbox.Eventually(t, "the other source is past the rows", func() bool {
					return len(committedMessages(t, s.keptTopic)) == 1
				})
				reload(t, s.relay, sources(s.rule("kept", ""), third+", "+s.rule("moving", c.from)), true)
				commandSays(t, s.relay, 0, "", "resume", "--source", "old")
			} else {
				stop(t, s.relay)
				s.emit("bc")
				sources(s.rule("kept", ""), s.rule("moving", ""))
				s.relay = start(t, s.Site, s.options)
			}

			s.emit("d")
			s.awaitValues("abcd")
			settled()
			now := time.Now()
			waitOverview(t, s.relay, "both sources are audited", func(v status.Overview) bool {
				return !slices.ContainsFunc(v.Sources, func(st status.Status) bool {
					if len(st.Problems) > 0 {
						t.Fatalf("%s lists %+v", st.Name, st.Problems)
					}
					return st.Audit == nil || st.Audit.Through.Before(now)
				})
			})
			s.expectValues("abcd")
			if n := len(committedMessages(t, s.keptTopic)); n > 1 {
				t.Errorf("the other table's row was published %d times", n)
			}
		})
	}
}

//tier:long
func TestSeveralRulesMoveBesideANewTable(t *testing.T) {
	t.Parallel()
	s := newGapSite(t)
	s.exec("CREATE TABLE a_moving LIKE moving; CREATE TABLE new LIKE moving")
	const deletes = ", after_publish: {action: delete, retention: 15s}"
	other := func(table string) string { return strings.Replace(s.rule("kept", deletes), ".kept", "."+table, 1) }
	moved := other("a_moving") + ", " + s.rule("moving", deletes)
	entry := func(name, rules string) string {
		const format = "\n  - {name: %s, address: %q, start: snapshot, tables: [%s]}"
		return fmt.Sprintf(format, name, sandbox.SharedMySQL(t).Addr(), rules)
	}

	s.configure("", "sources:"+entry("old", s.rule("kept", "")+", "+moved))
	s.relay = start(t, s.Site, s.options)
	waitOverview(t, s.relay, "it has caught up", func(v status.Overview) bool { return v.Sources[0].CaughtUp })
	s.exec("INSERT INTO moving (v) VALUES ('a')")
	s.awaitValues("a")
	stop(t, s.relay)

	s.emit("b")
	s.exec("INSERT INTO a_moving (v) VALUES ('x'); INSERT INTO new (id, v) VALUES (9, 'y'); DELETE FROM new")
	s.configure("", "sources:"+entry("old", s.rule("kept", ""))+entry("new", moved+", "+other("new")))
	s.relay = start(t, s.Site, s.options)
	s.awaitValues("ab")
	waitOverview(t, s.relay, "the new table's row is reported", func(v status.Overview) bool {
		losses := v.Sources[1].PossibleLosses
		return len(losses) == 1 && slices.Equal(losses[0].Tables, []string{s.Database() + ".new"})
	})

	// The new source also deletes the row that the old source has published.
	commandSays(t, s.relay, 0, "is resolved", "fix", "--yes", "--source", "new")
	s.await("SELECT COUNT(*) FROM moving", "0")
}

//tier:long
func TestThePreviewOfAnEditLeavesTheRelayConnected(t *testing.T) {
	t.Parallel()
	s := newGapSite(t)
	config := s.withRules(", start: snapshot", s.rule("moving", ""))
	s.run()
	s.emit("a")
	s.awaitValues("a")

	file := t.TempDir() + "/new.yaml"
	sandbox.Require(t, os.WriteFile(file, []byte(strings.Replace(config, `key: "{k}"`, `key: "{id}"`, 1)), 0o600))
	sandbox.Eventually(t, "check has read the row from the binlog", func() bool {
		out, _ := exec.CommandContext(t.Context(), s.relay.Cmd.Path, "check", "--config", file).Output()
		return strings.Contains(string(out), "changes the key")
	})
	s.emit("b")
	s.awaitValues("ab")
	if log := s.relay.Log(); strings.Contains(log, "source connection lost") {
		t.Error(log)
	}
}

//tier:long
func TestNarrowingARuleReportsItsWaitingRows(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		t.Helper()
		s := newGapSite(t)
		source, marking := ", start: snapshot", ""
		if polls {
			source, marking = ", mode: poll", marks
		}
		usual := s.rule("moving", marking+", otherwise: ignore, when: {k: [k]}")
		s.withRules(source, usual, s.rule("moving", marking+", when: {k: [rare]}"))
		s.run()
		s.exec("INSERT INTO moving (k, v, typo, created_at) VALUES ('rare', 'w', 'x', NOW(3) - INTERVAL 9 SECOND)")
		s.exec("INSERT INTO moving (v) VALUES ('a'); INSERT INTO moving (k, v) VALUES ('never', 'n')")
		s.listed(problem.TopicStalled)
		s.awaitValues("a")

		reload(t, s.relay, s.withRules(source, usual), true)
		p := s.listed(problem.PossibleLoss)
		if p.Reason != string(loss.UnwatchedTable) || !strings.Contains(p.What, "(1 row)") {
			t.Errorf("status lists %+v", p)
		}

		// The operator has asked to ignore this row, so the repair must leave it out.
		s.audited()
		s.exec("INSERT INTO moving (k, v, typo) VALUES ('rare', 'i', 'x')")
		s.audited()
		s.topic += "x"
		sandbox.Require(t, s.kafka.CreateTopic(t.Context(), s.topic, 1, 0, nil))
		s.fix(0, "is resolved", p.ID, "--yes", "--nothing-deleted")
		s.expectValues("w")
	})
}

// A stalled row of the snapshot keeps the checkpoint inside the snapshot, where the checkpoint cannot record a stall.
//
//tier:long
func TestNarrowingARuleInAStalledSnapshotReportsItsNewestRow(t *testing.T) {
	t.Parallel()
	s := newGapSite(t)
	s.exec("INSERT INTO kept (v, typo) VALUES ('s', 'x')")
	s.withRules(", start: snapshot", s.rule("kept", ""), s.rule("moving", ""))
	s.run()
	s.listed(problem.TopicStalled)
	s.exec("INSERT INTO moving (v, typo) VALUES ('w', 'x'); INSERT INTO moving (v) VALUES ('a')")
	s.awaitValues("a")

	narrowed := s.rule("moving", ", otherwise: ignore, when_not: {v: [w]}")
	reload(t, s.relay, s.withRules(", start: snapshot", s.rule("kept", ""), narrowed), true)
	sandbox.Require(t, s.kafka.CreateTopic(t.Context(), s.keptTopic+"x", 1, 0, nil))
	p := s.listed(problem.PossibleLoss)
	if p.Reason != string(loss.UnwatchedTable) || !strings.Contains(p.What, "(1 row)") {
		t.Errorf("status lists %+v", p)
	}

	s.topic += "x"
	sandbox.Require(t, s.kafka.CreateTopic(t.Context(), s.topic, 1, 0, nil))
	s.fix(0, "is resolved", p.ID, "--yes")
	s.expectValues("w")
}

//tier:long
func TestRestoringARuleDoesNotHideTheRowsThatWereIgnored(t *testing.T) {
	t.Parallel()
	s := newGapSite(t)
	s.withRules(", start: snapshot", s.rule("moving", ""))
	s.run()
	s.exec("INSERT INTO moving (v, typo) VALUES ('w', 'x')")
	s.listed(problem.TopicStalled)
	sandbox.Eventually(t, "the stall is stored", func() bool {
		out, err := s.relay.Command(testContext(t), "checkpoint", "show", "--json")
		return err == nil && strings.Contains(out.Stdout, `"latest_micros"`)
	})
	stop(t, s.relay)

	// This relay passes over the row. It normally stops before it has examined the gap.
	s.withRules(", start: snapshot", s.rule("moving", ", otherwise: ignore, when_not: {v: [w]}"))
	s.relay = start(t, s.Site, s.options)
	waitStatus(t, s.relay, "it has passed the row", func(st status.Status) bool { return st.Ready && st.CaughtUp })
	stop(t, s.relay)

	s.withRules(", start: snapshot", s.rule("moving", ""))
	s.run()
	s.listed(problem.PossibleLoss)
}

//tier:long
func TestRemovingADrainedTableDuringAStallIsQuiet(t *testing.T) {
	t.Parallel()
	s := newGapSite(t)
	s.withRules(", start: snapshot", s.rule("kept", ""), s.rule("moving", ""))
	s.run()
	s.exec("INSERT INTO kept (v, typo) VALUES ('w', 'x')")
	s.listed(problem.TopicStalled)
	s.emit("a")
	s.awaitValues("a")

	reload(t, s.relay, s.withRules(", start: snapshot", s.rule("kept", "")), true)
	s.listed(problem.TopicStalled)
	if losses := s.examined(); len(losses) > 0 {
		t.Errorf("the possible losses are %+v", losses)
	}
}

//tier:long
func TestRemovingTheRuleOfAPolledTableIsQuietOnlyOnProof(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change string
		losses int
	}{
		"its marking columns are renamed": {
			"ALTER TABLE moving RENAME COLUMN status TO a, RENAME COLUMN published_at TO b", 1,
		},
		"its privileges are revoked": {
			"REVOKE SELECT, UPDATE, DELETE ON * FROM <user>; GRANT SELECT, UPDATE ON kept TO <user>", 1,
		},
		"it is dropped": {"DROP TABLE moving", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newGapSite(t)
			s.withRules(", mode: poll", s.rule("kept", marks), s.rule("moving", marks))
			s.run()
			stop(t, s.relay)
			s.exec("INSERT INTO moving (v) VALUES ('w'); " + c.change)

			s.withRules(", mode: poll", s.rule("kept", marks))
			s.run()
			if losses := s.examined(); len(losses) != c.losses {
				t.Errorf("the possible losses are %+v, want %d", losses, c.losses)
			}
		})
	}
}
