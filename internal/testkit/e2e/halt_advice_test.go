package e2e_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// haltCase is one way to cause a halt and one piece of its advice.
type haltCase struct {
	reason, advice string
	// prepare runs before the relay's first start, and cause after the relay has published a row and stopped.
	prepare, cause func(*haltDrill)
	follow         func(*haltDrill)
	// missing is the key of the rows that the advice gives up. repair means that the halt's verify then publishes them.
	missing string
	repair  bool
}

// haltServers are the servers of the cases. Those of a private server run in turn, each with a new binlog.
var haltServers = []struct {
	name    string
	private *sandbox.MySQLOptions
	cases   []haltCase
}{
	{"shared", nil, slices.Concat(rowHalts, accountHalts)},
	{"transactions", &sandbox.MySQLOptions{
		Args: []string{"--binlog-stmt-cache-size=4096", "--max-binlog-stmt-cache-size=8192"},
	}, transactionHalts},
	{"binlog", &sandbox.MySQLOptions{}, binlogHalts},
	{"settings", &sandbox.MySQLOptions{}, settingHalts},
	{"file positions", new(sandbox.MySQLNoGTIDs.Options()), positionHalts},
	{"MariaDB", new(sandbox.MariaDB11.Options()), mariaDBHalts},
}

func TestFollowingAHaltsAdviceEndsItWithoutASilentLoss(t *testing.T) {
	t.Parallel()
	for _, server := range haltServers {
		t.Run(server.name, func(t *testing.T) {
			t.Parallel()
			var m *sandbox.MySQL
			if server.private != nil {
				m = sandbox.RunMySQL(t, *server.private)
			}
			for _, c := range server.cases {
				t.Run(c.reason+" "+c.advice, func(t *testing.T) {
					if m == nil {
						t.Parallel()
						c.run(t, sandbox.SharedMySQL(t))
						return
					}
					forgetBinlogs(t, m)
					c.run(t, m)
				})
			}
		})
	}
}

func forgetBinlogs(t *testing.T, m *sandbox.MySQL) {
	t.Helper()
	sandbox.Require(t, m.Exec(testContext(t), m.ResetSQL()))
}

func (c haltCase) run(t *testing.T, m *sandbox.MySQL) {
	d := &haltDrill{t: t, m: m}
	d.Site = site(t, e2e.SiteOptions{MySQL: m, Partitions: 1, SaveInterval: 50 * time.Millisecond})
	if c.prepare != nil {
		c.prepare(d)
	}
	d.restart()
	d.catchUp("before")
	d.stop()
	c.cause(d)
	committed := time.Now()
	if !d.r.Running() {
		d.restart()
	}
	d.awaitHalt(c.reason)
	c.follow(d)
	losses := d.catchUp("after").PossibleLosses
	if missing := strings.Join(d.missingRows(losses, committed), " "); missing != c.missing {
		t.Errorf("the missing rows are %q, want %q", missing, c.missing)
	}
	if !d.repeats {
		d.expectEachRowOnceInOrder()
	}
	if c.repair {
		d.run(d.command("verify") + " --yes") // the answer to its question
		if missing := d.missingRows(losses, committed); len(missing) > 0 {
			t.Errorf("after the repair, %q are still missing", missing)
		}
	}
	d.stop()
}

func TestEveryHaltReasonHasACaseAndIsInTheManual(t *testing.T) {
	t.Parallel()
	read := func(pattern string) (text string) {
		files, err := filepath.Glob(filepath.Join("..", "..", "..", pattern))
		sandbox.Require(t, err)
		for _, file := range files {
			content, err := os.ReadFile(file)
			sandbox.Require(t, err)
			text += string(content)
		}
		return text
	}
	names := func(pattern, text string) (found []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			found = append(found, match[1])
		}
		return found
	}
	method := names(`(?s)func \(h \*HaltError\) Reason\(\) string \{(.*?)\n\}`, read("relay/*.go"))
	reasons := slices.Concat(names(`\bReason += "(\w+)"`, read("binlog/*.go")), names(`"(\w+)"`, strings.Join(method, "")))
	var covered []string
	for _, server := range haltServers {
		for _, c := range server.cases {
			covered = append(covered, c.reason)
		}
	}
	slices.Sort(reasons)
	slices.Sort(covered)
	if covered = slices.Compact(covered); !slices.Equal(reasons, covered) {
		t.Errorf("the reasons are\n%v\nand haltServers has cases for\n%v", reasons, covered)
	}
	manual := read("docs/fix/halts.md")
	for _, reason := range reasons {
		if !strings.Contains(manual, "\n| `"+reason+"` |") {
			t.Errorf("docs/fix/halts.md has no row for %s", reason)
		}
	}
}

