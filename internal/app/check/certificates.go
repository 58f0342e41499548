package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/certexpiry"
)

// checkCertificates returns a warning for each expiring certificate, the earliest first. If there is none, it returns
// one item with the earliest date. No item fails, because a broken connection already fails a check of its own.
func checkCertificates(sections map[string][]certexpiry.Certificate, now time.Time) []preflight.Item {
	type dated struct {
		end    time.Time
		result checks.Result
	}
	var all []dated
	for section, certificates := range sections {
		for _, c := range certificates {
			all = append(all, dated{c.NotAfter, certificateResult(section, c, now)})
		}
	}
	slices.SortFunc(all, func(a, b dated) int {
		return cmp.Or(a.end.Compare(b.end), cmp.Compare(a.result.What, b.result.What))
	})

	var results []checks.Result
	for _, d := range all {
		if d.result.State == checks.Warning {
			results = append(results, d.result)
		}
	}
	if len(results) == 0 && len(all) > 0 {
		results = append(results, checks.New(checks.OK, "first expiry", "", all[0].result.What))
	}
	return area{"certificates", checks.Other}.items(results)
}

func certificateResult(section string, c certexpiry.Certificate, now time.Time) checks.Result {
	name := cmp.Or(c.Subject.CommonName, c.Subject.String())
	what := fmt.Sprintf("the relay's certificate %q in %s.tls", name, section)
	remedy := "replace the file with a renewed certificate; the relay reads it without a restart"
	switch c.Role {
	case certexpiry.Server:
		what = fmt.Sprintf("the certificate %q that %s presents for %s.tls", name, c.Host, section)
		remedy = "have the server's certificate renewed"
	case certexpiry.CA:
		what = fmt.Sprintf("the CA %q that %s.tls relies on", name, section)
		remedy = "add the renewed CA to the CA file or truststore; if its key is new, also reissue the server's certificate"
	}

	state, verb := checks.OK, "expires"
	if c.Expiring(now) {
		state = checks.Warning
	}
	if now.After(c.NotAfter) {
		verb = "expired"
	}
	what += " " + verb + " on " + c.NotAfter.UTC().Format("2006-01-02 at 15:04 UTC")
	return checks.New(state, "expiry", "", what, problem.Do(remedy))
}
