//tier:long

package e2e_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// renameSite cleans up and audits the tables first and other, which share a topic.
type renameSite struct {
	*auditSite

	topic string
}

// newRenameSite starts the relay and publishes the row a. table is that of the first rule.
func newRenameSite(t *testing.T, o e2e.SiteOptions, polls bool, table string) *renameSite {
	return newRenameSiteWith(t, o, polls, table, cleanupRule(t, polls))
}

func newRenameSiteWith(t *testing.T, o e2e.SiteOptions, polls bool, table, cleanup string) *renameSite {
	s := &renameSite{topic: sandbox.SharedKafka(t).NewTopic(t, 1, nil)}
	for _, name := range []string{table, "other"} {
		o.Rules += "  - {table: <database>." + name + `, preset: none, key: "{k}", value: "{v}", topic: ` + s.topic +
			idHeader + cleanup + "}\n"
	}
	s.auditSite = newAuditSite(t, o, polls)
	s.exec("CREATE TABLE first (" + serialKey + ", k VARCHAR(20), v VARCHAR(20), status VARCHAR(20) DEFAULT 'PENDING', " +
		"created_at TIMESTAMP(6) DEFAULT NOW(6), published_at DATETIME(6), KEY (status, id)); " +
		"CREATE TABLE other LIKE first; " +
		"ALTER TABLE other AUTO_INCREMENT = 1000; GRANT SELECT, UPDATE, DELETE ON " + s.Database() + ".* TO <user>")
	s.run()
	s.audited() // it now knows the columns
	s.write("first", "a")
	s.expect("a")
	return s
}

func (s *renameSite) write(table, value string) {
	s.exec(fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('k', '%s')", table, value))
}

// expect waits for the last value, and compares all.
func (s *renameSite) expect(want ...string) {
	s.t.Helper()
	var got []string
	sandbox.Eventually(s.t, "the last row is published", func() bool {
		got = nil
		for _, m := range committedMessages(s.t, s.topic) {
			got = append(got, string(m.Value))
		}
		return slices.Contains(got, want[len(want)-1])
	})
	if !slices.Equal(got, want) {
		s.t.Fatalf("Kafka has %q, want %q", got, want)
	}
}

func (s *renameSite) edited(old, replacement string) string {
	return strings.Replace(configOf(s.t, s.relay), old, replacement, 1)
}

func (s *renameSite) reload(old, replacement string) {
	s.t.Helper()
	if applied, err := s.relay.Reload(s.t.Context(), s.edited(old, replacement)); !applied {
		s.t.Fatalf("the reload failed: %v\n%s", err, s.relay.LogTail(5))
	}
}

// restart starts a stopped relay with a changed configuration.
func (s *renameSite) restart(old, replacement string) {
	s.options.Config = s.edited(old, replacement)
	s.run()
}

func (s *renameSite) expectAllWell(table string) {
	s.t.Helper()
	s.awaitStored(table)
	s.expectVerified(0)
	noProblem(s.t, s.relay)
	before := len(committedMessages(s.t, s.topic))
	commandSays(s.t, s.relay, 0, "", "verify", "--since", "1h", "--repair", "--yes")
	if after := len(committedMessages(s.t, s.topic)); after != before {
		s.t.Fatalf("verify repeated %d rows", after-before)
	}
	s.endDelay(table, "other")
}

func TestARuleThatFollowsItsRenamedTableLosesAndRepeatsNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		from string
		site e2e.SiteOptions
	}{
		"without from": {}, "from latest": {from: " from: latest,"},
		"from snapshot, exactly once": {from: " from: snapshot,", site: e2e.SiteOptions{ExactlyOnce: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRenameSite(t, c.site, false, "first")
			s.exec("RENAME TABLE first TO second")
			s.write("second", "b")
			s.exec("ALTER TABLE second ADD x INT FIRST; ALTER TABLE other ADD x INT FIRST")
			s.write("other", "x")
			s.expect("a", "x")
			stop(t, s.relay)
			s.restart(".first,", ".second,"+c.from)
			s.write("second", "c")
			s.write("other", "y")
			s.expect("a", "x", "b", "c", "y")
			s.expectAllWell("second")
		})
	}
}

func TestARuleThatChangesBeforeTheRenameKeepsPublishing(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		s.reload(".first,", ".second,")
		s.write("first", "b")
		s.expect("a", "b")
		onlyProblem(t, s.relay, problem.RuleWarning)
		if polls { // a row in flight cannot be marked under the old name
			s.awaitStored("first")
		}
		s.exec("RENAME TABLE first TO second")
		s.write("second", "c")
		s.expect("a", "b", "c")
		s.expectAllWell("second")
	})
}

