package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestASecretThatArrivesAfterTheStartIsAwaited(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	running := s.start("run", "--set=source.password=", "--set=source.password_file=late")
	running.awaitLog("waiting for files")
	s.write("late", "relay")
	s.awaitReadyz(running, http.StatusOK, "active")
}

func TestCommandsInAnotherDirectoryUseTheRunningRelaysCheckpointOrRefuse(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	text := fileText(t, filepath.Join(s.dir, "outbox-relay.yaml"))
	relative := strings.Replace(text, fmt.Sprintf("%q", s.checkpoint()), "relay.checkpoint", 1)
	s.write("outbox-relay.yaml", relative)
	s.awaitReadyz(s.start("run"), http.StatusOK, "active")
	s.awaitPage("/status", "saved_at")

	shell := &site{t: t, dir: t.TempDir()}
	shell.write("outbox-relay.yaml", relative)
	shell.prints(0, "check", s.checkpoint(), "!no checkpoint yet")
	shell.prints(0, "checkpoint show", s.checkpoint())
	shell.prints(1, "checkpoint reset --offline", "stop it first")

	shell.write("outbox-relay.yaml", strings.Replace(relative, "relay.checkpoint", "other", 1))
	shell.prints(1, "checkpoint reset --offline", "has its checkpoint in "+s.checkpoint())
	shell.prints(0, "checkpoint reset --offline --set=checkpoint.path=other", "there is no checkpoint")
}

func TestTheUnitsReloadFailsIfTheRelayRefuses(t *testing.T) {
	t.Setenv("RUNTIME_DIRECTORY", shortTempDir(t))
	s := newPrintSite(t, "file")
	running := s.start("run")
	s.awaitReadyz(running, http.StatusOK, "active")
	t.Setenv("MAINPID", fmt.Sprint(running.Pid()))
	s.prints(0, "reload-unit")
	s.write("outbox-relay.yaml", fileText(t, filepath.Join(s.dir, "outbox-relay.yaml"))+"\nlimits: {row: 2MiB}")
	s.prints(1, "reload-unit", "these keys need a restart: limits.row")
	_, status := s.get("/status")
	holds(t, status, []string{`need a restart: limits.row",`, `"text": "restart the relay, or change them back`})
}

func fileText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// shortTempDir leaves room for the name of a socket.
func shortTempDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "run") //nolint:usetesting // t.TempDir has the test's name in it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
