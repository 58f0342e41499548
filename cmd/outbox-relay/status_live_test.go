package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// awaitPage waits until the response to a GET has part, and returns it.
func (s *site) awaitPage(path, part string) string {
	s.t.Helper()
	var body string
	if !sandbox.Within(2*time.Minute, func() bool { _, body = s.get(path); return strings.Contains(body, part) }) {
		s.t.Fatalf("%s never has %q:\n%s", path, part, body)
	}
	return body
}

// prints runs a command and checks its exit code and output. A part that begins with ! must be absent.
func (s *site) prints(code int, command string, parts ...string) {
	s.t.Helper()
	c := s.start(strings.Fields(command)...)
	if got := c.wait(); got != code {
		s.t.Errorf("%s exits %d, want %d:\n%s%s", command, got, code, c.out.String(), c.err.String())
	}
	text := c.out.String() + c.err.String()
	for _, part := range parts {
		if part, absent := strings.CutPrefix(part, "!"); strings.Contains(text, part) == absent {
			s.t.Errorf("%s: want %q to be absent: %t, in:\n%s", command, part, absent, text)
		}
	}
}

func TestStatusIsNotCaughtUpWhileAFullBufferLeavesRowsUnread(t *testing.T) {
	t.Parallel()
	m, k := sandbox.SharedMySQL(t), sandbox.SharedKafka(t)
	database := m.NewDatabase(t)
	table, missing := database+".o", "missing-"+database
	mysqlExec(t, m, "CREATE TABLE "+table+" "+outboxColumns)
	s := newSite(t, strings.Replace(rules(m.Addr(), k.Addrs()[0], table, ""), "topic: t", "topic: "+missing, 1))
	s.start("run", "--set=limits.buffer=1MiB", "--set=limits.spool=1MiB")
	s.awaitPage("/status", `"caught_up": true`)
	for range 20 {
		mysqlExec(t, m, "INSERT INTO "+table+" (aggregate_type, aggregate_id, event_type, payload) "+
			"VALUES ('a', 'k', 'E', JSON_QUOTE(REPEAT('x', 100000)))")
	}
	s.awaitPage("/status", `"cause": "topic"`)
	holds(t, s.awaitPage("/status", "reading has stopped for all topics"), []string{`"caught_up": false`})
	s.prints(1, "status", "Reading has stopped", "rows may be waiting", "!all rows read", "!up to date",
		"stopped for all topics, because the waiting rows fill half of limits.spool",
		"permanently discard the rows that wait")
	s.prints(0, "status --live", "alive")
	_, page := s.get("/")
	page = strings.ReplaceAll(page, "<wbr>", "") // where a long name may break
	holds(t, page, []string{"<pre>kafka-topics.sh --bootstrap-server", missing + ` <span class="state bad">stalled`})
}

func TestStatusShowsAFailedReloadAlsoWhileTheFileIsInvalid(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	running := s.start("run")
	s.awaitReadyz(running, http.StatusOK, "active")
	valid, err := os.ReadFile(filepath.Join(s.dir, "outbox-relay.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	reload := func(added string) {
		s.write("outbox-relay.yaml", string(valid)+added)
		if err := running.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ added, reason string }{
		{"\nlimits: {row: 2MiB}", "these keys need a restart:"},
		{"\nlimitz: 1", "limitz"},
		{"\nlog: [\n", "line "},
	} {
		reload(c.added)
		holds(t, s.awaitPage("/status", c.reason), []string{`"last_error": "the last reload failed`, `"reload_error"`})
		s.prints(0, "status", "The last reload failed", c.reason, "!No problems")
		holds(t, s.awaitPage("/", c.reason), []string{"The last reload failed"})
	}
	s.prints(0, "pause", "paused", "could not restart")
	s.prints(0, "resume", "resumed")
	reload("")
	running.awaitLog("configuration reloaded")
	s.prints(0, "status", "!reload failed")

	running.stop()
	s.write("outbox-relay.yaml", string(valid)+"\nlog: [\n")
	s.prints(exitConfiguration, "status", "line ")
}

func TestPausingAStandbyDoesNotReportSuccess(t *testing.T) {
	t.Parallel()
	s := newPrintSite(t, "file")
	s.awaitReadyz(s.start("run"), http.StatusOK, "active")
	standby := &site{t: t, dir: s.dir, http: sandbox.ReserveAddr(t)}
	address := "--set=http.address=" + standby.http
	standby.awaitReadyz(standby.start("run", address), http.StatusOK, "standby")
	s.prints(1, "pause "+address, "the active one keeps publishing", "run pause on the active instance too")
}

func TestAWrongPasswordNamesTheKeyThatItCameFrom(t *testing.T) {
	t.Parallel()
	s := newSite(t, "source: {address: \""+sandbox.SharedMySQL(t).Addr()+"\", user: relay, password_file: password, "+
		"start: snapshot}\ntables: [{table: app.o}]\nkafka: {brokers: [\""+sandbox.ReserveAddr(t)+"\"]}\n")
	s.write("password", "wrong")
	s.prints(1, "run --dry-run", "check source.user and source.password_file, and")
}
