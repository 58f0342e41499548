package e2e_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// moveOperator follows docs/run/moving.md. Its shell runs the commands; it does what the comments and systemctl say.
type moveOperator struct {
	*e2e.Site

	t      *testing.T
	binary string
	relay  *sandbox.Daemon
	load   *e2e.Running
	env    []string          // for the shell
	path   []string          // its folders of programs
	names  []string          // pairs of a name on the page and its replacement
	steps  map[string]func() // by the start of their line
	losses []status.PossibleLoss

	rowsWait       bool // for the delayed delete
	lostCheckpoint bool // so nothing shows that the rows before the rewind were published

	consumed time.Time // if set, the first cluster is lost, and consumers had read its records only up to this time
}

// newMoveOperator returns once a relay publishes under load. With moveAudit, it has the checklist's cleanup too.
func newMoveOperator(t *testing.T, o e2e.SiteOptions) *moveOperator {
	m := prepareMoveOperator(t, o)
	if o.Config == moveAudit {
		m.rowsWait = true
		sandbox.Require(t, m.AddStatusColumns(testContext(t)))
		m.replaceAll("preset: outbox", "preset: outbox"+waitingRule)
	}

	m.start()
	m.startLoad()
	m.awaitPublished()
	return m
}

// prepareMoveOperator starts neither the relay nor the load.
func prepareMoveOperator(t *testing.T, o e2e.SiteOptions) *moveOperator {
	m := &moveOperator{t: t, Site: site(t, o)}
	var err error
	m.binary, err = sandbox.Relay(testContext(t), e2e.Build{})
	sandbox.Require(t, err)
	m.path = []string{t.TempDir()}
	sandbox.Require(t, os.Symlink(m.binary, filepath.Join(m.path[0], "outbox-relay")))
	config := strings.Replace(m.FirstConfig(), "127.0.0.1:0", sandbox.ReserveAddr(t), 1)
	sandbox.Require(t, os.WriteFile(filepath.Join(m.Dir, "outbox-relay.yaml"), []byte(config), 0o600))
	m.steps = map[string]func(){
		"systemctl start":             m.start,
		"systemctl stop":              m.stop,
		"systemctl restart":           func() { m.stop(); m.start() },
		"# Dismiss the possible loss": m.dismiss,
	}
	return m
}

func (m *moveOperator) startLoad() {
	load, err := m.StartLoad(e2e.Load{Workers: 4, Rate: 100, MaxRows: 3})
	sandbox.Require(m.t, err)
	m.load = load
	m.t.Cleanup(func() { load.Stop() })
}

func (m *moveOperator) stopLoad() { sandbox.Require(m.t, m.load.Stop().Err) }

// awaitWrites waits until the load has committed more.
func (m *moveOperator) awaitWrites() {
	before := m.load.Stats().Transactions
	m.await("the load commits", func() bool {
		sandbox.Require(m.t, m.load.Stats().Err)
		return m.load.Stats().Transactions >= before+50
	})
}

// awaitPublished waits until the relay has stored a checkpoint after new rows.
func (m *moveOperator) awaitPublished() {
	m.awaitWrites()
	executed, err := m.Executed(testContext(m.t))
	sandbox.Require(m.t, err)
	m.await("the relay publishes", func() bool {
		s := m.status()
		stored, err := gtid.ParseSet(s.Checkpoint.GTIDSet)
		return err == nil && s.CaughtUp && stored.ContainsSet(executed)
	})
}

// awaitAudit waits until the audit has passed all rows so far.
func (m *moveOperator) awaitAudit() {
	now := time.Now()
	m.await("the audit has passed the present", func() bool {
		a := m.status().Audit
		return a != nil && a.Through.After(now)
	})
}

// awaitAuditBeyond waits until the audit is so far past a time that a rewind to the audit's progress does not reach it.
func (m *moveOperator) awaitAuditBeyond(at time.Time) {
	m.await("the audit has left that time behind", func() bool {
		a := m.status().Audit
		return a != nil && a.Through.After(at.Add(2*time.Second))
	})
}

