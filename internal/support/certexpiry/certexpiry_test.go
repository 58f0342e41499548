package certexpiry

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const day = 24 * time.Hour

type chain = []*x509.Certificate

// issue returns a certificate that is a year old and has some days left. Its key follows from its name.
func issue(t *testing.T, name, issuer string, daysLeft int) *x509.Certificate {
	t.Helper()
	key := func(name string) ed25519.PrivateKey {
		seed := sha256.Sum256([]byte(name))
		return ed25519.NewKeyFromSeed(seed[:])
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-365 * day), NotAfter: time.Now().Add(time.Duration(daysLeft) * day),
	}
	parent := &x509.Certificate{Subject: pkix.Name{CommonName: issuer}}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key(name).Public(), key(issuer))
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

func trusting(roots ...*x509.Certificate) *tls.Config {
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	for _, root := range roots {
		c.RootCAs.AddCert(root)
	}
	return c
}

func wantWarnings(t *testing.T, s *Servers, c *tls.Config, want string) {
	t.Helper()
	var got []string
	for _, cert := range s.Certificates(c) {
		if cert.Expiring(time.Now()) {
			got = append(got, cert.Role+":"+cert.Subject.CommonName)
		}
	}
	slices.Sort(got)
	if strings.Join(got, " ") != want {
		t.Errorf("the warnings are %q, want %q", got, want)
	}
}

func TestTheWarningBeginsInTheLastTwentiethAndAtMostTwoWeeksAhead(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		life, left time.Duration
		want       bool
	}{
		{day, 2 * time.Hour, false}, {day, time.Hour, true}, {day, -time.Hour, true},
		{30 * day, 37 * time.Hour, false}, {30 * day, 36 * time.Hour, true},
		{90 * day, 5 * day, false}, {90 * day, 4 * day, true},
		{365 * day, 15 * day, false}, {365 * day, 14 * day, true},
		{3650 * day, 15 * day, false}, {3650 * day, 14 * day, true},
	} {
		cert := Certificate{Certificate: &x509.Certificate{NotBefore: now.Add(c.left - c.life), NotAfter: now.Add(c.left)}}
		if got := cert.Expiring(now); got != c.want {
			t.Errorf("with %v left of %v, Expiring is %v", c.left, c.life, got)
		}
	}
}

func TestOnlyTheChainThatLastsLongestWarns(t *testing.T) {
	root, oldRoot, other := issue(t, "root", "root", 900), issue(t, "root", "root", 5), issue(t, "other", "other", 5)
	leaf, lastDays := issue(t, "db", "root", 100), issue(t, "db", "root", 2)
	below, expired := issue(t, "db", "middle", 100), issue(t, "db", "root", -2)
	for name, c := range map[string]struct {
		presented, roots chain
		want             string
	}{
		"healthy":              {chain{leaf}, chain{root}, ""},
		"server":               {chain{lastDays}, chain{root}, "server:db"},
		"CA":                   {chain{leaf}, chain{oldRoot}, "ca:root"},
		"unrelated CA":         {chain{leaf}, chain{other, root}, ""},
		"renewed CA last":      {chain{leaf}, chain{oldRoot, root}, ""},
		"renewed CA first":     {chain{leaf}, chain{root, oldRoot}, ""},
		"server before old CA": {chain{lastDays}, chain{oldRoot, root}, "server:db"},
		"old CA is presented":  {chain{leaf, oldRoot}, chain{root}, ""},
		"cross-signed":         {chain{leaf, issue(t, "root", "other", 5)}, chain{other, root}, ""},
		"only cross-signed":    {chain{leaf, issue(t, "root", "other", 5)}, chain{other}, "ca:other server:root"},
		"intermediate":         {chain{below, issue(t, "middle", "root", 5)}, chain{root}, "server:middle"},
		"expired server":       {chain{expired}, chain{root}, "server:db"},
		"expired intermediate": {chain{below, issue(t, "middle", "root", -2)}, chain{root}, "server:middle"},
		"expired CA":           {chain{leaf}, chain{issue(t, "root", "root", -2)}, "ca:root"},
		"expired old CA":       {chain{leaf}, chain{issue(t, "root", "root", -2), root}, ""},
		"self-signed":          {chain{other}, chain{other}, "server:other"},
		"untrusted":            {chain{lastDays}, chain{other}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var s Servers
			s.Record("a", c.presented)
			s.Record("b", c.presented) // a certificate is reported once, however many servers have it
			wantWarnings(t, &s, trusting(c.roots...), c.want)
		})
	}
}

func TestOwnCertificatesWarnEvenIfNoServerIsVerified(t *testing.T) {
	root, leaf := issue(t, "root", "root", 900), issue(t, "relay", "root", 100)
	for name, c := range map[string]struct {
		sent, roots chain
		want        string
	}{
		"leaf":             {chain{issue(t, "relay", "root", 5)}, nil, "own:relay"},
		"self-signed":      {chain{issue(t, "relay", "relay", 5)}, nil, "own:relay"},
		"intermediate":     {chain{leaf, issue(t, "root", "other", 5)}, nil, "own:root"},
		"old root in file": {chain{leaf, issue(t, "root", "root", 5)}, nil, ""},
		"cross-signed":     {chain{leaf, issue(t, "root", "other", 5)}, chain{root}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			settings := trusting(c.roots...)
			settings.InsecureSkipVerify, settings.Certificates = true, make([]tls.Certificate, 1)
			for _, cert := range c.sent {
				settings.Certificates[0].Certificate = append(settings.Certificates[0].Certificate, cert.Raw)
			}
			var s Servers
			s.Record("a", chain{issue(t, "db", "root", 5)})
			wantWarnings(t, &s, settings, c.want)
		})
	}
}

func TestAServersWarningLastsUntilItIsRenewedOrRemoved(t *testing.T) {
	for name, c := range map[string]struct {
		host, presents string // what is contacted regularly; without a certificate, the handshake fails
		soon, later    string
	}{
		"renewed":                   {"a", "db", "", ""},
		"renewed with another name": {"a", "db2", "server:db", ""},
		"removed":                   {"b", "db", "server:db", ""},
		"handshakes fail":           {"a", "", "server:db", "server:db"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s Servers
				roots := trusting(issue(t, "root", "root", 900))
				connect := func() {
					time.Sleep(ForgetAfter / 3)
					settings := roots.Clone()
					s.Observe(settings, c.host)
					if c.presents != "" {
						_ = settings.VerifyConnection(tls.ConnectionState{PeerCertificates: chain{issue(t, c.presents, "root", 99)}})
					}
				}

				s.Record("a", chain{issue(t, "db", "root", 0)})
				connect()
				wantWarnings(t, &s, roots, c.soon)
				for range 4 {
					connect()
				}
				wantWarnings(t, &s, roots, c.later)
			})
		})
	}
}

func TestObserveKeepsARefusal(t *testing.T) {
	refusal := errors.New("refused")
	c := &tls.Config{VerifyConnection: func(tls.ConnectionState) error { return refusal }}
	new(Servers).Observe(c, "a")
	if err := c.VerifyConnection(tls.ConnectionState{PeerCertificates: chain{issue(t, "db", "root", 5)}}); err != refusal {
		t.Errorf("the handshake returns %v", err)
	}
}
