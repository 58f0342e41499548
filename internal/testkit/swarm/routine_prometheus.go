package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

const prometheusConfig = `
global: {scrape_interval: 3s, evaluation_interval: 1s}
rule_files: [alerts.yaml]
scrape_configs:
  - {job_name: outbox-relay, static_configs: [{targets: %s}]}
  - {job_name: swarm, static_configs: [{targets: [%q]}]}
`

// prometheus is a real server that watches an episode. Its data is in the episode's folder.
type prometheus struct {
	ctx       context.Context
	workspace *workspace
	process   *sandbox.Process
	api       sandbox.Endpoint
	targets   []string     // the addresses that instances take in turn
	outage    atomic.Int32 // the metric swarm_outage
}

type labels = map[string]string

func startPrometheus(ctx context.Context, w *workspace) *prometheus {
	p := &prometheus{ctx: ctx, workspace: w, api: sandbox.Endpoint(sandbox.ReserveAddr(w))}
	for range 8 {
		p.targets = append(p.targets, sandbox.ReserveAddr(w))
	}
	own := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(response, "swarm_outage", p.outage.Load())
	}))
	w.Cleanup(own.Close)
	w.writeFile("alerts.yaml", nil)
	w.writeFile("prometheus.yaml", fmt.Appendf(nil, prometheusConfig, get(json.Marshal(p.targets)), own.Listener.Addr()))
	cmd := exec.Command(sandbox.Program(w, "prometheus"), "--config.file="+w.path("prometheus.yaml"),
		"--storage.tsdb.path="+w.path("prometheus"), "--web.listen-address="+string(p.api))
	p.process = get(sandbox.StartProcess("Prometheus", cmd, w.path("prometheus.out")))
	w.Cleanup(p.process.Kill)
	return p
}

// shippedAlerts reads them from the module of the working directory.
func shippedAlerts() []byte {
	module := strings.TrimSpace(string(get(exec.Command("go", "env", "GOMOD").Output())))
	return get(os.ReadFile(filepath.Join(filepath.Dir(module), "deploy", "prometheus-rules.yaml")))
}

func (p *prometheus) loadAlerts() {
	p.workspace.writeFile("alerts.yaml", scaleAlerts(shippedAlerts()))
	p.process.Signal(syscall.SIGHUP)
}

// duringOutage runs work, which takes a server away and brings it back.
func (p *prometheus) duringOutage(work func()) {
	p.outage.Store(1)
	defer p.outage.Store(0)
	work()
}

// query returns the series that an expression selects now.
func (p *prometheus) query(expression string) (series []labels) {
	var response struct {
		Data struct{ Result []struct{ Metric labels } }
	}
	retry(p.ctx, func() error {
		code, body, err := p.api.Get(p.ctx, "/api/v1/query?query="+url.QueryEscape(expression))
		if err != nil {
			return err
		}
		if code != http.StatusOK {
			return fmt.Errorf("the query %s: %s", expression, body)
		}
		return json.Unmarshal(body, &response)
	})
	for _, r := range response.Data.Result {
		series = append(series, r.Metric)
	}
	return series
}

// pages returns the alerts that have paged at any time.
func (p *prometheus) pages() []labels {
	return p.query(`max_over_time(ALERTS{alertstate="firing", severity="page"}[1d])`)
}

// unsettled returns "" if the alerts have seen a scrape of each instance after since, and none is pending or firing.
func (p *prometheus) unsettled(since time.Time, instances int) string {
	if len(p.query(fmt.Sprintf("swarm_evaluated > %d / 1000", since.UnixMilli()))) < instances {
		return "the alerts have not seen a new scrape"
	}
	alerts := p.query("ALERTS or swarm_outage == 1")
	return unless(len(alerts) == 0, fmt.Sprint(alerts))
}
