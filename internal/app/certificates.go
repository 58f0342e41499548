package app

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/certexpiry"
)

var (
	certificateExpiry = prometheus.NewDesc("outbox_relay_certificate_expiry_timestamp_seconds",
		"When the first certificate of a section expires, by role: own, server or ca.",
		[]string{"section", "role"}, nil)
	certificateExpiring = prometheus.NewDesc("outbox_relay_certificate_expiring",
		"1 while a certificate has expired, or is in the last twentieth of its life and expires within 14 days.",
		[]string{"section", "role"}, nil)
)

// WatchCertificates keeps the certificate gauges up to date until ctx ends. With the default heartbeat it reads the
// files every 30 seconds, and contacts the brokers every 5 minutes. A scrape only reads the last result.
func (r *Reloader) WatchCertificates(ctx context.Context) {
	const readsPerRefresh = 10
	interval := min(6*r.sources()[0].Source.Heartbeat, certexpiry.ForgetAfter/3/readsPerRefresh)

	for round := 0; ; round++ {
		if round%readsPerRefresh == 1 && r.runners[0].flags.Sink == setup.SinkKafka { // not during the start
			limited, cancel := context.WithTimeout(ctx, certexpiry.ForgetAfter/3)
			setup.RefreshCertificates(limited, r.sources())
			cancel()
		}

		for _, runner := range r.runners {
			previous, _ := runner.certificates.Load().(setup.SectionCertificates)
			runner.certificates.Store(setup.Certificates(runner.config(), previous))
		}
		if backoff.Sleep(ctx, interval) != nil {
			return
		}
	}
}

// CertificateGauges exports one series for each section and role of a source, however many servers there are.
type CertificateGauges struct{ Runner *Runner }

// Describe implements prometheus.Collector.
func (CertificateGauges) Describe(ch chan<- *prometheus.Desc) {
	ch <- certificateExpiry
	ch <- certificateExpiring
}

// Collect implements prometheus.Collector.
func (g CertificateGauges) Collect(ch chan<- prometheus.Metric) {
	sections, _ := g.Runner.certificates.Load().(setup.SectionCertificates)
	for section, certificates := range sections {
		expiry, expiring := map[string]float64{}, map[string]float64{}
		for _, c := range certificates {
			if first, ok := expiry[c.Role]; !ok || float64(c.NotAfter.Unix()) < first {
				expiry[c.Role] = float64(c.NotAfter.Unix())
			}
			if c.Expiring(time.Now()) {
				expiring[c.Role] = 1
			}
		}

		for role, first := range expiry {
			ch <- prometheus.MustNewConstMetric(certificateExpiry, prometheus.GaugeValue, first, section, role)
			ch <- prometheus.MustNewConstMetric(certificateExpiring, prometheus.GaugeValue, expiring[role], section, role)
		}
	}
}