// stopConsumers notes that the consumers have read everything so far, and will read nothing more from this cluster.
func (m *moveOperator) stopConsumers() {
	m.consumed = time.Now()
	m.env = append(m.env, "CONSUMED="+m.consumed.UTC().Format(time.RFC3339))
}

func (m *moveOperator) await(what string, ok func() bool) {
	m.t.Helper()
	if sandbox.Poll(testContext(m.t), func() (bool, error) { return ok(), nil }) != nil {
		m.t.Fatalf("waiting until %s", what)
	}
}

func (m *moveOperator) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	path := "PATH=" + strings.Join(m.path, ":") + ":" + os.Getenv("PATH")
	cmd.Dir, cmd.Env = m.Dir, append([]string{path}, m.env...)
	return cmd
}

// run runs a line of the shell, and returns its output.
func (m *moveOperator) run(code int, line string) string {
	m.t.Helper()
	cmd := m.command("bash", "-c", line)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		m.t.Fatalf("%s: %v, want exit code %d:\n%s", line, err, code, out)
	}
	return string(out)
}

func (m *moveOperator) prints(code int, line, want string) {
	m.t.Helper()
	if out := m.run(code, line); !strings.Contains(out, want) {
		m.t.Errorf("%s does not print %q:\n%s", line, want, out)
	}
}

// status returns the zero value while the relay does not respond.
func (m *moveOperator) status() (s status.Status) {
	time.Sleep(100 * time.Millisecond) // each call starts a process
	out, _ := m.command(m.binary, "status", "--json").Output()
	if json.Unmarshal(out, &s) != nil && !m.relay.Running() || s.Halted != "" {
		m.t.Fatalf("the relay has ended or halted: %s", s.Halted)
	}
	return s
}

func (m *moveOperator) start() {
	m.relay = sandbox.RunDaemon(m.t, m.command(m.binary, "run"))
	m.await("the relay is ready", func() bool { return m.status().Ready })
}

func (m *moveOperator) stop() { sandbox.Require(m.t, m.relay.StopCleanly(testContext(m.t))) }

func (m *moveOperator) dismiss() {
	m.awaitPublished()
	m.losses = m.status().PossibleLosses
	if len(m.losses) != 1 {
		m.t.Fatalf("want one possible loss: %+v", m.losses)
	}
	m.t.Log(m.losses[0].Problem().Line())
	m.run(0, m.losses[0].Dismiss)
}

// edit replaces the first match of a pattern in the configuration file.
func (m *moveOperator) edit(pattern, text string) {
	file := filepath.Join(m.Dir, "outbox-relay.yaml")
	config, err := os.ReadFile(file)
	sandbox.Require(m.t, err)
	at := regexp.MustCompile(pattern).FindIndex(config)
	sandbox.Require(m.t, os.WriteFile(file, fmt.Appendf(nil, "%s%s%s", config[:at[0]], text, config[at[1]:]), 0o600))
}

// replaceAll replaces a text throughout the configuration file.
func (m *moveOperator) replaceAll(old, text string) {
	file := filepath.Join(m.Dir, "outbox-relay.yaml")
	config, err := os.ReadFile(file)
	sandbox.Require(m.t, err)
	sandbox.Require(m.t, os.WriteFile(file, []byte(strings.ReplaceAll(string(config), old, text)), 0o600))
}

// block returns a shell block of the page, which is the nth under its heading.
func (m *moveOperator) block(heading string, n int) string {
	page, err := os.ReadFile("../../../docs/run/moving.md")
	sandbox.Require(m.t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	block := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1)[n][1]
	if _, err := exec.LookPath("jq"); err != nil && strings.Contains(block, "jq ") {
		sandbox.Require(m.t, &sandbox.MissingError{Need: "jq", For: "the page on moving"})
	}
	return block
}

