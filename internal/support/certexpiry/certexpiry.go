// Package certexpiry finds the certificates on which the relay's connections depend, and decides when to warn about
// them. It opens no connection: it records what servers present in the handshakes that the process makes anyway.
package certexpiry

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"time"
)

// The roles of a certificate. An intermediate has the role of the certificate with which it is sent.
const (
	Own    = "own"    // the relay presents it
	Server = "server" // a server presents it
	CA     = "ca"     // a server's chain ends at it
)

// Certificate is a certificate whose expiry would make new connections fail.
type Certificate struct {
	*x509.Certificate

	Role string
	Host string // the server that presented it; empty for the other roles
}

// Expiring reports whether the certificate has expired, or is in the last twentieth of its life and expires within 14
// days. Automatic renewal comes earlier than that: Vault Agent, which renews late, does so by 95% of the life. So even
// a certificate that lives only for a day causes no warning.
func (c Certificate) Expiring(now time.Time) bool {
	return c.NotAfter.Sub(now) <= min(c.NotAfter.Sub(c.NotBefore)/20, 14*24*time.Hour)
}

// ownCertificates returns the relay's certificate and the intermediates that a server needs with it. A root in the same
// file does not count, because the server uses its own copy.
func ownCertificates(c *tls.Config, now time.Time) (found []Certificate) {
	if len(c.Certificates) == 0 {
		return nil
	}
	sent, err := x509.ParseCertificates(slices.Concat(c.Certificates[0].Certificate...))
	if err != nil {
		return nil
	}

	needed := bestChain(sent, c.RootCAs, now)
	if needed == nil { // only the server knows the CA
		needed = sent
	}
	for i, cert := range sent {
		isRoot := bytes.Equal(cert.RawIssuer, cert.RawSubject)
		if i == 0 || !isRoot && slices.ContainsFunc(needed, cert.Equal) {
			found = append(found, Certificate{Certificate: cert, Role: Own})
		}
	}
	return found
}

// bestChain returns the chain from presented[0] to one of roots that stays valid the longest, or nil if there is none.
// A CA that has been renewed or cross-signed is therefore not in the result, even if it is still among the roots. If
// every chain has expired, bestChain returns the one that was valid last.
func bestChain(presented []*x509.Certificate, roots *x509.CertPool, at time.Time) []*x509.Certificate {
	o := x509.VerifyOptions{
		Roots: roots, Intermediates: x509.NewCertPool(), CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, cert := range presented[1:] {
		o.Intermediates.AddCert(cert)
	}

	chains, err := presented[0].Verify(o)
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Cert.NotAfter.Before(at) {
		return bestChain(presented, roots, invalid.Cert.NotAfter)
	}
	if err != nil {
		return nil
	}

	// All chains share their first certificate, which often expires first. The later dates then decide.
	return slices.MaxFunc(chains, func(a, b []*x509.Certificate) int {
		return slices.CompareFunc(slices.SortedFunc(slices.Values(a), byExpiry),
			slices.SortedFunc(slices.Values(b), byExpiry), byExpiry)
	})
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
