package main

import (
	"html"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/quote"
)

const hostile = "x'; touch owned #<b>\x1b[2J\n$(id)"

type shownRelay struct {
	httpd.Relay

	status status.Status
}

func (r shownRelay) Status() status.Status { return r.status }

// render returns what status prints and the page shows.
func render(t *testing.T, s status.Status) (terminal, page string) {
	t.Helper()
	var out strings.Builder
	if err := printStatus(&out, &s, time.Now()); err != nil {
		t.Fatal(err)
	}
	server, err := httpd.Listen(httpd.Options{
		Address: "127.0.0.1:0", Relays: []httpd.Relay{shownRelay{status: s}}, Gatherer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve()
	defer server.Close()
	response, err := http.Get("http://" + server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return out.String(), string(body)
}

// parsePrinted passes a printed command through the shell and the real parser, and returns its arguments.
func parsePrinted(t *testing.T, command string) []string {
	t.Helper()
	sh := exec.Command("bash", "-c", `printf '%s\0' `+command)
	sh.Dir = t.TempDir()
	out, err := sh.Output()
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	args := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")[1:]
	c, rest, err := (&cli{out: io.Discard, err: io.Discard}).rootCommand().Find(args)
	if err == nil {
		err = c.ParseFlags(rest)
	}
	if err == nil {
		err = c.ValidateArgs(c.Flags().Args())
	}
	if err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	if got, _ := c.Flags().GetString("config"); got != "/a b.yaml" {
		t.Errorf("%s has --config %q", command, got)
	}
	if got, err := c.Flags().GetString("source"); err == nil && got != "eu" {
		t.Errorf("%s has --source %q", command, got)
	}
	return args
}

var advisedRun = setup.RunOptions{Flags: " --config '/a b.yaml'", Source: "eu"}

func TestEveryCodeIsRenderedAndHasARunbookSection(t *testing.T) {
	t.Parallel()
	runbook, err := os.ReadFile("../../docs/runbook.md")
	if err != nil {
		t.Fatal(err)
	}
	command := advisedRun.CompleteAdvice("outbox-relay skip --topic " + quote.Shell(hostile))
	if args := parsePrinted(t, command); args[2] != hostile {
		t.Errorf("the shell passes %q", args)
	}
	for _, code := range problem.Codes {
		if !strings.Contains(string(runbook), "\n### "+string(code)+"\n") {
			t.Errorf("%s has no runbook section", code)
		}
		list := problem.List("orders", []problem.Problem{{
			Code: code, Reason: hostile, What: "what " + hostile, Effects: []string{"effect " + hostile},
			Steps: problem.Steps{problem.Run(problem.GiveUp, "step "+hostile, command)},
		}})
		terminal, page := render(t, status.Status{Name: "orders", Role: status.RoleActive, Ready: true, Problems: list})
		if strings.Contains(terminal+page, "\x1b") || strings.Contains(terminal, "\n$(id)") ||
			strings.Contains(page, "#<b>") {
			t.Errorf("%s: the text does not stay text:\n%s\n%s", code, terminal, page)
		}
		shown := quote.Terminal(hostile)
		for _, text := range []string{terminal, html.UnescapeString(page)} {
			holds(t, text, []string{
				list[0].ID, "What " + shown, "Effect " + shown, "give up", "Step " + shown, code.Runbook(),
			})
			wantCount(t, text, command, 1)
		}
	}
}

func TestTheTableOfVerbsMatchesTheCommands(t *testing.T) {
	t.Parallel()
	for name, verb := range problem.FlagsByCommand {
		c, _, err := (&cli{}).rootCommand().Find(strings.Fields(name))
		if err != nil || c.CommandPath() != "outbox-relay "+name {
			t.Fatalf("%s is no command: %v", name, err)
		}
		if (c.Flags().Lookup("source") != nil) != verb.Source || (c.Flags().Lookup("sink") != nil) != verb.Sink {
			t.Errorf("%s does not have the flags %+v", name, verb)
		}
	}
}

func TestPrintedCommandsLeadToTheirRelay(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"status", "dead-letter list", "dead-letter redrive", "config grants --kafka"} {
		parsePrinted(t, advisedRun.CompleteAdvice("outbox-relay "+command))
	}
	found := []rowlist.Entry{{Table: hostile, ID: loss.ID(hostile), Rows: 1}, {Table: hostile, Rows: 2}}
	notice := &rowlist.List{}.WithAtMost(rowlist.MaxRows, found, time.Now())[0]
	rows := []loss.Rows{notice.Rows()}
	for _, p := range []problem.Problem{
		stored.Problems(&checkpoint.Checkpoint{Updated: rowlist.List{*notice}})[0].Completed(advisedRun.CompleteAdvice),
		stored.OfSkipped(notice).Completed(advisedRun.CompleteAdvice),
		status.DescribeLoss(loss.Loss{ID: "1", Reason: loss.Audit, Rows: rows}, advisedRun.CompleteAdvice).Problem(),
		status.DescribeLoss(loss.Loss{ID: "2", Rewind: time.Now()}, advisedRun.CompleteAdvice).Problem(),
		problem.New("", "", problem.RepublishStep(""), problem.GrantsStep()).Completed(advisedRun.CompleteAdvice),
	} {
		for _, step := range p.Steps {
			args := parsePrinted(t, step.Command)
			if i := slices.Index(args, "--table"); i >= 0 && args[i+1] != hostile {
				t.Errorf("the shell passes %q", args)
			}
		}
	}
}

func TestThePageOffersToPublishUpdatedRowsBeforeItOffersToDismissThem(t *testing.T) {
	t.Parallel()
	notice := &rowlist.List{}.WithAtMost(rowlist.MaxRows, []rowlist.Entry{
		{Table: "shop.o", ID: "2", Rows: 1},
	}, time.Now())[0]
	u := status.DescribeUpdated(notice, strings.Clone)
	_, page := render(t, status.Status{
		Problems: problem.List("", stored.Problems(&checkpoint.Checkpoint{Updated: rowlist.List{*notice}})),
	})
	holds(t, page, []string{"<pre>" + u.Publish + "</pre>", `<pre class="minor">` + u.Dismiss + "</pre>"})
}

func TestStepsWorkWhereStatusWasRun(t *testing.T) {
	t.Parallel()
	const own = "outbox-relay resume --config /own.yaml"
	list := []problem.Problem{problem.New(problem.Paused, "",
		problem.Run(problem.Fix, "", "outbox-relay resume"), problem.Run(problem.Fix, "", own))}
	(&cli{file: "/a.yaml"}).directToConfig(&config.Config{File: "/a.yaml"}, list)
	if got := list[0].Steps.Line(); got != "outbox-relay resume --config /a.yaml; "+own {
		t.Errorf("got %s", got)
	}
}

func TestTheHeadlineDoesNotSayPublishingEarlyInAnOutage(t *testing.T) {
	t.Parallel()
	list := []problem.Problem{problem.New(problem.MySQLUnavailable, "nothing listens")}
	terminal, _ := render(t, status.Status{Name: "orders", Role: status.RoleActive, Ready: true, Problems: list})
	holds(t, terminal, []string{"orders: reconnecting. 1 problem."})
}