// follow runs a block. It stops at the first failure.
func (m *moveOperator) follow(heading string, n int) {
	block := m.block(heading, n)
	script := regexp.MustCompile(`(?m)^(#|systemctl) .*`).ReplaceAllStringFunc(block, func(line string) string {
		return "echo " + quote.Shell(line) + " >&3; read -r <&4"
	})
	steps, shellSteps, err := os.Pipe()
	sandbox.Require(m.t, err)
	defer steps.Close()
	shellDone, done, err := os.Pipe()
	sandbox.Require(m.t, err)
	defer done.Close()
	var out sandbox.Buffer
	cmd := m.command("bash", "-euxo", "pipefail", "-c", strings.NewReplacer(m.names...).Replace(script))
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = &out, &out, []*os.File{shellSteps, shellDone}
	shell := sandbox.RunProcess(m.t, cmd)
	shellSteps.Close()
	shellDone.Close()
	for lines := bufio.NewScanner(steps); lines.Scan(); fmt.Fprintln(done) {
		m.step(lines.Text())
	}
	if err := shell.Wait(); err != nil {
		m.t.Fatalf("%v:\n%s", err, out.String())
	}
}

func (m *moveOperator) step(line string) {
	for start, do := range m.steps {
		if strings.HasPrefix(line, start) {
			do()
			return
		}
	}
	m.t.Fatalf("the test does not know the step %q", line)
}

// account ends the load and compares the tables with what consumers get from the clusters, one after the other. Of
// a lost cluster, it counts only the records that the consumers had read.
func (m *moveOperator) account(rewinds int, clusters ...[]string) *relaytest.Report {
	m.awaitPublished()
	if left := m.status().PossibleLosses; len(left) > 0 {
		m.t.Errorf("possible losses are left: %+v", left)
	}
	m.stopLoad()
	m.stop()
	m.run(0, "outbox-relay run --until-caught-up")
	v := relaytest.NewValidator(relaytest.Options{Restarts: rewinds})
	sandbox.Require(m.t, m.ReadOracle(testContext(m.t), v))
	for i, brokers := range clusters {
		o, records := relaytest.ConsumeOptions{Brokers: brokers, Topics: m.Topics(), ReadCommitted: true}, 0
		lost, unread := i == 0 && !m.consumed.IsZero(), map[string]bool{}
		sandbox.Require(m.t, relaytest.Consume(testContext(m.t), o, func(record relaytest.Message) error {
			partition := fmt.Sprint(record.Topic, "/", record.Partition)
			if lost && (unread[partition] || record.Millis >= m.consumed.UnixMilli()) {
				unread[partition] = true
				return nil
			}
			records++
			record.Offset += int64(i) << 32
			v.Received(record)
			return nil
		}))
		if records == 0 {
			m.t.Errorf("cluster %d has no records", i)
		}
		if lost && len(unread) == 0 {
			m.t.Error("the consumers were not behind")
		}
	}
	report := v.Report()
	if m.t.Log(report); report.Err() != nil {
		m.t.Fail()
	}
	if m.rowsWait {
		m.endDelay()
	}
	return report
}

// endDelay makes the rows due that have waited throughout the move. They must go without a command, unless the
// checkpoint was lost.
func (m *moveOperator) endDelay() {
	m.replaceAll(waitingRule, dueRule)
	m.start()
	if m.lostCheckpoint {
		m.giveUpPendingRows()
	}

	const count = "SELECT (SELECT COUNT(*) FROM orders_outbox) + (SELECT COUNT(*) FROM shipments_outbox)"
	var left int
	var last status.Status
	ended := sandbox.Within(2*time.Minute, func() bool {
		sandbox.Require(m.t, m.DB.QueryRow(count).Scan(&left))
		last = m.status()
		return left == 0 && last.Ready && len(last.Problems) == 0
	})
	if !ended {
		m.t.Errorf("%d rows stay; the problems are %+v", left, last.Problems)
	}
}

// giveUpPendingRows demands that both tables keep and list rows, and takes the last step of each problem.
func (m *moveOperator) giveUpPendingRows() {
	var pending []problem.Problem
	m.await("both tables list rows", func() bool {
		pending = slices.DeleteFunc(m.status().Problems, func(p problem.Problem) bool {
			return p.Code != problem.RowsPending
		})
		return len(pending) == 2
	})
	for _, p := range pending {
		m.t.Log(m.run(0, p.Steps[len(p.Steps)-1].Command+" --yes"))
	}
}