func runsSQL(statements ...string) func(*haltDrill) {
	return func(d *haltDrill) { d.sql(statements...) }
}

// haltsAtLast runs statements of which the last commits the transaction that the halt must name.
func haltsAtLast(statements ...string) func(*haltDrill) {
	return func(d *haltDrill) { d.mustHaltAt(func() { d.sql(statements...) }) }
}

func outboxRowWith(old, replacement string) string {
	return strings.Replace(e2e.InsertStatement(goodRow("during")), old, replacement, 1)
}

var nullKeyRow = runsSQL("ALTER TABLE orders_outbox MODIFY aggregate_id VARCHAR(64)", outboxRowWith("'during'", "NULL"))

var rowHalts = []haltCase{
	{reason: "poison", advice: "allow null keys", cause: nullKeyRow, follow: func(d *haltDrill) {
		d.setAsTold("null_key")
	}},
	{
		reason: "poison", advice: "fallback",
		cause: runsSQL("ALTER TABLE orders_outbox MODIFY payload JSON", outboxRowWith(`'{"by": "hand"}'`, "NULL")),
		follow: func(d *haltDrill) {
			told := d.told(`a fallback such as (\S+) in ([^\s,]+)`)
			d.restart(told[2] + "={payload" + told[1] + "}")
		},
	},
	{
		reason: "poison", advice: "topic filter",
		cause: func(d *haltDrill) {
			d.sql(outboxRowWith("'order'", "'"+d.Name+" payment'"))
			d.set("tables[1].topic={aggregate_type}")
		},
		follow: func(d *haltDrill) {
			told := d.told(`the filter (\|topic) or \S+ in (\S+)`)
			d.restart(told[2] + "={aggregate_type" + told[1] + "}")
		},
	},
	{
		reason: "poison", advice: "raise the topic's limit",
		cause: func(d *haltDrill) {
			setLimit(d.t, sandbox.SharedKafka(d.t), d.Name+".order", topicLimit)
			d.sql(largeOutboxRow("during", 4*topicLimit))
		},
		follow: func(d *haltDrill) {
			setLimit(d.t, sandbox.SharedKafka(d.t), d.told(`raise max.message.bytes of topic ([^\s,]+)`)[1], 1<<20)
			d.restart()
		},
	},
	{
		reason: "poison", advice: "from the table", missing: "during", repair: true, follow: (*haltDrill).skip,
		cause: rowWithMinimalImage,
	},
	{reason: "poison", advice: "fix from the table", cause: rowWithMinimalImage, follow: func(d *haltDrill) {
		st, err := d.r.Status(testContext(d.t))
		sandbox.Require(d.t, err)
		d.text = st.Problems[0].Steps.Shown().Line()
		d.run(d.command(`fix \w+`) + " --yes")
	}},
	{
		reason: "poison", advice: "dead letter", missing: "during",
		cause: func(d *haltDrill) {
			d.sql(outboxRowWith("'order'", "'no topic!'"))
			d.set("poison.topic=" + d.Name + ".dead")
		},
		follow: func(d *haltDrill) {
			out, code := d.shell(d.halt.Command + " --dead-letter")
			if strings.Contains(d.text, "--dead-letter") || code != 1 || !strings.Contains(out, "create it") {
				d.t.Fatalf("a missing topic was offered or accepted: exit code %d, %s", code, out)
			}
			sandbox.Require(d.t, d.CreateTopic(testContext(d.t), d.Name+".dead"))
			d.restart()
			d.awaitHalt("poison")
			d.run(d.halt.Command + " " + d.told(`with (--dead-letter)`)[1])
		},
	},
	{reason: "columns", advice: "correct the rules", cause: wrongKeyColumn, follow: func(d *haltDrill) {
		d.told("correct the rules and reload")
		d.restart(d.told(`which (\S+) needs`)[1] + "={aggregate_id}")
	}},
	{
		reason: "columns", advice: "skip", missing: "during",
		cause: runsSQL(slices.Concat(renamedUnseen("payload", "body"),
			[]string{outboxRowWith("payload", "body")}, renamedUnseen("body", "payload"))...),
		follow: (*haltDrill).skip,
	},
	{
		reason: "columns_unknown", advice: "assume",
		cause: runsSQL("SET sql_log_bin = 0", "ALTER TABLE orders_outbox ADD state ENUM('new') FIRST",
			"SET sql_log_bin = 1", "during", "ALTER TABLE orders_outbox ADD x VARCHAR(64) AFTER id",
			"later", "ALTER TABLE orders_outbox ADD y VARCHAR(64) AFTER id"),
		follow: func(d *haltDrill) {
			d.stop()
			d.run(d.command(`run --assume-columns '[^']*'`) + " --until-caught-up")
			d.restart()
		},
	},
	{reason: "table_names", advice: "correct the case", cause: renameToOtherCase, follow: func(d *haltDrill) {
		d.told(`correct the case in the rule, add "from: latest" to it and reload`)
		table := d.told(`inserted into "(\S+)",`)[1]
		d.restart("tables[2].table="+table, "tables[2].from=latest")
		waitStatus(d.t, d.r, "the row is published", func(status.Status) bool {
			n, _ := deliveriesOf(d.t, d.Site, "shipped")
			return n > 0
		})
	}},
}

