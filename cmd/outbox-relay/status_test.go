package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
)

func TestStatusEscapesControlCharacters(t *testing.T) {
	t.Parallel()
	const text = "a\x1b[2J\r\nready        yes"
	s := &status.Status{
		Name: "orders", Role: status.RoleActive, Snapshot: &status.Snapshot{Table: text},
		Problems: []problem.Problem{
			{Code: problem.MySQLUnavailable, What: "not ready: " + text, Blocks: true},
			{Code: problem.TopicStalled, What: text, Blocks: true}, {Code: problem.SourceWarning, What: text},
		},
	}
	var out strings.Builder
	if err := printStatus(&out, s, time.Now()); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); strings.ContainsAny(got, "\x1b\r") || strings.Count(got, `\x1b[2J\r\nready`) != 4 {
		t.Errorf("status prints %q", got)
	}
}

func TestStatusSaysThatNewRowsWaitForASnapshot(t *testing.T) {
	t.Parallel()
	for want, x := range map[string]*status.Snapshot{
		"examined 2000000 of about 8000000 rows, about 1m30s left": {
			Remaining: 4_000_000, Examined: 2_000_000, ToExamine: 8_000_000, SearchSeconds: 90,
		},
		"about 5990 rows to come at 100 per second, about 60 s left": {Rows: 10, Remaining: 5990, Rate: 100},
	} {
		var out strings.Builder
		s := &status.Status{Role: status.RoleActive, Ready: true, Snapshot: x}
		if err := printStatus(&out, s, time.Now()); err != nil {
			t.Fatal(err)
		}
		holds(t, out.String(), []string{": taking a snapshot, and new rows wait until it has finished.", want})
	}
}

func TestStatusPrintsWarningsReplicaDelayAndTheCommandOfAHalt(t *testing.T) {
	t.Parallel()
	s := &status.Status{
		Role: status.RoleActive, Source: status.Source{ReplicaDelaySeconds: 90},
		Problems: []problem.Problem{
			problem.New(problem.Halted, "halted", problem.Run(problem.GiveUp, "to discard it, run", "outbox-relay skip x#1")),
			problem.New(problem.SourceWarning, "table app.o does not exist"),
		},
	}
	var out strings.Builder
	if err := printStatus(&out, s, time.Now()); err != nil {
		t.Fatal(err)
	}
	holds(t, out.String(), []string{
		"             outbox-relay skip x#1\n", "     Table app.o does not exist.\n", "90 s behind",
	})
}

func TestStatusPrintsAPossibleLossOnceWithEachCommandOnItsOwnLine(t *testing.T) {
	t.Parallel()
	l := status.DescribeLoss(loss.Loss{ID: "9f2c41d7", Reason: loss.Purged, Detail: "binlogs are gone"}, nil)
	s := &status.Status{PossibleLosses: []status.PossibleLoss{l}, Problems: []problem.Problem{l.Problem()}}
	var out strings.Builder
	if err := printStatus(&out, s, time.Now()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Binlogs are gone", "  " + l.Verify + "\n", " outbox-relay dismiss 9f2c41d7\n"} {
		if strings.Count(out.String(), want) != 1 {
			t.Errorf("want %q once in:\n%s", want, &out)
		}
	}
}

func TestAnErrorThatHasEndedIsNotShown(t *testing.T) {
	t.Parallel()
	terminal, page := render(t, status.Status{
		Name: "orders", Role: status.RoleActive, Ready: true, Problems: []problem.Problem{}, LastError: "start the broker",
	})
	wantCount(t, terminal+page, "start the broker", 0)
}

func TestWaitDoesNotEndWhileAReloadIsUnderWay(t *testing.T) {
	t.Parallel()
	var reloading atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		checking := `[]`
		if reloading.Load() {
			checking = `["reload_failed"]`
		}
		fmt.Fprintf(w, `{"name": "orders", "role": "active", "ready": true, "caught_up": true, "problems": [],
			"checking": %s}`, checking)
	}))
	defer server.Close()
	cfg := &config.Config{Name: "orders", HTTP: config.HTTP{Address: server.Listener.Addr().String()}}

	for _, underWay := range []bool{true, false} {
		reloading.Store(underWay)
		limit := timeLimit(300 * time.Millisecond)
		if err := limit.awaitReady(cfg, ""); (err != nil) != underWay {
			t.Errorf("reloading is %t: %v", underWay, err)
		}
	}
}

// siteOfFakeRelay returns a site with the given file, and the flag that leads to a healthy relay called orders.
func siteOfFakeRelay(t *testing.T, file string) (s *site, addressFlag string) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"name": "orders", "role": "active", "ready": true, "problems": []}`)
	}))
	t.Cleanup(server.Close)

	s = &site{t: t, dir: t.TempDir()}
	s.write("outbox-relay.yaml", file)
	return s, " --set=http.address=" + server.Listener.Addr().String()
}

func TestStatusPrintsEachConfigurationErrorOnItsOwnLine(t *testing.T) {
	t.Parallel()
	s, address := siteOfFakeRelay(t, "name: orders\ntables: [{table: app.o}]\nkafka: {brokers: ['127.0.0.1:1']}\n"+
		`source: {address: "127.0.0.1:1", user: "${env:UNSET_USER}", password: "${env:UNSET_PASSWORD}"}`)
	s.prints(0, "status"+address, "this shell's environment", "\n  source.user: ", "\n  source.password: ", `!\n`)
}

func TestStatusWorksBesideTheEmptyFileOfAFailedInit(t *testing.T) {
	t.Parallel()
	s, address := siteOfFakeRelay(t, "")
	s.prints(0, "status"+address, "orders: ", "the file is empty")
	s.prints(exitConfiguration, "pause"+address, "the file is empty")

	s.write("outbox-relay.yaml", "name: billing\n")
	s.prints(exitConfiguration, "status"+address, "!orders")
}
