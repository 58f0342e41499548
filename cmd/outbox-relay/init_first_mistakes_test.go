package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// newEmptySite is a directory without a configuration file.
func newEmptySite(t *testing.T) *site {
	t.Helper()
	return &site{t: t, dir: t.TempDir(), http: sandbox.ReserveAddr(t)}
}

// shell starts a command line as a user would type it. E2E_RELAY can name another binary to run.
func (s *site) shell(line string) *child {
	s.t.Helper()
	binary, err := os.Executable()
	sandbox.Require(s.t, err)
	bin := s.t.TempDir()
	sandbox.Require(s.t, os.Symlink(cmp.Or(os.Getenv("E2E_RELAY"), binary), filepath.Join(bin, "outbox-relay")))

	c, cmd := &child{t: s.t}, exec.Command("bash", "-c", line)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, &c.out, &c.err
	cmd.Env = append(os.Environ(), childVariable+"=1", "PATH="+bin+":"+os.Getenv("PATH"), "MYSQL_PASSWORD=",
		"OUTBOX_RELAY__HTTP__ADDRESS="+s.http)
	c.Process = sandbox.RunProcess(s.t, cmd)
	return c
}

// types runs a command line, checks its exit code, and returns both of its outputs.
func (s *site) types(code int, line string) string {
	s.t.Helper()
	c := s.shell(line)
	got := c.wait()
	out := c.out.String() + c.err.String()
	if got != code {
		s.t.Errorf("%s: exit code %d, want %d:\n%s", line, got, code, out)
	}
	return out
}