// renamedUnseen renames a column while its table has no rule, so that the relay does not follow it.
func renamedUnseen(from, to string) []string {
	return []string{
		"RENAME TABLE orders_outbox TO aside", "ALTER TABLE aside RENAME COLUMN " + from + " TO " + to,
		"RENAME TABLE aside TO orders_outbox",
	}
}

func wrongKeyColumn(d *haltDrill) {
	d.sql("during")
	d.set("tables[0].key={tenant}")
}

var shippedInOtherCase = strings.Replace(e2e.InsertStatement(e2e.Row{Kind: "shipment", Key: "shipped"}),
	"shipments_outbox", "Shipments_outbox", 1)

func renameToOtherCase(d *haltDrill) {
	d.sql("RENAME TABLE shipments_outbox TO Shipments_outbox", "GRANT SELECT ON Shipments_outbox TO "+d.Database(),
		shippedInOtherCase)
}

var accountHalts = []haltCase{
	{
		reason: "privilege", advice: "grant", follow: (*haltDrill).runStatements,
		cause: func(d *haltDrill) { d.sql("REVOKE REPLICATION SLAVE ON *.* FROM "+d.Database(), "during") },
	},
	{
		reason: "snapshot", advice: "correct the condition",
		cause: func(d *haltDrill) {
			d.sql(e2e.InsertStatement(poisonRow("halts the snapshot")), "during")
			d.o.Checkpoint, d.repeats = filepath.Join(d.t.TempDir(), "checkpoint"), true
			d.restart("source.start=snapshot")
			d.awaitHalt("poison")
			d.sql("DELETE FROM orders_outbox WHERE aggregate_type <> 'order'")
			d.restart("tables[0].snapshot.where=tenant = 1", "tables[1].snapshot.where=tenant = 1")
		},
		follow: func(d *haltDrill) {
			d.told(`snapshot\.where.*correct|correct snapshot\.where`)
			d.restart("tables[0].snapshot.where=TRUE", "tables[1].snapshot.where=TRUE")
		},
	},
	{
		reason: "poll", advice: "config grants",
		prepare: func(d *haltDrill) {
			sandbox.Require(d.t, d.AddStatusColumns(testContext(d.t)))
			d.sql("GRANT UPDATE ON orders_outbox TO "+d.Database(), "GRANT UPDATE ON shipments_outbox TO "+d.Database())
			d.First = ""
			d.set("source.mode=poll")
		},
		cause: func(d *haltDrill) { // with a table that works, the relay would not halt
			d.sql("REVOKE UPDATE ON orders_outbox FROM "+d.Database(),
				"REVOKE UPDATE ON shipments_outbox FROM "+d.Database(), "during")
		},
		follow: func(d *haltDrill) {
			d.text = d.run(d.command("config grants"))
			d.runStatements()
		},
	},
	{
		reason: "position_kind", advice: "start over", follow: (*haltDrill).startOver,
		cause: func(d *haltDrill) {
			d.sql("during")
			expectCommand(d.t, d.r, 0, "", "checkpoint", "set", "0-1-42", "--offline")
		},
	},
}

// overflowBinlogCache runs a statement that fails as the binlog cache overflows, although MyISAM keeps its first rows.
func overflowBinlogCache(d *haltDrill) {
	d.sql("CREATE TABLE myisam (v TEXT) ENGINE=MyISAM")
	d.mustHaltAt(func() {
		_, err := d.DB.Exec("INSERT INTO myisam VALUES " + strings.Repeat("(REPEAT('x', 50000)), ", 3) + "('')")
		if err == nil {
			d.t.Fatal("the statement did not fail")
		}
	})
}

