package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// operator types into one shell, which has the relay and the vendors' clients.
type operator struct {
	*site

	m     *sandbox.MySQL
	k     *sandbox.Kafka
	input io.Writer
	out   sandbox.Buffer
	rows  int // that insert has written
}

func newOperator(t *testing.T, m *sandbox.MySQL, k *sandbox.Kafka) *operator {
	t.Helper()
	o := &operator{site: &site{t: t, dir: t.TempDir(), http: sandbox.ReserveAddr(t)}, m: m, k: k}
	self, err := os.Executable()
	sandbox.Require(t, err)
	path := []string{t.TempDir(), filepath.Dir(m.Tool(t, "mysql"))}
	sandbox.Require(t, os.Symlink(cmp.Or(os.Getenv("E2E_RELAY"), self), path[0]+"/outbox-relay"))
	for _, tool := range []string{"acls", "configs", "topics", "console-consumer"} {
		path = append(path, filepath.Dir(sandbox.KafkaTool(t, "kafka-"+tool+".sh")))
	}

	cmd := exec.Command("bash", "-o", "pipefail")
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = o.dir, &o.out, &o.out, time.Second
	cmd.Env = append(os.Environ(), childVariable+"=1", "NO_COLOR=1", "OUTBOX_RELAY__HTTP__ADDRESS="+o.http,
		"PATH="+strings.Join(append(path, os.Getenv("PATH")), ":"))
	o.input, err = cmd.StdinPipe()
	sandbox.Require(t, err)
	sandbox.RunProcess(t, cmd)
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // with the relays that it has started
		t.Log(o.out.String())
	})
	return o
}

var scriptEnd = regexp.MustCompile(`(?s)^(.*)\[exit (\d+)\]\n`)

// try returns what a script has printed, and the exit code of its last command that failed.
func (o *operator) try(script string) (out string, code int) {
	o.t.Helper()
	from := len(o.out.String())
	fmt.Fprintf(o.input, "code=0; trap 'code=$?' ERR\n{ %s\n} </dev/null\necho \"[exit $code]\"\n", script)

	var end []string
	if !sandbox.Within(5*time.Minute, func() bool {
		end = scriptEnd.FindStringSubmatch(o.out.String()[from:])
		return end != nil
	}) {
		o.t.Fatalf("it does not end: %s", script)
	}
	code, _ = strconv.Atoi(end[2])
	return end[1], code
}

func (o *operator) run(script string) string {
	o.t.Helper()
	out, code := o.try(script)
	if code != 0 {
		o.t.Fatalf("exit code %d: %s", code, script)
	}
	return out
}

// onTerminal returns what a command shows on a terminal, and how many lines of 120 columns that takes.
func (o *operator) onTerminal(command string) (shown string, lines int) {
	o.t.Helper()
	terminal, screen := sandbox.Terminal(o.t)
	var out sandbox.Buffer
	go io.Copy(&out, screen)
	o.run("{ " + command + "; printf END; } > " + terminal.Name())
	sandbox.Eventually(o.t, "the output", func() bool { return strings.HasSuffix(out.String(), "END") })

	shown = strings.ReplaceAll(strings.TrimSuffix(out.String(), "\r\nEND"), "\r", "")
	for line := range strings.SplitSeq(shown, "\n") {
		lines += 1 + (len(line)-1)/120
	}
	o.t.Logf("%s takes %d lines:\n%s", command, lines, shown)
	return shown, lines
}

// awaitRole waits until the instance at an address is ready in a role.
func (o *operator) awaitRole(address, role string) {
	o.t.Helper()
	sandbox.Eventually(o.t, address+" to be "+role, func() bool {
		if code, _ := (&site{http: address}).get("/readyz"); code != 200 {
			return false
		}
		out, _ := o.try("outbox-relay status --json --set http.address=" + address + ` | grep '"role"'`)
		return regexp.MustCompile(`"role":\s*"` + role + `"`).MatchString(out)
	})
}

// insert writes an event, as the service would meanwhile.
func (o *operator) insert(database string) {
	o.t.Helper()
	o.rows++
	mysqlExec(o.t, o.m, fmt.Sprintf(`INSERT INTO %s.outbox_events SET aggregate_type = 'order', aggregate_id = 'row %d',
		event_type = 'Placed', payload = '{}', idempotency_key = UUID()`, database, o.rows))
}

// wantEachRowOnce waits for the rows of insert, and for some others.
func (o *operator) wantEachRowOnce(others int) {
	o.t.Helper()
	records := map[string]int{}
	sandbox.Eventually(o.t, "a record of each row", func() bool {
		clear(records)
		from := relaytest.ConsumeOptions{Brokers: o.k.Addrs(), Topics: []string{"outbox.event.order"}}
		err := relaytest.Consume(o.t.Context(), from, func(r relaytest.Message) error {
			records[string(r.Key)]++
			return nil
		})
		return err == nil && len(records) == o.rows+others
	})

	o.t.Logf("%d rows are published", len(records))
	for key, n := range records {
		if n != 1 {
			o.t.Errorf("%s has %d records", key, n)
		}
	}
}
