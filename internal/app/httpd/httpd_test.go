package httpd_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/app/httpd"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

type fixed status.Status

func (f fixed) Status() status.Status                  { return status.Status(f) }
func (f fixed) Controls() (httpd.Controls, error)      { return f, nil }
func (fixed) Pause(context.Context) (string, error)    { return "paused", nil }
func (f fixed) Resume(context.Context) (string, error) { return "", errors.New("the disk is full") }

// start serves the status and gives the base URL.
func start(t *testing.T, s status.Status, metrics ...prometheus.Collector) string {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(metrics...)
	server, err := httpd.Listen(httpd.Options{
		Address: "127.0.0.1:0", Relays: []httpd.Relay{fixed(s)}, Gatherer: reg, Version: "v1.2.3",
		TokenDirs: []string{t.TempDir()},
	})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- server.Serve() }()
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		if err := <-ended; err != http.ErrServerClosed {
			t.Errorf("Serve returned %v", err)
		}
	})
	return "http://" + server.Addr()
}

func ask(t *testing.T, method, url string) (*http.Response, string) {
	t.Helper()
	request, err := http.NewRequest(method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response, string(body)
}

var active = status.Status{
	Name: "orders", Instance: "host/1", Role: status.RoleActive, Ready: true, StartedAt: time.Now().Add(-time.Minute),
	LagSeconds: 1.25, CaughtUp: true,
	Source: status.Source{Connected: true, Address: "db1:3306", ServerUUID: "11111111-1111-1111-1111-111111111111"},
	Sink:   status.Sink{InFlightRecords: 17, InFlightBytes: 5000, InFlightTransactions: 3, OldestSeconds: 1.2},
	Checkpoint: status.Checkpoint{
		GTIDSet: "11111111-1111-1111-1111-111111111111:1-99", BinlogFile: "binlog.000007", Position: 4711,
		SavedAt: time.Now(),
	},
}

func notReady() status.Status {
	s := active
	s.Ready, s.Cause, s.Reason = false, status.CauseTopic, "topic <orders> does not exist"
	s.Sink.Stalled = []string{s.Reason}
	s.Problems = problem.List(s.Name, []problem.Problem{{Code: problem.TopicStalled, What: s.Reason, Blocks: true}})
	return s
}

func TestReadyzTellsTheRoleOrTheReason(t *testing.T) {
	t.Parallel()
	standby := status.Status{Name: "orders", Role: status.RoleStandby, Ready: true}
	for _, c := range []struct {
		status status.Status
		code   int
		body   string
	}{
		{active, 200, "active\n"},
		{standby, 200, "standby\n"},
		{notReady(), 503, "topic <orders> does not exist\n"},
	} {
		response, body := ask(t, http.MethodGet, start(t, c.status)+"/readyz")
		if response.StatusCode != c.code || body != c.body {
			t.Errorf("got %d %q, want %d %q", response.StatusCode, body, c.code, c.body)
		}
	}
}

func TestHeadHasTheStatusOfGetAndNoBody(t *testing.T) {
	t.Parallel()
	url := start(t, notReady())
	for path, code := range map[string]int{
		"/": 200, "/healthz": 200, "/readyz": 503, "/status": 200, "/metrics": 200, "/nowhere": 404,
	} {
		response, body := ask(t, http.MethodHead, url+path)
		get, _ := ask(t, http.MethodGet, url+path)
		if response.StatusCode != code || get.StatusCode != code || body != "" {
			t.Errorf("%s: HEAD %d, GET %d, want %d; body %q", path, response.StatusCode, get.StatusCode, code, body)
		}
		if h, g := response.Header.Get("Content-Type"), get.Header.Get("Content-Type"); h != g {
			t.Errorf("%s: HEAD says %q, GET %q", path, h, g)
		}
	}
	if response, _ := ask(t, http.MethodPost, url+"/readyz"); response.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("POST gives %d", response.StatusCode)
	}
}

func TestStatusIsTheWholeState(t *testing.T) {
	t.Parallel()
	_, body := ask(t, http.MethodGet, start(t, notReady())+"/status")
	var got status.Status
	if err := json.Unmarshal([]byte(body), &got); err != nil {
		t.Fatal(err)
	}
	if got.Name != "orders" || got.Cause != status.CauseTopic || got.Checkpoint.GTIDSet != active.Checkpoint.GTIDSet ||
		got.Sink.InFlightRecords != 17 {
		t.Errorf("got %+v", got)
	}
}