func overfillSpool(d *haltDrill) {
	d.set("limits.buffer=8MiB", "limits.spool=1MiB")
	rows := slices.Repeat([]string{largeOutboxRow("during", 500_000)}, 18)
	haltsAtLast(slices.Concat([]string{"BEGIN"}, rows, []string{"COMMIT"})...)(d)
}

var transactionHalts = []haltCase{
	{
		reason: "statement_write", advice: "skip", cause: haltsAtLast("SET binlog_format = STATEMENT", "during"),
		follow: (*haltDrill).skip, missing: "during", repair: true,
	},
	{
		reason: "statement_write", advice: "allow the table",
		cause: runsSQL("SET binlog_format = STATEMENT", "INSERT INTO orders (customer, amount) VALUES ('c', 1)"),
		follow: func(d *haltDrill) {
			d.restart(d.told(`add it to (\S+) and restart`)[1] + "=" + d.told(`of table "(\S+)"`)[1])
		},
	},
	{
		reason: "table_names", advice: "skip", follow: (*haltDrill).skip,
		prepare: runsSQL("RENAME TABLE shipments_outbox TO Shipments_outbox"), cause: haltsAtLast(shippedInOtherCase),
	},
	{
		reason: "unknown_xa", advice: "skip", cause: haltsAtLast("XA COMMIT 'old'"),
		prepare: func(d *haltDrill) {
			d.sql("XA START 'old'", "during", "XA END 'old'", "XA PREPARE 'old'")
			first, err := d.Executed(testContext(d.t))
			sandbox.Require(d.t, err)
			d.First = first.String()
		},
		follow: (*haltDrill).skip, missing: "during", repair: true,
	},
	{reason: "incident", advice: "skip", cause: overflowBinlogCache, follow: (*haltDrill).skip},
	{reason: "spool_full", advice: "raise the limit", cause: overfillSpool, follow: func(d *haltDrill) {
		d.restart(d.told(`raise (limits\.\w+)`)[1] + "=1GiB")
	}},
	{reason: "spool_full", advice: "skip", cause: overfillSpool, follow: (*haltDrill).skip, missing: "during"},
	{
		reason: "compression", advice: "skip", prepare: runsSQL("CREATE TABLE big (v LONGTEXT)"),
		cause: haltsAtLast("SET binlog_transaction_compression = ON, binlog_transaction_compression_level_zstd = 21",
			"BEGIN", "during", "INSERT INTO big VALUES (REPEAT('z', 34000000))", "COMMIT"),
		follow: (*haltDrill).skip, missing: "during", repair: true,
	},
}

func purgeUnreadRow(d *haltDrill) {
	d.sql("during")
	purge(d.t, d.m)
	d.sql("later")
}

func editsBinlog(from event.Type, edit func(rest []byte) []byte) func(*haltDrill) {
	return func(d *haltDrill) {
		d.editBinlog(from, edit)
		d.sql("later")
	}
}

var binlogHalts = []haltCase{
	{reason: "purged", advice: "snapshot", cause: purgeUnreadRow, follow: func(d *haltDrill) {
		d.setAsTold("on_gap")
		d.repeats = true
	}},
	{reason: "purged", advice: "skip", cause: purgeUnreadRow, follow: (*haltDrill).skip, missing: "during"},
	{
		reason: "corrupt", advice: "skip", follow: (*haltDrill).skip, missing: "during", repair: true,
		cause: editsBinlog(event.TypeWriteRows, func(rest []byte) []byte { rest[event.HeaderSize+20] ^= 1; return rest }),
	},
	{
		reason: "unknown_event", advice: "skip", follow: (*haltDrill).skip, missing: "during", repair: true,
		cause: editsBinlog(event.TypeWriteRows, func(rest []byte) []byte { retypeBinlogEvent(rest, 200); return rest }),
	},
	{
		reason: "server_refused", advice: "skip", follow: (*haltDrill).skip, missing: "during", repair: true,
		cause: editsBinlog(event.TypeWriteRows, func(rest []byte) []byte { return rest[:event.HeaderSize+5] }),
	},
	{
		reason: "unsent", advice: "skip", follow: (*haltDrill).skip, missing: "during", repair: true,
		cause: editsBinlog(event.TypeGTID, func([]byte) []byte { return nil }),
	},
	{reason: "diverged", advice: "skip", cause: resetOverUnreadRow, missing: "during", follow: func(d *haltDrill) {
		d.skip()
		d.catchUp("later")
		if out, code := d.shell(d.command("verify")); code != 1 || !strings.Contains(out, "missing") {
			d.t.Errorf("verify does not find the row: exit code %d\n%s", code, out)
		}
	}},
	{reason: "diverged", advice: "start over", cause: resetOverUnreadRow, follow: (*haltDrill).startOver},
}

