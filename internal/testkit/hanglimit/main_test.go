package main

import (
	"os"
	"strings"
	"testing"
	"time"
)

const childVariable = "HANGLIMIT_TEST_CHILD"

// runChild runs the calling test again in a child process, under a limit.
func runChild(t *testing.T, limit string, flags ...string) (string, error) {
	t.Setenv(childVariable, "1")
	var stdout, stderr strings.Builder
	err := run(append([]string{limit, os.Args[0], "-test.run=^" + t.Name() + "$"}, flags...), &stdout, &stderr)
	return stdout.String() + stderr.String(), err
}

func hang(t *testing.T) {
	for {
		t.Log("still waiting")
		time.Sleep(100 * time.Millisecond)
	}
}

func TestAHungTestEndsWithItsStacks(t *testing.T) {
	if os.Getenv(childVariable) != "" {
		hang(t)
	}

	out, err := runChild(t, "3s")
	if err == nil || !strings.Contains(err.Error(), t.Name()) {
		t.Errorf("got the error %v, want one that names the test", err)
	}
	if !strings.Contains(out, "hanglimit.hang(") || !strings.Contains(out, "still waiting") {
		t.Errorf("the stack or the log is missing:\n%s", out)
	}
}

func TestOnlyAFailedTestShowsItsLog(t *testing.T) {
	if os.Getenv(childVariable) != "" {
		t.Run("good", func(t *testing.T) { t.Log("all is well") })
		t.Run("bad", func(t *testing.T) { t.Error("a row is lost") })
		return
	}

	for _, c := range []struct {
		flag             string
		fails, showsGood bool
	}{
		{flag: "-test.skip=/bad"},
		{flag: "-test.v=false", fails: true},
		{flag: "-test.v=true", fails: true, showsGood: true},
	} {
		out, err := runChild(t, "5m", c.flag)
		if (err != nil) != c.fails || strings.Contains(out, "a row is lost") != c.fails {
			t.Errorf("%+v: got the error %v after:\n%s", c, err, out)
		}
		if strings.Contains(out, "all is well") != c.showsGood || strings.Contains(out, marker) {
			t.Errorf("%+v: got the output %q", c, out)
		}
	}
}