func TestAFirstMistakeLeadsToTheNextStep(t *testing.T) {
	t.Parallel()
	const valid = "source: {address: '127.0.0.1:1', user: u, start: latest}\ntables:\n  - table: a.b\n" +
		"kafka:\n  brokers: ['127.0.0.1:1']\n"
	const servers = " --mysql mysql://u@127.0.0.1:1 --brokers 127.0.0.1:1"
	for _, c := range []struct {
		name, file, args string
		code             int
		want             string
	}{
		{"name in a rule", strings.Replace(valid, "- table", "- name", 1), "config print", 78, `did you mean "table"?`},
		{"an indented section", valid + "  audit: {enabled: true}", "config print", 78, "belongs at the top level"},
		{"a key of a rule", valid + "after_publish: {action: mark}", "config print", 78, ": tables[0].after_publish"},
		{"a key of several sections", valid + "user: u", "config print", 78, ": source.user or kafka.sasl.user"},
		{"a bare table name", strings.Replace(valid, "- table:", "-", 1), "config print", 0, "table: a.b"},
		{"a misspelled flag", "", "run --dryrun", 64, "(did you mean --dry-run?); see outbox-relay run --help"},
		{"another program's flag", "", "init --user x", 64, "see outbox-relay init --help"},
		{"the short flag for the file", valid, "config print -c outbox-relay.yaml", 0, "table: a.b"},
		{"a misspelled command", "", "stauts --json", 64, "(did you mean status?)"},
		{"an unknown subcommand", "", "checkpoint list", 64, "show; see outbox-relay checkpoint --help"},
		{"an unknown subcommand of config", "", "config validate", 64, "schema; see outbox-relay config --help"},
		{"flags without a command", valid, "--config outbox-relay.yaml", 64, `put "run" before`},
		{"flags of run without a command", "", "--dry-run", 64, `put "run" before`},
		{"a table without a command", "", "a.b" + servers, 64, `put "run" before`},
		{"a file as an argument", valid, "run outbox-relay.yaml", 64, "--config outbox-relay.yaml"},
		{"a table and a file", valid, "run a.b -c outbox-relay.yaml", 64, "not both"},
		{"no file", "", "run", 78, "outbox-relay init DATABASE.TABLE"},
		{"an empty file", "\n", "run", 78, `the file is empty - write it with "outbox-relay init`},
		{"a missing file", "", "run --config absent.yaml", 78, "outbox-relay init DATABASE.TABLE"},
		{"no file and no relay", "", "status", 78, "outbox-relay init"},
		{"a user without a scheme", "", "init a.b --mysql relay@db1", 78, "(--mysql) - write mysql://USER@HOST"},
		{"a DSN without a host", "", "init a.b --mysql relay:secret@/shop", 78, "(--mysql) - write mysql://USER@HOST"},
		{"a space in --set", "", "run a.b --set source.start snapshot", 64, "--set takes KEY=VALUE"},
		{"a repair without a file", "", "fix", 78, `run "outbox-relay init" with the same arguments`},
		{"a trace with only the servers", "", "trace 1" + servers, 78, `run "outbox-relay init" with the same arguments`},
		{"the advice to run init", "", "pause", 78, "except any --set tables..."},
		{
			"init with the flags that keep a checkpoint", "",
			"init a.b a.c" + servers + " --set name=a-b --set tables.1.from=snapshot",
			64, "remove every --set tables... and keep the other arguments, including any --set name",
		},
		{"tables with a comma", "", "run a.b,a.c" + servers, 64, "separate tables with spaces"},
		{"a socket without a user", "", "run a.b --mysql /absent/mysqld.sock", 78, "mysql://USER@localhost?socket=/PATH"},
		{"a socket as the host", "", "run a.b --mysql mysql://u@/absent/mysqld.sock", 78, "USER@localhost?socket=/PATH"},
		{"no table", "", "run" + servers, 78, "no table was given - name the outbox table"},
		{"a file that ends in .yml", valid, "version && mv *.yaml outbox-relay.yml && outbox-relay run", 78,
			".yml to end in"},
		{
			"a pasted command without its variable", "", "check a.b" + servers + " --set kafka.sasl.mechanism=plain " +
				`--set kafka.sasl.user=u --set kafka.sasl.password="$KAFKA_SASL_PASSWORD"`, 78, "export KAFKA_SASL_PASSWORD",
		},
		{
			"no SASL password", "", "check a.b" + servers + " --set kafka.sasl.mechanism=plain --set kafka.sasl.user=u",
			78, "export KAFKA_SASL_PASSWORD, or pass",
		},
		{
			"the SASL password's variable", "", "version && KAFKA_SASL_PASSWORD=p outbox-relay config print" + servers +
				" --set tables=a.b --set kafka.sasl.mechanism=plain --set kafka.sasl.user=u", 0, "mechanism: plain",
		},
		{"no server", "", "run a.b", 78, "pass --mysql mysql://USER@HOST"},
		{"no brokers, beside another relay's file", valid, "run a.b --mysql mysql://u@127.0.0.1:1", 78, "pass --brokers"},
		{"no start position", "", "run a.b" + servers, 78, "--set source.start=snapshot"},
		{"check reports its file", valid, "check", 1, "/outbox-relay.yaml\n"},
		{"check without a file", valid, "check a.b" + servers, 1, "Configuration file: none"},
		{"the log reports its file", valid, "run --until-caught-up --timeout 1ms", 1, "/outbox-relay.yaml checkpoint=/"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newEmptySite(t)
			if c.file != "" {
				s.write("outbox-relay.yaml", c.file)
			}
			holds(t, s.types(c.code, "outbox-relay "+c.args), []string{c.want})
		})
	}
}

func TestAFirstMistakeOnAServerLeadsToTheNextStep(t *testing.T) {
	t.Parallel()
	m, s := sandbox.SharedMySQL(t), newEmptySite(t)
	table := m.NewDatabase(t) + ".outbox_events"
	args := table + " --mysql mysql://relay@" + m.Addr()

	noPassword := s.types(1, "outbox-relay init "+args)
	holds(t, noPassword, []string{"export MYSQL_PASSWORD"})
	wantCount(t, noPassword, "X509", 0)

	noTable := s.types(1, "MYSQL_PASSWORD=relay outbox-relay init "+args)
	create := "outbox-relay schema --minimal --table " + table
	holds(t, noTable, []string{create + " | mysql"})
	mysqlExec(t, m, s.types(0, create))

	const dryRun = "MYSQL_PASSWORD=relay outbox-relay run --dry-run --until-caught-up --set source.start=snapshot "
	s.types(0, dryRun+args)
	withoutFlag := fmt.Sprintf("--set tables=%s --set source.address=mysql://relay@%s", table, m.Addr())
	holds(t, s.types(1, dryRun+withoutFlag), []string{"MYSQL_PASSWORD if you use --mysql"})
}
