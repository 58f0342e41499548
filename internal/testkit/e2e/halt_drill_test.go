package e2e_test

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// haltDrill is an operator at a halted relay, who does only what the halt says.
type haltDrill struct {
	*e2e.Site

	t    *testing.T
	m    *sandbox.MySQL
	r    *e2e.Relay
	o    e2e.RelayOptions
	halt status.Halt
	text string // the whole message of halt
	// gtids are the transactions that the halt must name; empty if the drill does not know them.
	gtids string
	// repeats is set once the advice has made the relay publish earlier rows again.
	repeats bool
}

// sql runs statements in one session. A statement without a space is the key of a new outbox row.
func (d *haltDrill) sql(statements ...string) {
	d.t.Helper()
	all := []string{"USE " + d.Database()}
	for _, s := range statements {
		if !strings.Contains(s, " ") && s != "BEGIN" && s != "COMMIT" {
			s = e2e.InsertStatement(goodRow(s))
		}
		all = append(all, s)
	}
	sandbox.Require(d.t, d.m.Exec(testContext(d.t), all...))
}

// set changes the configuration from the next start on.
func (d *haltDrill) set(settings ...string) {
	for _, s := range settings {
		d.o.Args = append(d.o.Args, "--set", s)
	}
}

func (d *haltDrill) stop() {
	d.t.Helper()
	if d.r != nil && d.r.Running() {
		stop(d.t, d.r)
	}
}

func (d *haltDrill) restart(settings ...string) {
	d.t.Helper()
	d.stop()
	d.set(settings...)
	d.r = start(d.t, d.Site, d.o)
}

func (d *haltDrill) restartServer(args ...string) {
	d.t.Helper()
	d.m.SetArgs(args...)
	sandbox.Require(d.t, d.m.Restart(testContext(d.t)))
}

// mustHaltAt notes the transaction that write commits, and adds a row after it.
func (d *haltDrill) mustHaltAt(write func()) {
	d.t.Helper()
	before, err := d.Executed(testContext(d.t))
	sandbox.Require(d.t, err)
	write()
	after, err := d.Executed(testContext(d.t))
	sandbox.Require(d.t, err)
	if d.gtids = gtid.Minus(after, before).String(); d.gtids == "" {
		d.t.Fatal("the server logged nothing")
	}
	d.sql("later")
}

func (d *haltDrill) awaitHalt(reason string) {
	d.t.Helper()
	var problems []problem.Problem
	waitStatus(d.t, d.r, "the halt "+reason, func(st status.Status) bool {
		if st.Halt != nil {
			d.halt, d.text, problems = *st.Halt, st.Halted, st.Problems
		}
		return st.Halt != nil && !st.Ready
	})
	for _, p := range problems {
		expectPlainText(d.t, p)
	}
	if d.t.Log(d.text); d.halt.Reason != reason || d.halt.Remedy == "" {
		d.t.Fatalf("want the reason %s and a remedy: %+v", reason, d.halt)
	}
	if d.gtids != "" && d.halt.Position != d.gtids {
		d.t.Errorf("the halt names %s, want %s", d.halt.Position, d.gtids)
	}
}

// told returns the match of a pattern in the halt's message, and its groups.
func (d *haltDrill) told(pattern string) []string {
	d.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(d.text)
	if match == nil {
		d.t.Fatalf("the halt does not say %q: %s", pattern, d.text)
	}
	return match
}

// setAsTold restarts the relay with the value that the halt names for a key.
func (d *haltDrill) setAsTold(key string) {
	d.t.Helper()
	match := d.told(`set (\S*` + regexp.QuoteMeta(key) + `) to (\w+)`)
	d.restart(match[1] + "=" + match[2])
}

// command returns the halt's command that starts with these words.
func (d *haltDrill) command(words string) string {
	d.t.Helper()
	return d.told(`outbox-relay ` + words + `(?: --[\w-]+(?: (?:'[^']*'|[^-\s;,][^\s;,]*))?)*`)[0]
}

// shell runs a command line and returns its output and exit code.
func (d *haltDrill) shell(line string) (string, int) {
	d.t.Helper()
	program, err := sandbox.Relay(testContext(d.t), sandbox.Build{})
	sandbox.Require(d.t, err)
	dir := d.t.TempDir()
	sandbox.Require(d.t, os.Symlink(program, filepath.Join(dir, "outbox-relay")))
	cmd := exec.CommandContext(testContext(d.t), "sh", "-c", line)
	cmd.Env = []string{"PATH=" + dir}
	if address, err := d.r.HTTPAddr(); err == nil && d.r.Running() { // the configuration asks for any free port
		cmd.Env = append(cmd.Env, "OUTBOX_RELAY__HTTP__ADDRESS="+address)
	}
	out, _ := cmd.CombinedOutput() // the exit code tells
	return string(out), cmd.ProcessState.ExitCode()
}

func (d *haltDrill) run(line string) string {
	d.t.Helper()
	out, code := d.shell(line)
	if code != 0 || line == "" {
		d.t.Fatalf("%q: exit code %d\n%s", line, code, out)
	}
	return out
}

func (d *haltDrill) skip() {
	d.t.Helper()
	if out := d.run(d.halt.Command); d.halt.Effect == "" || !strings.Contains(out, d.halt.Effect) {
		d.t.Errorf("the halt promised to %q, but skip says: %s", d.halt.Effect, out)
	}
}

