package main

import (
	"encoding/json"
	"io"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// withoutGTIDs has the defaults of MySQL 8. NoGTIDs alone would keep the server's default, which is ON in MySQL 9.7.
var withoutGTIDs = sandbox.MySQLOptions{
	NoGTIDs: true, Args: []string{"--gtid-mode=OFF", "--enforce-gtid-consistency=OFF"},
}

// trial is a directory in which a user tries the relay without a configuration file.
type trial struct {
	*site

	m *sandbox.MySQL
	k *sandbox.Kafka
	// db has the table o. kind is the aggregate_type of its rows, for which the topic outbox.event.KIND exists.
	db, kind string
}

func newTrial(t *testing.T, m *sandbox.MySQL) trial {
	t.Helper()
	db := m.NewDatabase(t)
	r := trial{site: newEmptySite(t), m: m, k: sandbox.SharedKafka(t), db: db, kind: strings.ToLower(db)}
	mysqlExec(t, m, "CREATE TABLE "+db+".o "+outboxColumns)
	sandbox.Require(t, r.k.CreateTopic(t.Context(), "outbox.event."+r.kind, 1, 0, nil))
	return r
}

// elsewhere returns the same trial in another directory.
func (r trial) elsewhere() trial {
	r.site = newEmptySite(r.t)
	return r
}

// line returns a command line for some tables of the database.
func (r trial) line(command string, tables ...string) string {
	return "MYSQL_PASSWORD=relay exec outbox-relay " + command + " " + r.db + "." + strings.Join(tables, " "+r.db+".") +
		" --mysql mysql://relay@" + r.m.Addr() + " --brokers " + r.k.Addrs()[0] +
		" --set source.start=snapshot --set source.position=file"
}

const runOnce = "run --until-caught-up --timeout 2m"

func (r trial) add(table, key, payload string) {
	r.t.Helper()
	mysqlExec(r.t, r.m, "INSERT INTO "+r.db+"."+table+" (aggregate_type, aggregate_id, event_type, payload) "+
		"VALUES ('"+r.kind+"', '"+key+"', 'e', '"+payload+"')")
}

func (r trial) wantKeys(topic string, want ...string) {
	r.t.Helper()
	var keys []string
	from := relaytest.ConsumeOptions{Brokers: r.k.Addrs(), Topics: []string{topic}}
	sandbox.Require(r.t, relaytest.Consume(r.t.Context(), from, func(m relaytest.Message) error {
		keys = append(keys, string(m.Key))
		return nil
	}))
	if !slices.Equal(keys, want) {
		r.t.Errorf("topic %s has the keys %q, want %q", topic, keys, want)
	}
}

// problems returns those of the running relay.
func (r trial) problems() []problem.Problem {
	r.t.Helper()
	c := r.shell("outbox-relay status --json")
	c.wait()
	var status struct {
		Problems []problem.Problem
		Sources  []struct{ Problems []problem.Problem }
	}
	sandbox.Require(r.t, json.Unmarshal([]byte(c.out.String()), &status))
	if len(status.Sources) > 0 {
		return status.Sources[0].Problems
	}
	return status.Problems
}

func (r trial) wantCodes(want ...problem.Code) []problem.Problem {
	r.t.Helper()
	found := r.problems()
	if !slices.EqualFunc(found, want, func(p problem.Problem, code problem.Code) bool { return p.Code == code }) {
		r.t.Fatalf("the problems are %+v, want the codes %v", found, want)
	}
	return found
}

// wantAtStart starts the relay, and compares its problems once it is ready.
func (r trial) wantAtStart(want ...problem.Code) {
	r.t.Helper()
	relay := r.shell(r.line("run", "o"))
	r.awaitReadyz(relay, 200, "active")
	r.wantCodes(want...)
	relay.stop()
}

func TestAnotherDirectoryDoesNotDuplicateRowsSilently(t *testing.T) {
	t.Parallel()
	m, second := sandbox.RunMySQL(t, withoutGTIDs), sandbox.RunMySQL(t, withoutGTIDs)
	for name, inSnapshot := range map[string]bool{"snapshot": true, "binlog file": false} {
		t.Run(name, func(t *testing.T) {
			r := newTrial(t, m)
			if !inSnapshot {
				r.types(0, r.line(runOnce, "o"))
			}
			r.add("o", "a", `{"shard": 1}`)
			r.types(0, r.line(runOnce, "o"))

			// Another shard has the same table, topic, id and key. Only the value differs.
			shard := r.elsewhere()
			shard.m = second
			mysqlExec(t, second, "CREATE DATABASE "+r.db, "CREATE TABLE "+r.db+".o "+outboxColumns)
			shard.add("o", "a", `{"shard": 2}`)
			shard.wantAtStart()
			shard.types(0, shard.line(runOnce, "o"))

			// Each relay finds its own record, also behind that of the other shard.
			r.elsewhere().wantAtStart(problem.CheckpointLost)
			shard.elsewhere().wantAtStart(problem.CheckpointLost)
			r.wantAtStart()
		})
	}
}

func TestTheOldCommandDoesNotMoveTheCheckpointOfTheFile(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"file", "mysql", "kafka"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			r := newTrial(t, sandbox.SharedMySQL(t))
			topic := r.k.NewTopic(t, 1, nil)
			flags := " --set source.position=gtid --set checkpoint.store=" + store
			if store == "mysql" {
				flags += " --set checkpoint.table=" + r.db + ".checkpoints"
				mysqlExec(t, r.m, "GRANT ALL ON "+r.db+".* TO relay")
			}
			line := func(command string) string { return r.line(command, "o") + flags }
			const withFile = "MYSQL_PASSWORD=relay outbox-relay " + runOnce

			r.types(0, line(runOnce))
			r.types(0, line("init")+" > outbox-relay.yaml")
			file := fileText(t, r.dir+"/outbox-relay.yaml")
			r.write("outbox-relay.yaml", regexp.MustCompile(`(?m)^    topic: .*`).ReplaceAllString(file, "    topic: "+topic))
			r.types(0, line(runOnce)) // the file has not been used yet
			r.types(0, withFile)

			r.add("o", "a", "{}")
			holds(t, r.types(exitConfiguration, line(runOnce)), []string{"run outbox-relay without a table"})
			holds(t, r.types(1, line("check")), []string{"last saved with the rules of"})
			r.types(0, withFile)
			r.wantKeys(topic, "a")
			r.wantKeys("outbox.event." + r.kind)
		})
	}
}

