package e2e_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// takeOver follows docs/adopt/existing-table.md and the printed steps, from watch to an empty table.
func takeOver(t *testing.T, w worker) {
	t.Helper()
	s := newWorkerSite(t, w)
	var repair []string
	if !strings.ContainsRune(w.history, waitingEvent) { // watch may take a failed attempt for a loss
		repair = s.watch()
	}

	for n, letter := range w.history {
		if letter == retriedEvent {
			s.mark(n, w.retry)
		}
	}
	cleanup := s.draft()
	s.play(w.later)
	s.cli([]int{0}, "check", "--topics", s.Name+".*")

	toldToRetry := w.polls || strings.ContainsRune(w.history, abandonedEvent) // by the manual, or by init
	for n, letter := range w.history + w.later {
		if letter == waitingEvent && toldToRetry {
			s.mark(n, w.retry)
		}
	}

	s.addEvent("NOW(6)")
	if w.polls {
		s.cli([]int{0}, "run", "--until-caught-up")
		s.cli([]int{0}, "switch-mode", "binlog")
		s.section("source")["mode"] = "binlog"
	}

	s.rule()["after_publish"] = cleanup
	s.relay = start(t, s.Site, e2e.RelayOptions{Config: s.configText()})
	waitStatus(t, s.relay, "the relay streams", func(st status.Status) bool { return st.Ready && st.Snapshot == nil })
	s.addEvent("NOW(6)")
	s.await("SELECT COUNT(*) FROM outbox"+s.whereEvent(len(s.records)-1), "0")

	if repair != nil {
		s.command(s.relay, repair...)
	}
	s.closeProblems()
	if w.send != deleteRow {
		s.deleteSentRows()
	}

	s.await("SELECT COUNT(*) FROM outbox", "0")
	noProblem(t, s.relay)
	expectCommand(t, s.relay, 0, "No problems", "status")
	s.expectEachEventOnce()
}