func TestThePageShowsWhatPeopleLookFor(t *testing.T) {
	t.Parallel()
	response, body := ask(t, http.MethodGet, start(t, active)+"/")
	for _, want := range []string{"orders", "v1.2.3", "Ready", "1.2 s", "all rows read, waiting for Kafka", "db1:3306",
		"17 records, 4.9 KiB, 3 transactions", ":1-99", "binlog.000007:4711", `href="status"`, `href="metrics"`} {
		if !strings.Contains(body, want) {
			t.Errorf("%q is missing", want)
		}
	}
	if policy := response.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") {
		t.Errorf("policy %q", policy)
	}
	if strings.Contains(body, "http://") || strings.Contains(body, "https://") {
		t.Error("the page is not self-contained")
	}

	_, body = ask(t, http.MethodGet, start(t, notReady())+"/")
	for _, want := range []string{"Not ready", "Topic &lt;orders&gt; does not exist"} {
		if !strings.Contains(body, want) {
			t.Errorf("not ready: %q is missing", want)
		}
	}
	halted := active
	halted.Ready, halted.Cause, halted.Halted, halted.Reason = false, status.CauseHalted, "halted at transaction x",
		"halted at transaction x"
	if _, body = ask(t, http.MethodGet, start(t, halted)+"/"); !strings.Contains(body, ">Halted<") {
		t.Error("a halt is not shown")
	}
	_, body = ask(t, http.MethodGet, start(t, status.Status{Name: "orders", Role: status.RoleStandby, Ready: true})+"/")
	if !strings.Contains(body, "Standing by") || strings.Contains(body, "Checkpoint") {
		t.Error("a standby shows what it does not have")
	}
}

func TestThePageListsTheTablesAndTheBrokers(t *testing.T) {
	t.Parallel()
	for _, s := range []status.Status{active, {Name: "orders", Role: status.RoleStandby}} {
		s.Tables = strings.Fields("shop.<b> a b c d e f g h i j k")
		s.Sink.Brokers = []string{"k1:9092", "k2:9092"}
		_, body := ask(t, http.MethodGet, start(t, s)+"/")
		for _, want := range []string{"shop.&lt;b&gt;, a, b", "i and 2 more", "k1:9092, k2:9092"} {
			if !strings.Contains(body, want) {
				t.Errorf("the page of the %s instance does not contain %q", s.Role, want)
			}
		}
	}
}

func TestThePageOfAPollingRelayShowsNoBinlog(t *testing.T) {
	t.Parallel()
	s := active
	s.Source.Mode = "poll"
	_, body := ask(t, http.MethodGet, start(t, s)+"/")
	if !strings.Contains(body, "polling") || strings.Contains(strings.ToLower(body), "binlog") {
		t.Errorf("got %s", body)
	}
}

func TestAReadyRelayShowsFailedRowsAndAFailedReload(t *testing.T) {
	t.Parallel()
	gauge := func(name string, labels prometheus.Labels, value int) prometheus.Collector {
		o := prometheus.GaugeOpts{Name: "outbox_relay_" + name, ConstLabels: labels}
		return prometheus.NewGaugeFunc(o, func() float64 { return float64(value) })
	}
	source := prometheus.Labels{"source": active.Name}
	for failures := range 2 {
		s := active
		s.Problems = slices.Repeat([]problem.Problem{status.ReloadFailed("limitz: unknown key")}, failures)
		_, body := ask(t, http.MethodGet, start(t, s,
			gauge("pending_rows", source, 0), gauge("failed_rows", source, failures), gauge("poison_total", source, failures)))
		for _, text := range []string{
			"The last reload failed", "limitz", `<h2>Failed rows`, `<h2>Poison rows</h2><strong>1<`,
		} {
			if got := strings.Count(body, text); got != failures {
				t.Errorf("with %d failures, the page has %q %d times", failures, text, got)
			}
		}
	}
}

func TestThePageShowsEachPossibleLossOnceWithItsCommands(t *testing.T) {
	t.Parallel()
	l := status.DescribeLoss(loss.Loss{ID: "9f2c41d7", Reason: loss.Purged, Detail: "<b>purged</b>"}, nil)
	s := active
	s.PossibleLosses, s.Problems = []status.PossibleLoss{l}, []problem.Problem{l.Problem()}
	_, body := ask(t, http.MethodGet, start(t, s)+"/")
	for _, want := range []string{
		">Possible loss<", "&lt;b&gt;purged", l.Verify + "</pre>", "dismiss 9f2c41d7</pre>",
	} {
		if strings.Count(body, want) != 1 {
			t.Errorf("want %q once in %s", want, body)
		}
	}
}

func TestThePageOfAPurgeHaltClaimsNoHeadroomAndNoCurrentCheckpoint(t *testing.T) {
	t.Parallel()
	s := active
	s.Ready, s.Halted, s.HaltReason = false, "halted", "purged"
	_, body := ask(t, http.MethodGet, start(t, s)+"/")
	if !strings.Contains(body, "Binlog headroom</h2><strong>none") || strings.Contains(body, "up to date") {
		t.Errorf("got %s", body)
	}
}