func resetOverUnreadRow(d *haltDrill) {
	d.sql("during")
	forgetBinlogs(d.t, d.m)
}

var settingHalts = []haltCase{
	{
		reason: "binlog_format", advice: "set it", follow: (*haltDrill).runStatements,
		cause: runsSQL("SET GLOBAL binlog_format = MIXED", "during"),
	},
	{
		reason: "gtid_mode", advice: "set it", follow: (*haltDrill).runStatements,
		cause: runsSQL("SET GLOBAL gtid_mode = ON_PERMISSIVE", "during"),
	},
	{
		reason: "gtid_mode", advice: "skip", follow: (*haltDrill).skip, missing: "during", repair: true,
		cause: runsSQL("SET GLOBAL gtid_mode = ON_PERMISSIVE", "SET gtid_next = 'ANONYMOUS'", "during",
			"SET gtid_next = 'AUTOMATIC'", "SET GLOBAL gtid_mode = ON", "later"),
	},
	{
		reason: "checkpoint_lost", advice: "set the position",
		cause: func(d *haltDrill) {
			d.restart()
			waitActive(d.t, d.r)
			active := d.r
			d.r, d.o.Checkpoint, d.repeats = nil, filepath.Join(d.t.TempDir(), "checkpoint"), true
			d.restart("source.start=latest")
			waitStatus(d.t, d.r, "a standby without a checkpoint", func(st status.Status) bool {
				return st.Cause == status.CauseCheckpoint
			})
			stop(d.t, active)
			d.sql("during")
		},
		follow: func(d *haltDrill) {
			d.told("once this instance is stopped")
			d.stop()
			d.run(d.halt.Command)
			d.restart()
		},
	},
	{
		reason: "binlog_off", advice: "enable it", missing: "during", repair: true,
		cause:  func(d *haltDrill) { d.restartServer("--skip-log-bin"); d.sql("during") },
		follow: restartsWithout("without --skip-log-bin"),
	},
	{
		reason: "filtered", advice: "remove the filter", missing: "during", repair: true,
		cause:  func(d *haltDrill) { d.restartServer("--binlog-ignore-db=" + d.Database()); d.sql("during") },
		follow: restartsWithout("restart the server without that option"),
	},
}

func restartsWithout(advice string) func(*haltDrill) {
	return func(d *haltDrill) {
		d.told(advice + ".* rows that are not in any server's binlog")
		d.restartServer()
	}
}

var positionHalts = []haltCase{
	{reason: "binlog_reset", advice: "start over", follow: (*haltDrill).startOver, cause: resetOverUnreadRow},
	{
		reason: "other_server", advice: "start over", follow: (*haltDrill).startOver,
		cause: func(d *haltDrill) {
			d.sql("during")
			sandbox.Require(d.t, os.Remove(filepath.Join(d.m.DataDir(), "auto.cnf")))
			d.restartServer()
		},
	},
}

var mariaDBHalts = []haltCase{
	{
		reason: "unsupported_server", advice: "use a newer one",
		cause: func(d *haltDrill) {
			d.restartServer("--version=10.6.20-MariaDB")
			d.sql("during")
		},
		follow: func(d *haltDrill) {
			d.told("MariaDB 10.11 or later")
			d.restartServer()
		},
	},
	{
		reason: "gtid_order", advice: "start over",
		cause: runsSQL("SET gtid_seq_no = 2", "during", "SET gtid_seq_no = 1000", "later"),
		follow: func(d *haltDrill) {
			told := d.told(`set (gtid_strict_mode=ON) and run: (FLUSH BINARY LOGS)`)
			d.sql("SET GLOBAL "+told[1], told[2])
			d.startOver()
		},
	},
}

var rowWithMinimalImage = runsSQL(
	"ALTER TABLE orders_outbox ALTER event_type SET DEFAULT 'Default'", "SET binlog_row_image = MINIMAL",
	strings.Replace(outboxRowWith("'Written', ", ""), "event_type, ", "", 1))