// cli runs a command while no relay runs, demands one of some exit codes, and returns its standard output.
func (s *workerSite) cli(codes []int, args ...string) string {
	s.t.Helper()
	binary, err := sandbox.Relay(testContext(s.t), sandbox.Build{})
	sandbox.Require(s.t, err)
	if s.config != nil {
		sandbox.Require(s.t, os.WriteFile(filepath.Join(s.Dir, "outbox-relay.yaml"), []byte(s.configText()), 0o600))
	}

	var stderr strings.Builder
	cmd := exec.CommandContext(testContext(s.t), binary, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = s.Dir, []string{"MYSQL_PASSWORD=relay"}, &stderr
	out, err := cmd.Output()
	if !slices.Contains(codes, cmd.ProcessState.ExitCode()) {
		s.t.Fatalf("%v: %v\n%s%s", args, err, out, &stderr)
	}
	s.said = stderr.String()
	return string(out)
}

// printedArguments returns those of the first command in a text that has a verb and a part, as a shell reads them.
func (s *workerSite) printedArguments(text, verb, part string) []string {
	s.t.Helper()
	command := regexp.MustCompile("outbox-relay " + verb + " .*" + part + ".*").
		FindString(strings.ReplaceAll(text, "\\\n", ""))
	if command == "" {
		s.t.Fatalf("no %s with %q is printed:\n%s", verb, part, text)
	}

	words, err := exec.CommandContext(s.t.Context(), "sh", "-c", `printf '%s\n' `+command).Output()
	sandbox.Require(s.t, err)
	return strings.Split(strings.TrimSpace(string(words)), "\n")[1:]
}

// withTable returns the arguments of watch or init.
func (s *workerSite) withTable(command string, flags ...string) []string {
	return append([]string{
		command, s.Database() + ".outbox", "--mysql", "mysql://" + s.Database() + "@" + sandbox.SharedMySQL(s.t).Addr(),
		"--brokers", s.brokers[0], "--topics", s.Name + ".*",
	}, flags...)
}

var (
	watchedColumn  = regexp.MustCompile(`(?m)^(?:event id|row name) +column (\S+)`)
	watchedMissing = regexp.MustCompile(`(?m)^missing +(\S+) of `)
	printedDelete  = regexp.MustCompile(`SET SESSION [^;]*;\s+DELETE FROM [^;]*`)
)

// watch returns the command that publishes the row that the worker has lost, or nil. A history has at most one.
func (s *workerSite) watch() []string {
	s.t.Helper()
	const missing, waiting = 1, 6
	args := s.withTable("watch", "--late", "1ms")
	if !strings.ContainsRune(s.w.history, lostEvent) {
		s.cli([]int{0, waiting}, args...)
		return nil
	}

	out := s.cli([]int{missing}, args...)
	column, ids := watchedColumn.FindStringSubmatch(out), watchedMissing.FindAllStringSubmatch(out, -1)
	if column == nil || len(ids) != 1 {
		s.t.Fatalf("watch should name one missing row:\n%s", out)
	}
	return []string{
		"verify", "--table", s.Database() + ".outbox", "--key", column[1], "--ids", ids[0][1],
		"--strict", "--repair", "--yes",
	}
}

// draft takes the configuration from init, and leaves its rule as it is. It returns the after_publish with the
// delayed delete: as its comment says, or after polling as the manual does.
func (s *workerSite) draft() (cleanup map[string]any) {
	s.t.Helper()
	args, code := s.withTable("init"), 0
	if s.w.polls {
		args = append(args, "--set=source.mode=poll")
	}
	asksAboutFailed := !s.w.polls && strings.ContainsRune(s.w.history, abandonedEvent)
	if asksAboutFailed {
		code = 1
	}
	if s.w.answer != "" {
		s.cli([]int{1}, args...)
		s.t.Log(s.said)
		args = s.printedArguments(s.said, "init", s.w.answer)
	}
	text := s.cli([]int{code}, args...)
	s.t.Log(text)
	if strings.Contains(s.said, "set when_not") {
		s.t.Errorf("every row is meant for Kafka:\n%s", s.said)
	}

	sandbox.Require(s.t, yaml.Unmarshal([]byte(text), &s.config))
	maps.Copy(s.section("source"), map[string]any{"password": "relay", "heartbeat": "1s"})
	s.config["audit"] = map[string]any{"enabled": true, "delay": auditDelay.String()}
	s.config["checkpoint"] = map[string]any{"path": s.CheckpointPath()}

	cleanup = map[string]any{"action": "delete"}
	if marks, has := s.rule()["after_publish"].(map[string]any); has && !s.w.polls {
		maps.Copy(cleanup, marks)
	}
	cleanup["retention"] = "1s"
	return cleanup
}

func (s *workerSite) section(name string) map[string]any { return s.config[name].(map[string]any) }
func (s *workerSite) rule() map[string]any               { return s.config["tables"].([]any)[0].(map[string]any) }

func (s *workerSite) configText() string {
	text, err := yaml.Marshal(s.config)
	sandbox.Require(s.t, err)
	return string(text) + `http: {address: "127.0.0.1:0"}`
}

// closeProblems demands that only the abandoned rows are listed, and takes each step for them.
func (s *workerSite) closeProblems() {
	s.t.Helper()
	// The table has this gauge once the sweeper has compared its rows.
	gauge := fmt.Sprintf(`outbox_relay_pending_rows{source=%q,table="%s.outbox"}`, s.config["name"], s.Database())
	waitStatus(s.t, s.relay, "the rows are compared", func(status.Status) bool {
		_, err := s.relay.Metric(s.t.Context(), gauge)
		return err == nil
	})

	abandoned := strings.Count(s.w.history, string(abandonedEvent))
	if abandoned == 0 {
		st, err := s.relay.Status(s.t.Context())
		sandbox.Require(s.t, err)
		if slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.Code == problem.RowsPending }) {
			s.t.Fatalf("sent rows are listed: %+v", st.Problems)
		}
		return
	}

	p := onlyProblem(s.t, s.relay, problem.RowsPending)
	expectCommand(s.t, s.relay, 7, p.ID+" --give-up", "fix", p.ID, "--yes")
	expectWords(s.t, p, "still has "+quote.Count(abandoned, "row"))
	expectCommand(s.t, s.relay, 0, "is resolved", "fix", p.ID, "--give-up", "--yes")
}

// deleteSentRows runs the comparison and the DELETE that check prints.
func (s *workerSite) deleteSentRows() {
	s.t.Helper()
	waitStatus(s.t, s.relay, "the snapshot has ended", func(st status.Status) bool { return st.Snapshot == nil })
	out, err := s.relay.Command(testContext(s.t), "check")
	sandbox.Require(s.t, err)

	statement := printedDelete.FindString(out.Stdout)
	if statement == "" {
		s.t.Fatalf("check prints no DELETE:\n%s", out.Stdout)
	}

	before, _, _ := strings.Cut(out.Stdout, statement)
	compare := s.printedArguments(before, "watch", "")
	compare = compare[:slices.Index(compare, "--since")+2] // the file is in its usual place
	if topics := slices.Index(compare, "*"); topics >= 0 { // other tests have equal events on these brokers
		compare[topics] = s.Name + ".*"
	}
	const reordered, unfinished = 1, 6 // by the worker's own doing
	report := s.cli([]int{0, reordered, unfinished}, compare...)
	missing := len(watchedMissing.FindAllString(report, -1))
	if report == "" || missing > strings.Count(s.w.history, string(abandonedEvent)) {
		s.t.Fatalf("%v:\n%s%s", compare, report, s.said)
	}
	s.exec(statement)
}
