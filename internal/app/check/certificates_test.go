package check

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"testing"
	"time"

	"outbox-relay/internal/support/certexpiry"
)

func TestCheckPrintsTheEarliestDateOrEachExpiringCertificate(t *testing.T) {
	ending := func(role string, day int) certexpiry.Certificate {
		end := time.Date(2030, time.March, day, 0, 0, 0, 0, time.UTC)
		cert := &x509.Certificate{Subject: pkix.Name{CommonName: "x"}, NotBefore: end.AddDate(-1, 0, 0), NotAfter: end}
		return certexpiry.Certificate{Certificate: cert, Role: role, Host: "db1"}
	}
	sections := map[string][]certexpiry.Certificate{
		"source": {ending(certexpiry.CA, 30), ending(certexpiry.Server, 2)}, "kafka": {ending(certexpiry.Own, 9)},
	}

	for now, want := range map[time.Time][]string{
		time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC): {
			`ok: the certificate "x" that db1 presents for source.tls expires on 2030-03-02 at 00:00 UTC`,
		},
		time.Date(2030, time.March, 3, 0, 0, 0, 0, time.UTC): {
			`warning: the certificate "x" that db1 presents for source.tls expired on 2030-03-02 at 00:00 UTC`,
			`warning: the relay's certificate "x" in kafka.tls expires on 2030-03-09 at 00:00 UTC`,
		},
	} {
		var got []string
		for _, item := range checkCertificates(sections, now) {
			got = append(got, string(item.State)+": "+item.Detail)
		}
		if !slices.Equal(got, want) {
			t.Errorf("on %v, check prints %q", now, got)
		}
	}
	if items := checkCertificates(nil, time.Now()); len(items) > 0 {
		t.Errorf("without certificates, check prints %v", items)
	}
}
