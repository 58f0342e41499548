// Package tlsfault tells why a TLS handshake failed and what to do, in words for operators. It knows the errors of the standard library alone:
// which server it was and how its settings are called is the caller's knowledge.
package tlsfault

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// Fault is what went wrong with a certificate.
type Fault struct {
	// Kind is one of unknown_authority, host_name, expired, certificate, client_certificate and protocol: the same for the same cause.
	Kind string
	// What goes on after "the certificate of the server" or, for the kinds client_certificate and protocol, after "the server".
	What string
	// Do says what to do.
	Do string
}

// Client tells whether it is the server that refuses.
func (f Fault) Client() bool { return f.Kind == "client_certificate" || f.Kind == "protocol" }

// Find looks for a cause in an error of a handshake or of the first read after it. key is the section of the configuration, such as
// kafka.tls; hosts is the setting that names the server; own is the client's configuration, and may be nil.
func Find(err error, key, hosts string, own *tls.Config) (Fault, bool) {
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	var invalid x509.CertificateInvalidError
	var verify *tls.CertificateVerificationError
	var remote *net.OpError
	switch {
	case errors.As(err, &unknown):
		return Fault{"unknown_authority", "is signed by an authority that is not trusted" + signer(unknown.Cert),
			fmt.Sprintf("set %s.ca to the PEM file of the authority that signed it, "+
				"or add that authority to the present file", key)}, true
	case errors.As(err, &name):
		return Fault{"host_name", fmt.Sprintf("is not for the host %s%s", name.Host, names(name.Certificate)),
			fmt.Sprintf("use one of the certificate's host names in %s, have the certificate issued for this host, "+
				"or set %s.mode to verify-ca, which does not check host names", hosts, key)}, true
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return Fault{"expired", validity(invalid.Cert), "have the server's certificate renewed, or correct the clock of this host"}, true
	case errors.As(err, &invalid):
		return Fault{"certificate", "is not accepted: " + invalid.Error(), fmt.Sprintf("check it and %s.ca", key)}, true
	case errors.As(err, &verify):
		return Fault{"certificate", "is not accepted: " + verify.Err.Error(), fmt.Sprintf("check it and %s.ca", key)}, true
	case errors.As(err, &remote) && remote.Op == "remote error":
		return alert(remote.Err.Error(), key, own), true
	}
	// Some libraries keep the text of a cause alone.
	if _, text, ok := strings.Cut(err.Error(), "remote error: tls: "); ok {
		return alert(text, key, own), true
	}
	return Fault{}, false
}

// alert reads the word of the other side (RFC 8446, section 6). The library has no type for it.
func alert(text, key string, own *tls.Config) Fault {
	text = strings.TrimPrefix(text, "tls: ")
	expired, isExpired := Expired(key, own)
	switch {
	case strings.Contains(text, "protocol version"):
		return Fault{"protocol", "supports neither TLS 1.2 nor 1.3", "enable TLS 1.2 or 1.3 on the server"}
	case isExpired:
		return expired
	case strings.Contains(text, "handshake failure"):
		return NoSuite(key)
	case own == nil || len(own.Certificates) == 0:
		return Missing(key)
	}
	return Fault{"client_certificate", "refuses the client's certificate (" + text + ")",
		fmt.Sprintf("check that the server trusts the authority that signed %s.cert, "+
			"and that the certificate allows client authentication and has not expired", key)}
}

// Expired returns the fault that the client's own certificate has expired or is not valid yet, if that is so. A
// server's alert has no date, and Kafka's does not even give the reason. own may be nil.
func Expired(key string, own *tls.Config) (Fault, bool) {
	if own == nil || len(own.Certificates) == 0 {
		return Fault{}, false
	}

	leaf, now := own.Certificates[0].Leaf, time.Now()
	if leaf == nil || now.After(leaf.NotBefore) && now.Before(leaf.NotAfter) {
		return Fault{}, false
	}
	return Fault{"client_certificate", "refuses the client's certificate, which " + validity(leaf),
		fmt.Sprintf("renew the certificate in %s.cert or %s.keystore, or correct the clock of this host", key, key)}, true
}

// NoSuite is the fault that the server accepts none of the client's cipher suites. Under TLS 1.2, a server that demands
// a certificate in its handshake can send the same alert. MySQL does not: it refuses the login instead.
func NoSuite(key string) Fault {
	return Fault{"protocol", "accepts none of the relay's cipher suites", EnableSuite +
		"; if it has only RSA key exchange, remove any CA and set " + key +
		".mode to preferred, which checks no certificate"}
}

// EnableSuite is the remedy of NoSuite that fits any server.
const EnableSuite = "enable TLS 1.3 or a suite with ECDHE on the server"

// FileRemedy returns what to do if err says that a client certificate does not belong to its key, and otherwise the
// given remedy. key is the section of the configuration. crypto/tls has no type for this error.
func FileRemedy(key string, err error, otherwise string) string {
	if !strings.Contains(err.Error(), "does not match public key") {
		return otherwise
	}
	return fmt.Sprintf("%s.cert and %[1]s.key do not belong together; "+
		"if you are renewing the certificate, replace both files", key)
}

// Missing is the fault that the server demands a certificate of the client and none is configured.
func Missing(key string) Fault {
	return Fault{"client_certificate", "requires a client certificate", fmt.Sprintf("set %s.cert and %s.key", key, key)}
}

func signer(c *x509.Certificate) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf(" (%s)", c.Issuer)
}

func names(c *x509.Certificate) string {
	if c == nil {
		return ""
	}
	list := append([]string(nil), c.DNSNames...)
	for _, ip := range c.IPAddresses {
		list = append(list, ip.String())
	}
	if len(list) == 0 {
		return " and lists no host names"
	}
	return " but for " + strings.Join(list, ", ")
}

func validity(c *x509.Certificate) string {
	if c == nil {
		return "has expired or is not valid yet"
	}
	if now := time.Now(); now.Before(c.NotBefore) {
		return "is valid only from " + c.NotBefore.UTC().Format(time.RFC3339)
	}
	return "has expired at " + c.NotAfter.UTC().Format(time.RFC3339)
}
