package deploytest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestTheComposeFileIsValidAndStaysOnLoopback(t *testing.T) {
	t.Parallel()
	var project struct {
		Services map[string]struct {
			Volumes []struct {
				Type, Source string
				Bind         struct{ SELinux string }
			}
			Ports []struct {
				HostIP    string `json:"host_ip"`
				Published string
				Target    int
			}
			Command     []string
			NetworkMode string `json:"network_mode"`
			Networks    map[string]struct{ Aliases []string }
		}
	}
	text := output(t, exec.Command(sandbox.Program(t, "docker-compose"),
		"--file", deploy+"compose/compose.yaml", "config", "--format=json"))
	must(t, json.Unmarshal([]byte(text), &project))
	if len(project.Services) != 6 {
		t.Fatalf("got %s", text)
	}
	for name, want := range map[string]string{"mysql": "13306", "kafka": "13092", "page": "9733"} {
		ports := project.Services[name].Ports
		if len(ports) != 1 || ports[0].Published != want {
			t.Errorf("%s is published on %v, but make dev uses port %s", name, ports, want)
		}
	}

	// The browser's requests reach the relay from its own loopback address, and Prometheus finds the relay by its name.
	page := project.Services["page"]
	forward := []string{fmt.Sprintf("TCP-LISTEN:%d,fork,reuseaddr", page.Ports[0].Target), "TCP:127.0.0.1:9733"}
	if project.Services["relay"].NetworkMode != "service:page" || !slices.Equal(page.Command, forward) ||
		!slices.Contains(page.Networks["default"].Aliases, "relay") {
		t.Errorf("the page is not forwarded to the relay: %s", text)
	}

	for name, service := range project.Services {
		for _, v := range service.Volumes {
			if _, err := os.Stat(v.Source); v.Type == "bind" && err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if v.Type == "bind" && v.Bind.SELinux != "z" {
				t.Errorf("under SELinux, %s cannot read %s", name, v.Source)
			}
		}
		for _, p := range service.Ports {
			if p.HostIP != "127.0.0.1" {
				t.Errorf("%s is published on %q", name, p.HostIP)
			}
		}
	}
}

// "make dev" and the examples' tests read the same file.
func TestComposeHasTheRecommendedTable(t *testing.T) {
	t.Parallel()
	contains(t, read(t, deploy+"compose/shop.sql"), output(t, exec.Command(relayBinary(t), "schema")))
}

// MySQL, the relay and Prometheus run as processes, from the files that compose mounts.
func TestPrometheusFillsTheDashboardAndNoticesADeadRelay(t *testing.T) {
	t.Parallel()
	program, dir := sandbox.Program(t, "prometheus"), t.TempDir()
	m, other := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), newOutbox(t)
	must(t, m.Exec(t.Context(), "CREATE DATABASE shop")) // as MYSQL_DATABASE does
	client := exec.Command(m.Tool(t, "mysql"), "shop")
	client.Stdin = strings.NewReader(read(t, deploy+"../examples/schema.sql") + read(t, deploy+"compose/shop.sql"))
	output(t, client)
	config := replace(t, read(t, deploy+"compose/outbox-relay.yaml"),
		"mysql:3306", m.Addr(), "kafka:9092", other.kafka.Addrs()[0])
	shop := exec.Command(relayBinary(t), "run", "--config", write(t, dir+"/relay.yaml", config))
	targets := fmt.Sprintf("%q, %q",
		runRelay(t, shop), runRelay(t, exec.Command(relayBinary(t), "run", "--config", other.config(t))))
	must(t, m.Exec(t.Context(), "INSERT INTO shop.outbox_events SET aggregate_type = 'order', headers = '[1]', "+
		"aggregate_id = 1, event_type = 'Placed', payload = '{}', idempotency_key = UUID()"))

	addr := sandbox.ReserveAddr(t)
	config = replace(t, read(t, deploy+"compose/prometheus.yaml"), `"relay:9733"`, targets, "5s", "2s",
		"/etc/prometheus/rules.yaml", absolute(t, deploy+"prometheus-rules.yaml"))
	sandbox.RunServer(t, exec.Command(program, "--config.file", write(t, dir+"/prometheus.yaml", config),
		"--storage.tsdb.path", dir+"/data", "--web.listen-address", addr), responds("http://"+addr+"/-/ready"))
	expectData := func(query string) {
		sandbox.Eventually(t, query, func() bool {
			text, err := body(http.PostForm("http://"+addr+"/api/v1/query", url.Values{"query": {query}}))
			must(t, err)
			var response struct {
				Data struct{ Result []struct{ Value [2]any } }
			}
			must(t, json.Unmarshal(text, &response))
			return len(response.Data.Result) > 0 && response.Data.Result[0].Value[1] != "NaN"
		})
	}
	queries := dashboardQueries(t)
	variables := strings.NewReplacer("$job", "outbox-relay", "$source", "shop", "$__rate_interval", "1m")
	for _, query := range queries {
		expectData(variables.Replace(query))
	}
	t.Logf("%d queries returned data", len(queries))

	expectData(`ALERTS{alertname="OutboxRelayDeadLetters", source="shop", reason="invalid_headers"}`)
	must(t, shop.Process.Kill())
	expectData(`ALERTS{alertname="OutboxRelayDown", source="shop"} and on () outbox_relay_ready == 1`)
	for _, query := range queries {
		if strings.Contains(query, "last_over_time") { // the panels "Down" and "Not ready"
			expectData("(" + variables.Replace(query) + ") == 1")
		}
	}
}

// dashboardQueries returns the PromQL of all panels and variables.
func dashboardQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Templating struct {
			List []struct{ Name, Type, Query string }
		}
		Panels []struct {
			Title, Type string
			Targets     []struct{ Expr string }
		}
	}
	must(t, json.Unmarshal([]byte(read(t, deploy+"grafana/outbox-relay.json")), &dashboard))
	for _, p := range dashboard.Panels {
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("the panel %q has no query", p.Title)
		}
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no panels")
	}
	for _, v := range dashboard.Templating.List {
		if v.Type == "query" {
			queries = append(queries, replace(t, v.Query, "label_values(", "", ", "+v.Name+")", ""))
		}
	}
	return queries
}
