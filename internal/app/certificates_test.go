package app

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/support/certexpiry"
)

func TestAShortLivedCertificateDoesNotHideAnExpiringOne(t *testing.T) {
	now := time.Now()
	broker := func(age, left time.Duration) certexpiry.Certificate {
		cert := &x509.Certificate{NotBefore: now.Add(-age), NotAfter: now.Add(left)}
		return certexpiry.Certificate{Certificate: cert, Role: certexpiry.Server}
	}
	runner := new(Runner)
	runner.certificates.Store(setup.SectionCertificates{
		"kafka": {broker(9000*time.Hour, 48*time.Hour), broker(time.Hour, time.Hour), broker(time.Hour, 9*time.Hour)},
	})
	registry := prometheus.NewRegistry()
	registry.MustRegister(CertificateGauges{runner})

	families, err := registry.Gather()
	if err != nil || len(families) != 2 {
		t.Fatal(families, err)
	}
	for i, want := range []float64{1, float64(now.Add(time.Hour).Unix())} {
		if series := families[i].GetMetric(); len(series) != 1 || series[0].GetGauge().GetValue() != want {
			t.Errorf("%s is %v, want %v", families[i].GetName(), series, want)
		}
	}
}