func TestAMisspelledTableDoesNotBlockTheCorrectedCommand(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]string{"derived name": "", "chosen name": " --set name=corrected-typo"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTrial(t, sandbox.SharedMySQL(t))
			r.add("o", "a", "{}")

			holds(t, r.types(0, r.line(runOnce, "oo")+flags), []string{"no such table", "similar names: " + r.db + ".o"})
			holds(t, r.types(1, r.line("check", "oo")+flags), []string{"on the command line"})
			r.types(0, r.line("check", "o")+flags)
			r.types(0, r.line(runOnce, "o")+flags)
			r.wantKeys("outbox.event."+r.kind, "a")

			// The checkpoint of a table that has been published survives a later typo, and even the loss of its table.
			mysqlExec(t, r.m, "DROP TABLE "+r.db+".o")
			if code := r.shell(r.line(runOnce, "oo") + flags).wait(); code == 0 {
				t.Error("a checkpoint that has matched a table was given up")
			}
		})
	}
}

func TestATableThatNeverMatchedDoesNotBlockTheCorrectedCommand(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		wrong, flags string
		atPosition   bool // instead of a snapshot
		denied       bool // the account may read only the right table
	}{
		"another case":   {wrong: "O"},
		"a chosen name":  {wrong: "oo", flags: " --set name=never-matched", atPosition: true},
		"a denied table": {wrong: "oo", atPosition: true, denied: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTrial(t, sandbox.SharedMySQL(t))
			if query(t, r.m, "SELECT @@lower_case_table_names") != "0" && c.wrong == "O" {
				t.Skip("this server ignores case")
			}
			if c.atPosition {
				c.flags += r.startHere()
			}
			if c.denied {
				c.flags += r.accountForOneTable()
			}
			r.add("o", "a", "{}")
			r.types(0, r.line(runOnce, c.wrong)+c.flags)
			r.add("o", "b", "{}")

			r.types(0, r.line(runOnce, "o")+c.flags)
			r.wantKeys("outbox.event."+r.kind, "a", "b")
		})
	}
}

