package main

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/adopt/scaffold"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/testkit/sandbox"
)

func TestThePrintedCommandsOfARelayWithoutAFileKeepItsSettingsButNoPassword(t *testing.T) {
	t.Parallel()
	for name, typed := range map[string]string{
		"a URL":       "--mysql mysql://relay:hunter2@db1,db2?ssl-mode=required",
		"a JDBC URL":  "--mysql jdbc:mysql://db1/shop?user=relay&password=hunter2",
		"a DSN":       "--mysql relay:x@hunter2@unix(/run/mysql.sock)/shop",
		"an address":  "--set source.address=mysql://relay:hunter2@db1",
		"a plain URL": "--set source.address=mysql://relay@db1",
		"a setting":   "--mysql mysql://relay@db1 --set source.password=hunter2",
		"a file":      "--mysql mysql://relay@db1 --set source.password_file=/run/secret",
		"a Kafka secret": "--mysql mysql://relay@db1 --set kafka.sasl.mechanism=plain --set kafka.sasl.user=relay " +
			"--set kafka.sasl.password=hunter2",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &cli{out: io.Discard, err: io.Discard}
			run, args, err := a.rootCommand().Find(strings.Fields("run shop.a shop_%.b --brokers k1,k2 " + typed))
			sandbox.Require(t, err)
			sandbox.Require(t, run.ParseFlags(args))
			sandbox.Require(t, run.ValidateArgs(run.Flags().Args()))
			a.expandServerFlags()
			cfg, err := a.load()
			sandbox.Require(t, err)
			complete := a.adviceFor(cfg, cfg).CompleteAdvice

			for verb := range problem.FlagsByCommand {
				wantCount(t, complete("outbox-relay "+verb), "hunter2", 0)
			}
			wantCount(t, complete("outbox-relay init shop.a"), "tables", 0)

			elsewhere := newSite(t, "audit: {enabled: true}") // this file must not be read
			const exports = "export MYSQL_PASSWORD=hunter2 KAFKA_SASL_PASSWORD=hunter2; "
			elsewhere.types(0, exports+complete("outbox-relay config grants --mysql"))
			printed := elsewhere.types(0, exports+"unset OUTBOX_RELAY__HTTP__ADDRESS; "+complete("outbox-relay config print"))
			cfg.Checkpoint.Path = setup.Absolute(cfg.Checkpoint.Path)
			masked := regexp.MustCompile(`password: .*`)
			if want := string(config.Print(cfg)); masked.ReplaceAllString(printed, "") != masked.ReplaceAllString(want, "") {
				t.Errorf("the printed command has the configuration\n%s\nwant\n%s", printed, want)
			}
		})
	}
}

func TestThePrintedCommandsOfARelayWithoutAFileReadTheSASLPassword(t *testing.T) {
	t.Setenv("KAFKA_SASL_PASSWORD", "hunter2")
	parse := func(line string) *cli {
		a := &cli{out: io.Discard, err: io.Discard}
		command, args, err := a.rootCommand().Find(strings.Fields(line)[1:])
		sandbox.Require(t, err)
		sandbox.Require(t, command.ParseFlags(args))
		sandbox.Require(t, command.ValidateArgs(command.Flags().Args()))
		a.expandServerFlags()
		return a
	}
	run := parse("outbox-relay run shop.a --mysql mysql://relay@127.0.0.1:1 --brokers 127.0.0.1:1 " +
		"--set kafka.sasl.mechanism=plain --set kafka.sasl.user=relay")
	cfg, err := run.load()
	sandbox.Require(t, err)

	for _, command := range []string{"init shop.a", "fix 1a2b3c4d", "skip POSITION", "config grants"} {
		line := run.adviceFor(cfg, cfg).CompleteAdvice("outbox-relay " + command)
		wantCount(t, line, "hunter2", 0)

		pasted := parse(line)
		load := pasted.load
		if command == "init shop.a" {
			load = func() (*config.Config, error) { return pasted.loadWithoutRules("name", "") }
		}
		if got, err := load(); err != nil || got.Kafka.SASL.Password.Value != "hunter2" {
			t.Errorf("%s does not get the password: %v", line, err)
		}
	}
}

func TestThePrintedInitOfARelayWithoutAFilePrintsAFileWithAllTables(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{
		noFile:       "outbox-relay init shop.a shop.b", // a redirection could overwrite another relay's file
		"relay.yaml": "outbox-relay init shop.b",
	} {
		cfg := loadText(t, "tables: [shop.a, shop.b]", "source.address=db", "source.user=u", "kafka.brokers=k:1")
		cfg.File, cfg.Checkpoint.Path = file, "/checkpoint"
		steps := problem.Steps{checks.InitStep("shop.b")}.After("set preset: debezium on the rule, or ")

		got := new(cli).adviceFor(cfg, cfg).CompleteSteps(steps)[0]
		if got.Command != want || strings.Contains(got.Text, "without arguments") != (file == noFile) {
			t.Errorf("with the file %s, the step is %s", file, got.Line())
		}
	}
}

func TestARelayWithoutAFileIsRepairedWithTheCommandThatStatusPrints(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	db, topic := m.NewDatabase(t), k.NewTopic(t, 1, nil)
	mysqlExec(t, m, "CREATE TABLE "+db+".o "+outboxColumns)
	s := newEmptySite(t)
	s.write("outbox-relay.yaml", "this is another relay's file")
	args := db + ".o --mysql mysql://relay:relay@" + m.Addr() + " --brokers " + k.Addrs()[0] +
		" --set source.start=snapshot --set tables.0.topic=" + topic
	name := scaffold.Name([]catalog.TableName{{Schema: db, Name: "o"}})

	s.types(0, "outbox-relay check "+args)
	r := s.shell("exec outbox-relay run " + args)
	elsewhere := &site{t: t, dir: t.TempDir(), http: s.http}
	holds(t, elsewhere.types(0, "outbox-relay status --wait 25s"), []string{name + ": "})
	r.awaitLog("config=none checkpoint=" + s.dir + "/outbox-relay.checkpoint")
	elsewhere.types(exitConfiguration, "outbox-relay pause") // only status accepts any relay

	mysqlExec(t, m, "INSERT INTO "+db+".o VALUES (1, 'a', NULL, 'e', '{}')")
	s.awaitReadyz(r, 503, "halted")
	status := elsewhere.types(1, "outbox-relay status")
	wantCount(t, status+r.err.String(), "relay:relay", 0)
	fix := regexp.MustCompile(`outbox-relay fix \w{8} --mysql .*`).FindString(status)
	if fix == "" {
		t.Fatalf("status prints no command to repair the row:\n%s", status)
	}

	mysqlExec(t, m, "UPDATE "+db+".o SET aggregate_id = 'corrected'")
	elsewhere.types(0, "MYSQL_PASSWORD=relay "+fix+" --yes")
	s.awaitReadyz(r, 200, "active")
	holds(t, s.types(0, "outbox-relay verify "+args), []string{"delivered      1\n"})
	if code := r.stop(); code != 0 {
		t.Errorf("exit code %d after SIGTERM", code)
	}
}