func TestOnlyTheTokenRevealsTheReasonOrPauses(t *testing.T) {
	t.Parallel()
	server, err := httpd.Listen(httpd.Options{
		Address: "127.0.0.1:0", Relays: []httpd.Relay{fixed(notReady())}, Gatherer: prometheus.NewRegistry(),
		Token: func() (string, error) { return "secret", nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve() }() // ends with Close
	defer server.Close()
	for _, c := range []struct{ method, path, authorization, want string }{
		{"GET", "/readyz", "", "503 topic\n"},
		{"GET", "/readyz", "bearer secret", "503 topic <orders> does not exist"},
		{"POST", "/pause", "", "401 this needs the token"},
		{"POST", "/skip?position=x", "Bearer secre", "401 "},
		{"POST", "/dismiss?id=x", "Bearer", "401 "},
		{"POST", "/pause", "Bearer secret", "200 paused"},
	} {
		request, _ := http.NewRequest(c.method, "http://"+server.Addr()+c.path, nil)
		request.Header = http.Header{httpd.ControlHeader: {"1"}, "Authorization": {c.authorization}}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if got := response.Status[:4] + string(body); !strings.HasPrefix(got, c.want) {
			t.Errorf("%v: got %q", c, got)
		}
	}
}

func TestManyWarningsDoNotFloodThePage(t *testing.T) {
	t.Parallel()
	s := active
	s.Problems = slices.Repeat([]problem.Problem{problem.New(problem.RuleWarning, "no such table")}, 100)
	_, body := ask(t, http.MethodGet, start(t, s)+"/")
	if strings.Count(body, "No such table.") != 5 || !strings.Contains(body, "and 95 more") {
		t.Errorf("got %s", body)
	}
}

func TestAPortInUseIsNamed(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, err = httpd.Listen(httpd.Options{Address: l.Addr().String()})
	if err == nil || !strings.Contains(err.Error(), l.Addr().String()+" is in use") ||
		!strings.Contains(err.Error(), "set http.address") {
		t.Errorf("got %v", err)
	}
}

func TestOnlyProgramsOnThisMachineMayPause(t *testing.T) {
	t.Parallel()
	url := start(t, active)
	post := func(path string, headers ...string) (int, string) {
		t.Helper()
		request, err := http.NewRequest(http.MethodPost, url+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(headers); i += 2 {
			request.Header.Set(headers[i], headers[i+1])
		}
		authorize(t, request)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return response.StatusCode, string(body)
	}
	for _, c := range []struct {
		path    string
		headers []string
		code    int
		body    string
	}{
		{"/pause", []string{httpd.ControlHeader, "1"}, 200, "paused\n"},
		{"/resume", []string{httpd.ControlHeader, "1"}, 503, "the disk is full\n"},
		{"/pause", nil, 403, "the header Outbox-Relay-Control: 1 is missing"},
		{"/pause", []string{httpd.ControlHeader, "1", "Origin", "http://localhost:9733"}, 403,
			"a browser may not do this (Origin)"},
		{"/pause", []string{httpd.ControlHeader, "1", "Sec-Fetch-Site", "cross-site"}, 403, "a browser may not do this"},
		{"/pause", []string{httpd.ControlHeader, "1", "X-Forwarded-For", "10.0.0.7"}, 403,
			"through a proxy (X-Forwarded-For)"},
		{"/pause?source=other", []string{httpd.ControlHeader, "1"}, 404, `no source is called "other"; there are orders`},
		{"/skip?position=x", nil, 403, "the header Outbox-Relay-Control: 1 is missing"},
		{"/skip?position=x", []string{httpd.ControlHeader, "1", "Origin", "null"}, 403, "a browser may not do this"},
		{"/skip?position=x", []string{httpd.ControlHeader, "1", "Via", "proxy"}, 403, "through a proxy"},
		{"/retry?position=x", nil, 403, "the header Outbox-Relay-Control: 1 is missing"},
		{"/retry", []string{httpd.ControlHeader, "1"}, 400, "needs position"},
		{"/skip", []string{httpd.ControlHeader, "1"}, 400, "needs position"},
		{"/skip?position=x&dead_letter=yes", []string{httpd.ControlHeader, "1"}, 400, "true or false"},
		{"/skip?position=x", []string{httpd.ControlHeader, "1"}, 200, "skip x {false false}"},
		{"/skip?position=x&dead_letter=true", []string{httpd.ControlHeader, "1"}, 200, "skip x {true false}"},
		{"/skip?position=x&by=fix", []string{httpd.ControlHeader, "1"}, 200, "skip x {false true}"},
		{"/skip?topic=t&dead_letter=true", []string{httpd.ControlHeader, "1"}, 200, "skip topic t true false"},
		{"/retry?position=x", []string{httpd.ControlHeader, "1"}, 200, "retry x false"},
		{"/retry?position=x&permit", []string{httpd.ControlHeader, "1"}, 400, "permit"},
		{"/dismiss?id=a", []string{httpd.ControlHeader, "1"}, 200, "dismiss a"},
		{"/pause?source=orders", []string{httpd.ControlHeader, "1"}, 200, "paused\n"},
	} {
		if code, body := post(c.path, c.headers...); code != c.code || !strings.Contains(body, c.body) {
			t.Errorf("%s %q: got %d %q, want %d %q", c.path, c.headers, code, body, c.code, c.body)
		}
	}
	if response, _ := ask(t, http.MethodGet, url+"/pause"); response.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("GET gives %d", response.StatusCode)
	}
}

func TestSeveralRelaysAreAList(t *testing.T) {
	t.Parallel()
	one, two := active, notReady()
	one.Name, two.Name = "orders-a", "orders-b"
	server, err := httpd.Listen(httpd.Options{
		Address: "127.0.0.1:0", Name: "orders", Relays: []httpd.Relay{fixed(one), fixed(two)},
		Gatherer: prometheus.NewRegistry(), TokenDirs: []string{t.TempDir()},
	})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve() }() // ends with Close
	t.Cleanup(func() { server.Close() })
	url := "http://" + server.Addr()
	response, body := ask(t, http.MethodGet, url+"/readyz")
	const wantBody = "orders-a active\norders-b not ready: topic <orders> does not exist\n"
	if response.StatusCode != http.StatusServiceUnavailable || body != wantBody {
		t.Errorf("got %d %q, want 503 %q", response.StatusCode, body, wantBody)
	}
	_, body = ask(t, http.MethodGet, url+"/status")
	var v status.Overview
	if err := json.Unmarshal([]byte(body), &v); err != nil || v.Name != "orders" || v.Ready || len(v.Sources) != 2 ||
		v.Sources[1].Name != "orders-b" {
		t.Errorf("got %+v, %v", v, err)
	}
	_, body = ask(t, http.MethodGet, url+"/")
	for _, want := range []string{
		"1 of 2 sources is not ready", `href="?source=orders-a"`, "Topic &lt;orders&gt; does not exist",
	} {
		if !strings.Contains(body, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	if _, body = ask(t, http.MethodGet, url+"/?source=b"); !strings.Contains(body, "Not ready") ||
		!strings.Contains(body, "<h1>orders-b</h1>") {
		t.Error("the page of one relay is not that")
	}
	for path, want := range map[string]string{
		"/pause?source=b": "orders-b: paused\n", "/pause": "orders-a: paused\norders-b: paused\n",
	} {
		request, err := http.NewRequest(http.MethodPost, url+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set(httpd.ControlHeader, "1")
		authorize(t, request)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode != http.StatusOK || string(text) != want {
			t.Errorf("%s: got %d %q, want %q", path, response.StatusCode, text, want)
		}
	}
}

func TestThePageShowsNoZeroPendingRowsWhileRowsWait(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mode  string
		stall *status.Stall
		want  bool
	}{
		"binlog mode":            {},
		"a stall in binlog mode": {stall: &status.Stall{}},
		"a stall in poll mode":   {mode: "poll", stall: &status.Stall{}},
		"poll mode":              {mode: "poll", want: true},
	} {
		s := active
		s.Source.Mode, s.Stall = c.mode, c.stall
		pending := prometheus.NewGauge(prometheus.GaugeOpts{
			Help: "Rows that are pending.",
			Name: "outbox_relay_pending_rows", ConstLabels: prometheus.Labels{"source": s.Name},
		})

		_, body := ask(t, http.MethodGet, start(t, s, pending))
		if got := strings.Contains(body, "Pending rows"); got != c.want {
			t.Errorf("%s: the tile is shown: %t", name, got)
		}
	}
}

func (fixed) Skip(_ context.Context, position string, how relay.SkipOptions) (string, error) {
	return fmt.Sprintln("skip", position, how), nil
}

func (fixed) Retry(_ context.Context, position string, permit *permit.Permit) (string, error) {
	return fmt.Sprintln("retry", position, permit != nil), nil
}

func (fixed) SkipTopic(_ context.Context, topic string, deadLetter bool, permit *permit.Permit) (string, error) {
	return fmt.Sprintln("skip topic", topic, deadLetter, permit != nil), nil
}

func (fixed) Dismiss(_ context.Context, id string) (string, error) { return "dismiss " + id, nil }

func (fixed) BeginRepair(string) func(*status.Repair) { return func(*status.Repair) {} }
