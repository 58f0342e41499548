package e2e_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

const liveAlertsConfig = `
global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: [%q]
scrape_configs: [{job_name: outbox-relay, static_configs: [{targets: ["%s"]}]}]
`

// liveAlerts is a Prometheus that evaluates the shipped alerts on running relays, in real time.
type liveAlerts struct {
	t   *testing.T
	api sandbox.Endpoint
}

// watchAlerts returns once Prometheus has scraped each relay.
func watchAlerts(t *testing.T, relays []*e2e.Relay) liveAlerts {
	var targets []string
	for _, r := range relays {
		targets = append(targets, string(r.Endpoint()))
	}
	rules, err := filepath.Abs("../../../deploy/prometheus-rules.yaml")
	sandbox.Require(t, err)

	dir := t.TempDir()
	config := filepath.Join(dir, "prometheus.yaml")
	text := fmt.Appendf(nil, liveAlertsConfig, rules, strings.Join(targets, `", "`))
	sandbox.Require(t, os.WriteFile(config, text, 0o600))

	a := liveAlerts{t: t, api: sandbox.Endpoint(sandbox.ReserveAddr(t))}
	cmd := exec.Command(sandbox.Program(t, "prometheus"), "--config.file="+config,
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+string(a.api))
	process, err := sandbox.StartProcess("Prometheus", cmd, filepath.Join(dir, "log"))
	sandbox.Require(t, err)
	t.Cleanup(process.Kill)

	sandbox.Eventually(t, "Prometheus has scraped each relay", func() bool {
		scraped, _ := a.query("outbox_relay_ready")
		return len(scraped) == len(relays)
	})
	return a
}

// expectNoPage demands that no page has fired so far, and that none stays pending.
func (a liveAlerts) expectNoPage() {
	a.t.Helper()
	time.Sleep(5 * time.Second) // a scrape and an evaluation
	sandbox.Eventually(a.t, "no page is pending", func() bool {
		pending, err := a.query(`ALERTS{alertstate="pending", severity="page"}`)
		return err == nil && len(pending) == 0
	})

	alerts, err := a.query("max_over_time(ALERTS[1d])")
	sandbox.Require(a.t, err)
	for _, alert := range alerts {
		a.t.Logf("%s was %s", alert["alertname"], alert["alertstate"])
		if alert["alertstate"] == "firing" && alert["severity"] == "page" {
			a.t.Errorf("paged: %v", alert)
		}
	}
}

// query returns the labels of the series that an expression selects now.
func (a liveAlerts) query(expression string) (series []map[string]string, _ error) {
	code, body, err := a.api.Get(a.t.Context(), "/api/v1/query?query="+url.QueryEscape(expression))
	if err != nil || code != http.StatusOK {
		return nil, fmt.Errorf("the query %s: %s, %v", expression, body, err)
	}

	var response struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	err = json.Unmarshal(body, &response)
	for _, r := range response.Data.Result {
		series = append(series, r.Metric)
	}
	return series, err
}
