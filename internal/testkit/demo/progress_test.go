package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

func TestProgressNamesWhatIsNotReady(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		relay, mysql, kafka bool
		fetched             int64
		want                string
	}{
		{want: "waiting for the relay (packages compiled: 7), MySQL and Kafka"},
		{relay: true, fetched: 12e6, want: "waiting for MySQL and Kafka (the cache has grown by 12 MB)"},
		{relay: true, mysql: true, fetched: -3e6, want: "waiting for Kafka"},
		{mysql: true, kafka: true, fetched: 12e6, want: "waiting for the relay (packages compiled: 7)"},
	} {
		var p progress
		p.compiled.Store(7)
		p.relay.Store(c.relay)
		p.mysql.Store(c.mysql)
		p.kafka.Store(c.kafka)
		if got := p.describe(c.fetched); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestAStartIsNeitherSilentNorRepetitive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out sandbox.Buffer
		begun := time.Now()
		stop := reportProgress(newScreen(&out), func() string {
			if time.Since(begun) < 50*time.Second {
				return "fetching"
			}
			return "starting"
		})
		time.Sleep(80 * time.Second)
		stop()

		const want = `  15.0 s  fetching
  30.0 s  no change for 15 s
  45.0 s  no change for 30 s
  60.0 s  starting
  75.0 s  no change for 15 s
`
		if got := out.String(); got != want {
			t.Errorf("printed:\n%s\nwant:\n%s", got, want)
		}
	})
}

// The compiler is a script that goes on at each line of its input.
func TestCompileReportsItsProgressAndItsErrors(t *testing.T) {
	t.Parallel()
	compiler := filepath.Join(t.TempDir(), "go")
	steps := []string{
		"exec >&2",
		`echo "go: downloading example.com/a v1.0.0"`, "read -r _",
		"echo unicode/utf8", "echo example.com/a", "read -r _",
		`echo "./main.go:3:1: syntax error"`, "exit 1",
	}
	sandbox.Require(t, sandbox.WriteScript(compiler, []string{"sh", "-c", strings.Join(steps, "; ")}))

	var out sandbox.Buffer
	cmd := exec.Command("./compile", "the launcher", "bin/demo", "./demo")
	cmd.Env = append(os.Environ(), "GO="+compiler, "COMPILE_REPORT_SECONDS=1")
	cmd.Stdout, cmd.Stderr = &out, &out
	keyboard, err := cmd.StdinPipe()
	sandbox.Require(t, err)
	script := sandbox.RunProcess(t, cmd)

	const downloaded = "waiting for the launcher (modules downloaded: 1)\n"
	for _, text := range []string{downloaded + "          no change for 1 s\n", "(packages compiled: 2)\n"} {
		sandbox.Eventually(t, text, func() bool { return strings.Contains(out.String(), text) || !script.Running() })
		_, err := keyboard.Write([]byte("\n"))
		sandbox.Require(t, err)
	}

	if script.Wait() == nil {
		t.Error("a failed build exits with 0")
	}
	got := out.String()
	explained := strings.HasPrefix(got, "Building the launcher") && strings.Contains(got, "main.go:3:1: syntax error")
	if !explained || strings.Count(got, downloaded) != 1 || strings.Contains(got, "example.com") {
		t.Errorf("printed:\n%s", got)
	}
}