func TestATableThatIsCreatedUnderAnAwaitedNameLosesNoRow(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		s.reload(".first,", ".second,")
		onlyProblem(t, s.relay, problem.RuleWarning)
		s.exec("CREATE TABLE second LIKE first; INSERT INTO second (id, k, v) VALUES (500, 'k', 'b')")
		s.expect("a", "b")
		s.awaitStored("second")
		noProblem(t, s.relay)
		s.endDelay("second")
	})
}

func TestATableThatWasRenamedWhileTheRelayWasStoppedContinues(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		stop(t, s.relay)
		s.write("first", "b")
		s.exec("ALTER TABLE first RENAME TO second")
		s.write("second", "c")
		s.restart(".first,", ".second,")
		s.expect("a", "b", "c")
		s.expectAllWell("second")
	})
}

func TestVerifyDoesNotRepeatARowFromBeforeARename(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	s.exec("RENAME TABLE first TO first2")
	s.write("first2", "b")
	s.expect("a", "b")
	s.expectAllWell("first2")
}

func TestARenamedColumnFitsTheRowsOnBothSides(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]string{"new rule": `"{body}"`, "old rule": `"{v}"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRenameSite(t, e2e.SiteOptions{}, false, "first")
			stop(t, s.relay)
			s.write("first", "b")
			s.exec("ALTER TABLE first RENAME COLUMN v TO body; INSERT INTO first (k, body) VALUES ('k', 'c')")
			s.restart(`"{v}"`, value)
			s.expect("a", "b", "c")
			s.expectAllWell("first")
		})
	}
}

func TestASwapInTwoStatementsStaysQuiet(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first")
	s.awaitStored("first")
	s.exec("CREATE TABLE copy LIKE first; INSERT INTO copy SELECT * FROM first; RENAME TABLE first TO aside")
	s.write("aside", "not published")
	s.exec("RENAME TABLE copy TO first")
	s.write("first", "b")
	s.expect("a", "b")
	s.expectAllWell("first")
}

func TestAPurgeBetweenARenameAndItsRuleIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newRenameSite(t, e2e.SiteOptions{MySQL: m}, false, "first")
	s.exec("RENAME TABLE first TO second")
	s.write("second", "purged")
	s.exec("FLUSH BINARY LOGS")
	s.write("second", "b")
	s.write("other", "x")
	s.expect("a", "x")
	s.awaitStored("other")
	stop(t, s.relay)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	s.restart(".first,", ".second,")
	s.expect("a", "x", "b")
	waitStatus(t, s.relay, "the loss is listed", func(st status.Status) bool {
		return slices.ContainsFunc(st.PossibleLosses, func(l status.PossibleLoss) bool {
			return string(l.Reason) == string(loss.Purged)
		})
	})
}

// No lookup can undo the dropping of a column, so the catch-up needs the columns that the relay has known.
func TestACatchUpOutlastsMigrationsAndACrash(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first")
	s.exec("ALTER TABLE first ADD spare INT FIRST; RENAME TABLE first TO second")
	s.write("second", "b")
	s.exec("ALTER TABLE second DROP spare; ALTER TABLE other ADD spare INT FIRST")
	s.write("second", "c")
	s.write("other", "x")
	s.expect("a", "x")
	s.awaitStored("other")
	commandSays(t, s.relay, 0, "", "pause")
	s.write("other", "y")
	s.exec("ALTER TABLE other DROP spare")
	s.reload(".first,", ".second,")
	waitStatus(t, s.relay, "the position has moved back", func(status.Status) bool {
		return strings.Contains(s.relay.LogTail(50), "continuing a renamed table")
	})
	commandSays(t, s.relay, 0, "", "pause") // which waits for a save
	s.options.Config = configOf(t, s.relay)
	s.relay.Kill()

	s.relay = start(t, s.Site, s.options)
	waitStatus(t, s.relay, "it is still paused", func(st status.Status) bool { return st.Cause == "paused" })
	commandSays(t, s.relay, 0, "", "resume")
	s.expect("a", "x", "b", "c", "y")
	s.expectAllWell("second")
}

func TestTheAuditKeepsItsPlaceInARenamedTable(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		s.expectVerified(1)
		s.exec("RENAME TABLE first TO second")
		s.exec("SET sql_log_bin = 0; INSERT INTO second (k, v, status, published_at) " +
			"VALUES ('k', 'lost', 'PUBLISHED', NOW(6)); SET sql_log_bin = 1")
		s.write("second", "b")
		s.audited()
		s.audited()
		s.reload(".first,", ".second,")
		s.expect("a", "b")
		st := s.awaitAudit("has found the row", func(a *status.Audit) bool { return a.Checked >= 3 })
		if a := st.Audit; a.Missing != 1 || a.Unknown != 0 {
			t.Errorf("the audit reports %+v", a)
		}
	})
}

func TestRowsThatAreUnmarkedAtARenameAreMarkedOnceTheRuleFollows(t *testing.T) {
	t.Parallel()
	s := newRenameSiteWith(t, e2e.SiteOptions{}, false, "first", markingRule)
	commandSays(t, s.relay, 0, "", "pause")
	s.write("first", "b")
	s.exec("RENAME TABLE first TO second")
	commandSays(t, s.relay, 0, "", "resume")
	s.expect("a", "b")
	waitStatus(t, s.relay, "the table is listed", func(st status.Status) bool {
		return slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return strings.Contains(p.What, ".first") })
	})
	s.reload(".first,", ".second,")
	s.expectAllWell("second")
}

func TestRowsThatAreRenamedOutOfReachAreAbandoned(t *testing.T) {
	t.Parallel()
	s := newRenameSiteWith(t, e2e.SiteOptions{}, false, "first%", markingRule)
	archive := s.Database() + "_archive"
	s.exec("CREATE DATABASE `" + archive + "`")
	defer s.exec("DROP DATABASE `" + archive + "`")
	commandSays(t, s.relay, 0, "", "pause")
	s.write("first", "b")
	s.exec("RENAME TABLE first TO `" + archive + "`.first")
	commandSays(t, s.relay, 0, "", "resume")
	sandbox.Eventually(t, "the row counts as abandoned", func() bool {
		n, _ := s.relay.Metric(t.Context(), `outbox_relay_mark_abandoned_total{reason="changed",source="`+s.Name+`"}`)
		return n > 0
	})
}

func TestAPolledTableWaitsForTheRuleOfARenamedColumn(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, true, "first")
	s.await("SELECT status FROM first", "PUBLISHED")
	s.exec("ALTER TABLE first RENAME COLUMN v TO body; INSERT INTO first (k, body) VALUES ('k', 'b')")
	s.write("other", "x")
	s.expect("a", "x")
	s.reload(`"{v}"`, `"{body}"`)
	s.expect("a", "x", "b")
	s.expectAllWell("first")
}

func TestARowIsMarkedAlthoughTheRenameOfItsTableIsUnread(t *testing.T) {
	t.Parallel()
	s := newRenameSiteWith(t, e2e.SiteOptions{}, false, "first%", markingRule)
	stop(t, s.relay)
	s.write("first", "b")
	s.exec("INSERT INTO other (v) VALUES ('no key'); RENAME TABLE first TO first2")
	s.relay = start(t, s.Site, s.options)
	halt := onlyProblem(t, s.relay, problem.PoisonRow)
	s.expect("a", "b")
	commandSays(t, s.relay, 0, "", "fix", halt.ID, "--give-up", "--yes")
	s.await("SELECT status FROM first2 WHERE v = 'b'", "PUBLISHED")
}

func TestATableThatIsRenamedAwayIsListedUntilItHasARule(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ before, after string }{
		"name to name": {"first", "second,"}, "pattern to name": {"first%", "second,"},
		"pattern to pattern": {"first%", "second%, from: latest,"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRenameSite(t, e2e.SiteOptions{}, false, c.before)
			s.exec("RENAME TABLE first TO second")
			s.write("second", "b")
			s.write("other", "x")
			s.expect("a", "x")
			if p := onlyProblem(t, s.relay, problem.TableRenamed); !strings.Contains(p.What, ".second") {
				t.Errorf("the problem is %q", p.What)
			}
			s.reload("."+c.before+",", "."+c.after)
			s.write("second", "c")
			s.expect("a", "x", "b", "c")
			s.expectAllWell("second")
		})
	}
}

func TestATableThatIsPutAsideIsQuietUntilItGetsARow(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	s.exec("CREATE TABLE first2 LIKE first; RENAME TABLE first TO aside")
	s.write("other", "x")
	s.expect("a", "x")
	noProblem(t, s.relay)
	stop(t, s.relay)
	s.write("aside", "not published")
	s.run()
	commandSays(t, s.relay, 0, "dismissed", "dismiss", onlyProblem(t, s.relay, problem.TableRenamed).ID)
	stop(t, s.relay)
	s.write("aside", "nor this")
	s.write("other", "y")
	s.run()
	s.expect("a", "x", "y")
	noProblem(t, s.relay)
}

func TestARenamedTableIsShownAndDismissedOnAStoppedRelay(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	s.exec("CREATE TABLE first2 LIKE first; RENAME TABLE first TO aside")
	s.write("aside", "not published")
	id := onlyProblem(t, s.relay, problem.TableRenamed).ID
	stop(t, s.relay)
	commandSays(t, s.relay, 0, "dismiss "+id, "checkpoint", "show")
	commandSays(t, s.relay, 0, "dismissed", "dismiss", id)
	s.write("other", "x")
	s.run()
	s.expect("a", "x")
	noProblem(t, s.relay)
}

func TestCheckPrintsGrantsThatWorkBeforeARename(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first")
		s.exec("GRANT UPDATE ON first TO <user>; GRANT UPDATE ON other TO <user>; " +
			"REVOKE UPDATE ON " + s.Database() + ".* FROM <user>")
		if applied, _ := s.relay.Reload(t.Context(), s.edited(".first,", ".second,")); applied {
			t.Fatal("the reload was applied without UPDATE on the new name")
		}
		out, err := s.relay.Command(t.Context(), "check")
		grant := regexp.MustCompile(`GRANT CREATE, UPDATE .*;`).FindString(out.Stdout)
		if err != nil || out.Code != 1 || grant == "" {
			t.Fatalf("check: %+v, %v", out, err)
		}
		s.exec(grant)
		commandSays(t, s.relay, 0, "", "check")
		s.reload(".first,", ".second,")
		s.awaitStored("first")
		s.exec("RENAME TABLE first TO second")
		s.write("second", "b")
		s.expect("a", "b")
		s.expectAllWell("second")
	})
}

func TestADroppedTenantDoesNotKeepVerifyFromAnotherTable(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	s.exec("SET sql_log_bin = 0; CREATE TABLE first2 LIKE first; SET sql_log_bin = 1") // as if that binlog had expired
	s.write("first2", "b")
	s.expect("a", "b")
	s.exec("DROP TABLE first2")
	s.write("first", "c")
	s.expect("a", "b", "c")
	commandSays(t, s.relay, 0, "", "verify", "--since", "1h", "--table", s.Database()+".first")
}

func TestCheckPassesWhileAColumnIsRenamedInOneTenantAfterAnother(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	s.exec("CREATE TABLE first2 LIKE first; ALTER TABLE first2 AUTO_INCREMENT = 500; " +
		"ALTER TABLE first RENAME COLUMN v TO body; INSERT INTO first (k, body) VALUES ('k', 'b')")
	s.awaitStored("first") // so the checkpoint has the rename
	commandSays(t, s.relay, 0, "column v under another name", "check")
	s.reload(`"{v}"`, `"{body}"`)
	s.write("first2", "c")
	s.expect("a", "b", "c")
	s.expectAllWell("first2")
}

func TestANewPatternIsRefusedWithAdviceForRenamedTables(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	applied, err := s.relay.Reload(t.Context(), s.edited(".first%,", ".second%,"))
	if applied || err != nil || !strings.Contains(s.relay.Log(), "keep their old rule") {
		t.Fatalf("the reload returned %v, %v\n%s", applied, err, s.relay.LogTail(5))
	}
}

func TestCheckWarnsOfTablesThatAReplacedPatternLeavesWithoutARule(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first%")
	s.exec("CREATE TABLE first2 LIKE first; RENAME TABLE first TO second")
	pattern := "tables.3.table=" + s.Database() + ".second%" // after the three rules of every site
	commandSays(t, s.relay, 0, "1 table without a rule, such as "+s.Database()+".first2",
		"check", "--set", pattern, "--set", "tables.3.from=latest")
}

func TestATableThatAReplacedPatternLeavesBehindIsListedAndCatchesUp(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first%")
		s.exec("CREATE TABLE first2 LIKE first; ALTER TABLE first2 AUTO_INCREMENT = 500")
		s.write("first2", "b")
		s.expect("a", "b")
		s.awaitStored("first2")
		s.exec("RENAME TABLE first TO second")
		from := " from: latest,"
		if polls {
			from = ""
		}
		old := s.relay
		s.reload(".first%,", ".second%,"+from)
		s.write("second", "c")
		s.expect("a", "b", "c")
		s.write("first2", "left behind")
		expectWords(t, onlyProblem(t, old, problem.TableRenamed), ".first2 has no rule", "add the old pattern again")

		config := configOf(t, s.relay)
		rule := regexp.MustCompile(`.*\.second%.*\n`).FindString(config)
		s.reload(rule, rule+strings.Replace(rule, ".second%", ".first%", 1))
		s.expect("a", "b", "c", "left behind")
		s.expectAllWell("first2")
	})
}

func TestAPolledTableThatIsRenamedOutOfItsPatternIsListed(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, true, "first%")
	s.exec("CREATE TABLE first2 LIKE first; ALTER TABLE first2 AUTO_INCREMENT = 500")
	s.write("first2", "b")
	s.await("SELECT status FROM first2", "PUBLISHED")
	s.exec("RENAME TABLE first2 TO second")
	s.write("second", "c")
	expectWords(t, onlyProblem(t, s.relay, problem.TableRenamed), ".first2 was renamed to", ".second, which has no rule")
	rule := regexp.MustCompile(`.*\.first%.*\n`).FindString(configOf(t, s.relay))
	s.reload(rule, rule+strings.Replace(rule, ".first%", ".second", 1))
	s.expect("a", "b", "c")
	s.expectAllWell("second")
}

func TestARetiredTableStaysQuiet(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s := newRenameSite(t, e2e.SiteOptions{}, polls, "first%")
		s.exec("CREATE TABLE first2 LIKE first; ALTER TABLE first2 AUTO_INCREMENT = 500")
		s.write("first2", "b")
		s.awaitStored("first2")
		s.exec("RENAME TABLE first2 TO archived")
		s.write("first", "c")
		s.expect("a", "b", "c")
		if sandbox.Within(8*time.Second, func() bool {
			st, err := s.relay.Status(t.Context())
			return err == nil && len(st.Problems) > 0
		}) {
			t.Fatal("a problem is listed")
		}
		s.expectAllWell("first")
	})
}

func TestAPolledTableThatIsRenamedAfterItsPatternChangedIsVerified(t *testing.T) {
	t.Parallel()
	const bothIDs = `, headers: [{name: id, value: "{id}"}, {name: idempotency_key, value: "{v}"}]`
	s := newRenameSite(t, e2e.SiteOptions{}, true, "first%")
	s.await("SELECT status FROM first", "PUBLISHED")
	s.reload(idHeader, bothIDs) // one id alone would not show that a record of the old name is this row's
	s.audited()
	s.exec("DELETE FROM first")
	s.write("first", "b")
	s.await("SELECT status FROM first", "PUBLISHED")
	s.reload(".first%,", ".second%,")
	s.write("other", "x")
	s.expect("a", "b", "x")
	s.audited()
	s.audited() // the audit has forgotten the table, and its offset is after b
	s.exec("RENAME TABLE first TO second")
	s.write("second", "c")
	s.expect("a", "b", "x", "c")
	s.expectAllWell("second")
}

// The server is idle, so the row is the first transaction that the relay reads.
func TestARenameInANewRelaysFirstDelayDoesNotStopDeleting(t *testing.T) {
	t.Parallel()
	s := newAuditSite(t, e2e.SiteOptions{MySQL: sandbox.RunMySQL(t, sandbox.MySQLOptions{})}, false)
	s.First, s.options.RuleConfig = "latest", waitingRule
	s.run()
	s.add("order", "a")
	s.expectVerified(1)

	s.exec("RENAME TABLE orders_outbox TO renamed; GRANT SELECT, UPDATE, DELETE ON renamed TO <user>")
	s.awaitStored("renamed")
	stop(t, s.relay)
	s.options.Config = strings.ReplaceAll(configOf(t, s.relay), ".orders_outbox,", ".renamed,")
	s.run()
	s.endDelay("renamed")
}

// The cleanup reaches the new table's rule only after the rows that waited before it.
func TestMigratingANewTableInItsFirstDelayDoesNotStopDeleting(t *testing.T) {
	t.Parallel()
	s := newRenameSite(t, e2e.SiteOptions{}, false, "first")
	s.exec("SET sql_log_bin = 0; " + // as if it were older than the binlog
		"CREATE TABLE added (" + serialKey + ", k TEXT, spare TEXT, v TEXT) AUTO_INCREMENT = 500")
	rule := regexp.MustCompile(`.*\.first,.*\n`).FindString(configOf(t, s.relay))
	s.reload(rule, rule+strings.Replace(rule, ".first,", ".added, from: latest,", 1))
	s.write("added", "b")
	s.expect("a", "b")
	s.audited()

	s.exec("ALTER TABLE added DROP spare")
	s.endDelay("added", "first")
}