// startHere returns the flags that start a relay at the server's current position.
func (r trial) startHere() string {
	r.t.Helper()
	return " --set source.position=gtid --set 'source.start=" + query(r.t, r.m, "SELECT @@GLOBAL.gtid_executed") + "'"
}

// accountForOneTable returns the flag for a new account that may read only the table o.
func (r trial) accountForOneTable() string {
	r.t.Helper()
	user := r.db[max(0, len(r.db)-32):]
	mysqlExec(r.t, r.m, "CREATE USER `"+user+"` IDENTIFIED BY 'relay'", "GRANT SELECT ON "+r.db+".o TO `"+user+"`",
		"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO `"+user+"`")
	return " --mysql mysql://" + user + "@" + r.m.Addr()
}

func TestACheckpointStaysIfADeniedTableHasARow(t *testing.T) {
	t.Parallel()
	r := newTrial(t, sandbox.SharedMySQL(t))
	mysqlExec(t, r.m, "CREATE TABLE "+r.db+".hidden "+outboxColumns)
	flags := r.accountForOneTable() + r.startHere()
	r.types(0, r.line(runOnce, "hidden")+flags)
	r.add("hidden", "a", "{}")

	holds(t, r.types(1, r.line(runOnce, "o")+flags), []string{"not a checkpoint of this relay"})
}

func TestACheckpointStaysIfItsTableWasCreatedLater(t *testing.T) {
	t.Parallel()
	r := newTrial(t, sandbox.SharedMySQL(t))
	r.types(0, r.line(runOnce, "later"))
	mysqlExec(t, r.m, "CREATE TABLE "+r.db+".later "+outboxColumns)
	r.add("later", "a", "{}")

	r.types(1, r.line(runOnce, "o"))
	r.types(0, r.line(runOnce, "later"))
	r.wantKeys("outbox.event."+r.kind, "a")
}

func TestAnAddedTableLeadsToTheFlagsThatKeepTheCheckpoint(t *testing.T) {
	t.Parallel()
	r := newTrial(t, sandbox.SharedMySQL(t))
	mysqlExec(t, r.m, "CREATE TABLE "+r.db+".p "+outboxColumns)
	r.add("o", "a", "{}")
	r.add("p", "b", "{}")
	r.types(0, r.line(runOnce, "o"))

	for _, tables := range [][]string{{"o", "p"}, {"p", "o"}} {
		refusal := r.types(1, r.line(runOnce, tables...))
		r.types(0, r.line(runOnce, tables...)+regexp.MustCompile(`( --set \S+)+`).FindString(refusal))
	}
	r.wantKeys("outbox.event."+r.kind, "a", "b")
}

func TestATableThatDoesNotFitTheDefaultRuleIsAProblem(t *testing.T) {
	t.Parallel()
	const debezium = " (id CHAR(36) PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload JSON)"
	r := newTrial(t, sandbox.SharedMySQL(t))
	other := r.db + ".other"
	mysqlExec(t, r.m, "CREATE TABLE "+other+debezium)
	wantInit := func(p problem.Problem) {
		t.Helper()
		if !strings.HasPrefix(p.Steps[0].Command, "outbox-relay init "+r.db+".o "+other+" --mysql") {
			t.Errorf("the steps are %+v", p.Steps)
		}
	}

	relay := r.shell(r.line("run", "o", "other"))
	r.awaitReadyz(relay, 200, "active")
	wantInit(r.wantCodes(problem.RuleWarning)[0])

	// A migration ends the problem.
	mysqlExec(t, r.m, "DROP TABLE "+other, "CREATE TABLE "+other+" "+outboxColumns)
	sandbox.Eventually(t, "the problem to end", func() bool { return len(r.problems()) == 0 })
	relay.stop()

	// A restart checks again, and the halt at the first row is the same cause.
	mysqlExec(t, r.m, "DROP TABLE "+other, "CREATE TABLE "+other+debezium)
	relay = r.shell(r.line("run", "o", "other"))
	r.awaitReadyz(relay, 200, "active")
	r.wantCodes(problem.RuleWarning)
	mysqlExec(t, r.m, "INSERT INTO "+other+" VALUES ('1', 'order', 'a', 'e', '{}')")
	r.awaitReadyz(relay, 503, "halted")
	wantInit(r.wantCodes(problem.Halted)[0])
}

