package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

const repository = "../../.."

// The tutorial runs as printed, apart from its ports. Each text block must appear after the command above it.
//
//tier:long
func TestTutorial(t *testing.T) {
	t.Parallel()
	sandbox.NeedServers(t)
	mysql := reservePort(t)
	kafka := reservePort(t)
	web := reservePort(t)
	t.Cleanup(func() { os.RemoveAll(filepath.Join(repository, "bin/dev", mysql)) })
	text, err := os.ReadFile(filepath.Join(repository, "docs/start/tutorial.md"))
	sandbox.Require(t, err)
	walkthrough, _, _ := strings.Cut(string(text), "\n## Next steps\n")
	page := strings.NewReplacer("13306", mysql, "13092", kafka, "9733", web).Replace(walkthrough)
	blocks := regexp.MustCompile("(?s)```(sh|text)\n(.*?)```").FindAllStringSubmatch(page, -1)

	r := startReader(t, blocks[0][2], "DEV_MYSQL_PORT="+mysql, "DEV_KAFKA_PORT="+kafka, "DEV_HTTP_PORT="+web)
	for _, block := range blocks[1:] {
		if block[1] == "sh" {
			r.enter(block[2])
		} else {
			r.expect(block[2])
		}
	}
	r.expect("  relay: …invalid_headers")
	explained := regexp.MustCompile(`cause=paused|invalid_headers|msg="problem \w+" .* code=(paused|dead_letters) `)
	for _, warning := range regexp.MustCompile("  relay: .*").FindAllString(r.output.String(), -1) {
		if !explained.MatchString(warning) {
			t.Errorf("the tutorial does not explain this warning:%s", warning)
		}
	}

	// A reader can create the account that the manual's examples use.
	r.enter(`./mysql --user=root --password= -e "CREATE USER relay"`)

	// The commands that the stack prints work too.
	printed := func(pattern string) string { return regexp.MustCompile(pattern).FindString(r.output.String()) }
	r.enter(`sed -i.old 's/- table: .*/- {table: shop.outbox_events, topic: edited}/' outbox-relay.yaml`)
	r.enter(printed(`kill -HUP \d+`))
	r.enter("until grep -q reloaded outbox-relay.log; do sleep 0.1; done; cd -")
	r.enter(printed(`bin/dev/\d+/mysql -e "[^"]+"`))
	r.expect("▸ edited partition")
	r.expect(`payload  {"total": 25}`)
	code, _, err := sandbox.Endpoint("127.0.0.1:"+web).Get(t.Context(), "/")
	if err != nil || code != http.StatusOK {
		t.Errorf("the status page returned %d, %v", code, err)
	}

	sandbox.Require(t, syscall.Kill(-r.stack.Pid(), syscall.SIGINT))
	sandbox.Eventually(t, "Ctrl-C ends make dev", func() bool { return !r.stack.Running() })
	r.expect("Everything is stopped")
	for _, port := range []string{mysql, kafka, web} {
		if _, err := freePort(port); err != nil {
			t.Errorf("after Ctrl-C: %v", err)
		}
	}
}

// reader follows the tutorial in two terminals: one for the stack, and one for a shell.
type reader struct {
	t        *testing.T
	stack    *sandbox.Process
	shell    *sandbox.Process
	keyboard io.Writer
	output   sandbox.Buffer // of both terminals
	seen     int            // length of the output before the last command
}

func startReader(t *testing.T, command string, env ...string) *reader {
	r := &reader{t: t}
	open := func(cmd *exec.Cmd) *sandbox.Process {
		cmd.Dir = repository
		cmd.Env = append(os.Environ(), env...)
		cmd.Stdout, cmd.Stderr = &r.output, &r.output
		p := sandbox.RunProcess(t, cmd)
		t.Cleanup(func() {
			if p.Running() {
				_ = syscall.Kill(-p.Pid(), syscall.SIGKILL) // its children too
			}
		})
		return p
	}
	r.stack = open(exec.Command("bash", "-c", command))
	shell := exec.Command("bash", "-eu")
	var err error
	r.keyboard, err = shell.StdinPipe()
	sandbox.Require(t, err)
	r.shell = open(shell)
	t.Cleanup(func() { t.Log(r.output.String()) })
	return r
}

// enter runs commands in the shell, and waits until they have succeeded.
func (r *reader) enter(commands string) {
	r.t.Helper()
	r.seen = len(r.output.String())
	_, err := fmt.Fprintln(r.keyboard, commands+"\necho '(done)'")
	sandbox.Require(r.t, err)
	r.expect("(done)")
}

// expect waits for text in the output since the last command. "…" matches any part of a line.
func (r *reader) expect(text string) {
	r.t.Helper()
	pattern := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(text), "…", ".*"))
	ctx, cancel := context.WithTimeout(r.t.Context(), 15*time.Minute) // the first start fetches and compiles
	defer cancel()
	found := func() bool { return pattern.MatchString(r.output.String()[r.seen:]) }
	_ = sandbox.Poll(ctx, func() (bool, error) { return found() || !r.stack.Running() || !r.shell.Running(), nil })
	if !found() {
		r.t.Fatalf("the output lacks:\n%s", text)
	}
}
