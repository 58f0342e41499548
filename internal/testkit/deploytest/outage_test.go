package deploytest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// speedup divides the durations of the shipped rules.
const speedup = 15

func fasterRules(t *testing.T) string {
	rules := regexp.MustCompile(`(for: |offset )(\d+[mh])`).ReplaceAllStringFunc(read(t, deploy+"prometheus-rules.yaml"),
		func(match string) string {
			word, value, _ := strings.Cut(match, " ")
			d, err := time.ParseDuration(value)
			must(t, err)
			return fmt.Sprintf("%s %.0fs", word, d.Seconds()/speedup)
		})
	return replace(t, rules, "> 60\n", fmt.Sprintln("> 60 /", speedup), "> 300\n", fmt.Sprintln("> 300 /", speedup))
}

func TestAHaltMutesNoOtherCluster(t *testing.T) {
	t.Parallel()
	sandbox.NeedServers(t)
	alertmanager, err := exec.LookPath("prometheus-alertmanager")
	if err != nil {
		sandbox.Require(t, &sandbox.MissingError{Need: "Debian's prometheus-alertmanager", For: "inhibit rules"})
	}
	address := sandbox.ReserveAddr(t)
	sandbox.RunServer(t, exec.Command(alertmanager, "--config.file", deploy+"alertmanager.yaml",
		"--storage.path", t.TempDir(), "--web.listen-address", address, "--cluster.listen-address="),
		responds("http://"+address+"/-/ready"))
	alerts := "http://" + address + "/api/v2/alerts"
	const alert = `{"labels": {"alertname": "OutboxRelay%s", "cluster": %q, "namespace": "shop", "source": "orders"}}`
	resp, err := http.Post(alerts, "application/json", strings.NewReader(fmt.Sprintf("["+alert+","+alert+","+alert+"]",
		"Halted", "staging", "Behind", "staging", "Behind", "production")))
	must(t, err)
	must(t, resp.Body.Close())
	var muted []struct{ Labels struct{ Cluster string } }
	sandbox.Eventually(t, "an alert is muted", func() bool {
		resp, err := http.Get(alerts + "?active=false")
		must(t, err)
		defer resp.Body.Close()
		must(t, json.NewDecoder(resp.Body).Decode(&muted))
		return len(muted) > 0
	})
	if len(muted) != 1 || muted[0].Labels.Cluster != "staging" {
		t.Errorf("muted are %+v", muted)
	}
}

// notifications runs Prometheus and Alertmanager, and returns a function that lists what they have sent.
func notifications(t *testing.T, alertmanager string, targets []string) func() []string {
	var mu sync.Mutex
	var sent []string
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var n struct {
			Status      string
			GroupLabels struct{ Alertname string }
		}
		if err := json.NewDecoder(r.Body).Decode(&n); err != nil {
			t.Error(err)
		}
		mu.Lock()
		defer mu.Unlock()
		line := strings.TrimPrefix(n.GroupLabels.Alertname, "OutboxRelay") + " " + n.Status
		t.Log(line)
		if line != "PossibleLoss firing" || len(sent) != 1 { // the audit finds the skipped row too
			sent = append(sent, line)
		}
	}))
	t.Cleanup(receiver.Close)
	dir, manager, prometheus := t.TempDir(), sandbox.ReserveAddr(t), sandbox.ReserveAddr(t)
	config := replace(t, read(t, deploy+"alertmanager.yaml"), "30s", "2s", "5m", "5s",
		"- name: team", fmt.Sprintf("- {name: team, webhook_configs: [{url: %q}]}", receiver.URL))
	sandbox.RunServer(t, exec.Command(alertmanager, "--config.file", write(t, dir+"/alertmanager.yaml", config),
		"--storage.path", dir+"/alerts", "--web.listen-address", manager, "--cluster.listen-address="),
		responds("http://"+manager+"/-/ready"))
	config = fmt.Sprintf(`global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [%q]
alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}
scrape_configs: [{job_name: relay, static_configs: [{targets: [%q, %q]}]}]
`, write(t, dir+"/rules.yaml", fasterRules(t)), manager, targets[0], targets[1])
	sandbox.RunServer(t, exec.Command(sandbox.Program(t, "prometheus"), "--storage.tsdb.path", dir+"/data",
		"--config.file", write(t, dir+"/prometheus.yaml", config), "--web.listen-address", prometheus,
		"--rules.alert.resend-delay=4s"), responds("http://"+prometheus+"/-/ready"))
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(sent)
	}
}

//tier:slow
func TestAnOutageSendsOneNotification(t *testing.T) {
	t.Parallel()
	sandbox.NeedServers(t)
	alertmanager, err := exec.LookPath("prometheus-alertmanager")
	if err != nil {
		sandbox.Require(t, &sandbox.MissingError{Need: "Debian's prometheus-alertmanager", For: "notifications"})
	}
	m, k := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunKafka(t, sandbox.KafkaOptions{})
	o := newOutboxOn(t, k, m)
	must(t, m.Exec(t.Context(), "GRANT ALL ON *.* TO relay"))
	config := o.config(t)
	relay := func(args ...string) *exec.Cmd {
		return exec.Command(relayBinary(t), append(args, "--config", config, "--set=checkpoint.store=mysql",
			"--set=source.heartbeat=500ms", "--set=audit.enabled=true", "--set=audit.delay=1s")...)
	}
	insert := func(kind string) {
		must(t, m.Exec(t.Context(), fmt.Sprintf(`INSERT INTO %s VALUES (NULL, '%s', 'k', 'E', '{}')`, o.table, kind)))
	}
	unused := "--set=http.address=" + sandbox.ReserveAddr(t)
	output(t, relay("run", "--until-caught-up", unused))
	insert(o.name)
	var executed string
	must(t, m.DB(t, "").QueryRow("SELECT @@gtid_executed").Scan(&executed))
	contains(t, output(t, relay("checkpoint", "set", executed, unused)), "records a possible loss")

	sent := notifications(t, alertmanager, []string{runRelay(t, relay("run")), runRelay(t, relay("run"))})
	var want []string
	expect := func(next string) {
		t.Helper()
		want = append(want, next)
		sandbox.Eventually(t, next, func() bool { return len(sent()) >= len(want) })
		more := func() bool { return len(sent()) > len(want) }
		if sandbox.Within(2*time.Minute/speedup, more) || !slices.Equal(sent(), want) {
			t.Fatalf("got %q, want %q", sent(), want)
		}
	}
	expectNoTicket := func() {
		t.Helper()
		if sandbox.Within(5*time.Minute/speedup, func() bool { return len(sent()) > len(want) }) {
			t.Fatalf("the tickets are not muted: %q", sent())
		}
	}
	expect("PossibleLoss firing")
	must(t, m.Kill())
	expect("NotPublishing firing")
	expectNoTicket()
	must(t, m.Start(t.Context()))
	expect("NotPublishing resolved")
	must(t, k.Kill())
	insert(o.name)
	expect("NotPublishing firing")
	must(t, k.Start(t.Context()))
	expect("NotPublishing resolved")
	insert("订单") // no topic can have these letters
	expect("Halted firing")
	expectNoTicket()
}