// startOver takes the snapshot that the halt describes.
func (d *haltDrill) startOver() {
	d.t.Helper()
	d.told("start over with source.start: snapshot")
	d.stop()
	d.run(d.command("checkpoint reset"))
	d.restart("source.start=snapshot")
	d.repeats = true
}

// runStatements runs the SQL that the halt prints.
func (d *haltDrill) runStatements() {
	d.t.Helper()
	statements := regexp.MustCompile(`(?:SET (?:PERSIST|GLOBAL) \w+ = [^;]+|GRANT .+? TO '.+?'@'.+?')`).
		FindAllString(d.text, -1)
	if len(statements) == 0 {
		d.t.Fatalf("the halt prints no statement: %s", d.text)
	}
	d.sql(statements...)
}

// catchUp waits until the relay is ready and has published a new row.
func (d *haltDrill) catchUp(key string) (st status.Status) {
	d.t.Helper()
	waitStatus(d.t, d.r, "the relay is ready", func(now status.Status) bool { return now.Ready })
	d.sql(key)
	waitStatus(d.t, d.r, "the row "+key+" is published", func(now status.Status) bool {
		if st = now; st.Halt != nil {
			d.t.Fatalf("the advice led to another halt: %s", st.Halted)
		}
		n, _ := deliveriesOf(d.t, d.Site, key)
		return n > 0
	})
	if st.Source.Mode != "poll" {
		waitRelayed(d.t, d.Site, d.r)
	}
	st, err := d.r.Status(testContext(d.t))
	sandbox.Require(d.t, err)
	return st
}

// missingRows returns the keys of the rows of orders_outbox that are not in Kafka. Each must be the row that the halt
// names, or lie in one of the losses. All were committed before the time committed.
func (d *haltDrill) missingRows(losses []status.PossibleLoss, committed time.Time) (missing []string) {
	d.t.Helper()
	delivered, _ := deliveries(d.t, d.Site)
	rows, err := d.DB.Query("SELECT id, IFNULL(aggregate_id, ''), FLOOR(UNIX_TIMESTAMP(created_at)) FROM orders_outbox")
	sandbox.Require(d.t, err)
	defer rows.Close()
	for rows.Next() {
		var id, key string
		var created int64
		if sandbox.Require(d.t, rows.Scan(&id, &key, &created)); delivered[key] > 0 {
			continue
		}
		missing = append(missing, key)
		covers := func(l status.PossibleLoss) bool {
			return !l.From.After(committed) && !l.EndedBefore(time.Unix(created, 0))
		}
		named := id == d.halt.ID || d.halt.ID == "" && strings.Contains(d.halt.Position, "#")
		if !named && !slices.ContainsFunc(losses, covers) {
			d.t.Errorf("neither the halt nor a possible loss names the missing row %q: %+v", key, losses)
		}
	}
	sandbox.Require(d.t, rows.Err())
	slices.Sort(missing)
	return slices.Compact(missing)
}

// expectEachRowOnceInOrder compares the ids of the records in the topic of orders.
func (d *haltDrill) expectEachRowOnceInOrder() {
	d.t.Helper()
	last := 0
	sandbox.Require(d.t, d.Consume(testContext(d.t), func(m relaytest.Message) error {
		if m.Topic != d.Name+".order" {
			return nil
		}
		id, err := strconv.Atoi(string(m.Headers[0].Value))
		if id <= last {
			d.t.Errorf("row %d follows row %d", id, last)
		}
		last = id
		return err
	}))
}

// editBinlog writes the row "during" into a binlog of its own and closes that. It then replaces the file's content from
// the first event of a type on.
func (d *haltDrill) editBinlog(from event.Type, edit func(rest []byte) []byte) {
	d.t.Helper()
	d.sql("FLUSH BINARY LOGS", "during", "FLUSH BINARY LOGS")
	files, err := filepath.Glob(filepath.Join(d.m.DataDir(), "*.0*"))
	sandbox.Require(d.t, err)
	path := files[len(files)-2]
	content, err := os.ReadFile(path)
	sandbox.Require(d.t, err)
	at := 4
	for event.Type(content[at+4]) != from {
		at += binlogEventSize(content[at:])
	}
	sandbox.Require(d.t, os.WriteFile(path, slices.Concat(content[:at], edit(content[at:])), 0o600))
}

func binlogEventSize(e []byte) int { return int(binary.LittleEndian.Uint32(e[9:])) }

// retypeBinlogEvent gives the event at the start of e another type, and the checksum that goes with it.
func retypeBinlogEvent(e []byte, t event.Type) {
	end := binlogEventSize(e) - event.ChecksumSize
	e[4] = byte(t)
	binary.LittleEndian.PutUint32(e[end:], crc32.ChecksumIEEE(e[:end]))
}

// largeOutboxRow returns the INSERT of a row whose payload has about that many bytes and does not compress much.
func largeOutboxRow(key string, size int) string {
	payload := fmt.Sprintf("JSON_QUOTE(CONCAT('%s', REPEAT('x', %d)))", noise[:min(size, 4*topicLimit)], size)
	return strings.Replace(e2e.InsertStatement(goodRow(key)), `'{"by": "hand"}'`, payload, 1)
}