func TestAHaltedRelayWithoutAFileSurvivesSIGHUPAndItsAdviceWorks(t *testing.T) {
	t.Parallel()
	for name, inSnapshot := range map[string]bool{"snapshot": true, "binlog": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTrial(t, sandbox.SharedMySQL(t))
			mysqlExec(t, r.m, "CREATE TABLE "+r.db+".other "+
				"(id CHAR(36) PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, type TEXT, payload JSON)")
			if !inSnapshot {
				r.types(0, r.line(runOnce, "o", "other"))
			}
			mysqlExec(t, r.m, "INSERT INTO "+r.db+".other VALUES ('1', '"+r.kind+"', 'a', 'e', '{}')")
			relay := r.shell(r.line("run", "o", "other"))
			r.awaitReadyz(relay, 503, "halted")

			relay.Signal(syscall.SIGHUP)
			relay.awaitLog("configuration reloaded")
			r.awaitReadyz(relay, 503, "halted")
			steps := r.wantCodes(problem.Halted)[0].Steps
			wantCount(t, steps.Line(), "reload", 0)

			// The command replaces no file. The step tells the user where to save the output.
			const foreign = "# another relay's file\n"
			r.write("outbox-relay.yaml", foreign)
			r.types(0, "MYSQL_PASSWORD=relay "+steps[0].Command)
			if got := fileText(t, r.dir+"/outbox-relay.yaml"); got != foreign {
				t.Errorf("%s has replaced the file with:\n%s", steps[0].Command, got)
			}
			holds(t, steps[0].Text, []string{"save it as outbox-relay.yaml"})
			r.types(0, "MYSQL_PASSWORD=relay "+steps[0].Command+" > outbox-relay.yaml")
			if code := relay.stop(); code != 0 {
				t.Errorf("exit code %d after SIGTERM", code)
			}

			r.add("o", "b", "{}")
			r.types(0, "MYSQL_PASSWORD=relay outbox-relay "+runOnce)
			r.wantKeys("outbox.event."+r.kind, "a", "b")
		})
	}
}

func TestBrokersTakeTheSASLPasswordFromItsVariable(t *testing.T) {
	const password = `a: "b" ${env:C}`
	t.Setenv("KAFKA_SASL_PASSWORD", password)
	login := []string{"kafka.sasl.mechanism=plain", "kafka.sasl.user=u"}
	for name, c := range map[string]struct {
		sets []string
		want string
	}{
		"it is needed":     {login, password},
		"there is no SASL": {nil, ""},
		"another is given": {append(login[:2:2], "kafka.sasl.password=other"), "other"},
		"a file is given":  {append(login[:2:2], "kafka.sasl.password_file=secret"), ""},
	} {
		a := &cli{out: io.Discard, err: io.Discard, file: noFile, mysql: "mysql://u@127.0.0.1:1", brokers: "127.0.0.1:1"}
		a.sets = c.sets
		a.expandServerFlags()
		forInit, err := a.loadWithoutRules("name", "")
		sandbox.Require(t, err)
		a.sets = append(a.sets, "tables=a.b")
		forRun, err := a.load()
		sandbox.Require(t, err)

		if forRun.Kafka.SASL.Password.Value != c.want || forInit.Kafka.SASL.Password.Value != c.want {
			t.Errorf("%s: the password is not %q", name, c.want)
		}
	}
}
