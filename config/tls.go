package config

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"outbox-relay/internal/support/textfile"
)

// Values of TLS.Mode.
const (
	TLSDisabled       = "disabled"
	TLSPreferred      = "preferred"
	TLSRequired       = "required"
	TLSVerifyCA       = "verify-ca"
	TLSVerifyIdentity = "verify-identity"
)

// TLS says whether a connection is encrypted and what is verified.
type TLS struct {
	// Mode is disabled, preferred (encrypt if the server can), required
	// (encrypt, verify nothing), verify-ca (verify the chain) or
	// verify-identity (chain and host name). With a CA or a Truststore, Load
	// raises preferred and required to verify-ca.
	Mode string `yaml:"mode" oneof:"disabled preferred required verify-ca verify-identity"`
	// CA is a PEM file; empty means the system's roots.
	CA string `yaml:"ca"`
	// Cert and Key are PEM files of the client's certificate; both or none.
	Cert string `yaml:"cert"`
	Key  string `yaml:"key"`
	// Truststore is a PKCS#12 file in place of CA.
	Truststore             string     `yaml:"truststore,omitempty"`
	TruststorePassword     Passphrase `yaml:"truststore_password,omitempty"`
	TruststorePasswordFile string     `yaml:"truststore_password_file,omitempty"`
	// Keystore is a PKCS#12 file in place of Cert and Key.
	Keystore             string     `yaml:"keystore,omitempty"`
	KeystorePassword     Passphrase `yaml:"keystore_password,omitempty"`
	KeystorePasswordFile string     `yaml:"keystore_password_file,omitempty"`
}

// roots returns the file with the certificates that the user trusts, or "" if there is none.
func (t TLS) roots() string { return cmp.Or(t.CA, t.Truststore) }

// verifyGivenRoots makes every connection that has a CA verify its server. The modes that only encrypt would ignore the
// CA, and log in to any server while the configuration looks safe.
func (c *collector) verifyGivenRoots(cfg *Config) {
	cfg.eachSection(func(_ string, t *TLS) {
		if t.roots() != "" && (t.Mode == TLSPreferred || t.Mode == TLSRequired) {
			t.Mode = TLSVerifyCA
		}
	})

	// Without an address of its own, the MySQL store connects with the settings of its source.
	k := &cfg.Checkpoint
	if k.Store != StoreMySQL || len(k.Addresses) > 0 || k.TLS.roots() == "" {
		return
	}
	for _, l := range cfg.mysqlLogins() {
		c.check(l.tls.roots() == k.TLS.roots(), "checkpoint.tls", "move it to source.tls, or set checkpoint.address",
			"names a CA, but without checkpoint.address the store connects with %s.tls", l.path)
	}
}

// Config reads the files and returns the settings for a connection to host, or
// nil if Mode is disabled. Call it at each connect to pick up renewed files.
func (t TLS) Config(host string) (*tls.Config, error) {
	if t.Mode == TLSDisabled {
		return nil, nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: host}
	if t.CA != "" {
		pem, err := textfile.ReadText(t.CA)
		if err != nil {
			return nil, explainNotPEM(t.CA, "truststore", fmt.Errorf("reading the CA file: %w", err))
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, explainNotPEM(t.CA, "truststore", fmt.Errorf("CA file %s holds no PEM certificate", t.CA))
		}
	}
	if t.Cert != "" {
		pair, err := textfile.KeyPair(t.Cert, t.Key)
		if errors.Is(err, textfile.ErrEncryptedKey) {
			return nil, &valueError{t.Key + " is encrypted",
				"decrypt it with openssl pkey, or name a PKCS#12 file as keystore, with keystore_password_file"}
		}
		if err != nil {
			return nil, explainNotPEM(t.Cert, "keystore", fmt.Errorf("reading the client certificate: %w", err))
		}
		c.Certificates = []tls.Certificate{pair}
	}
	if t.Truststore != "" {
		var err error
		if c.RootCAs, err = t.readTruststore(); err != nil {
			return nil, err
		}
	}
	if t.Keystore != "" {
		pair, err := t.readKeystore()
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{pair}
	}
	switch t.Mode {
	case TLSVerifyIdentity:
	case TLSVerifyCA:
		// The standard check cannot leave out the host name alone, so it is
		// switched off and the chain is verified here.
		c.InsecureSkipVerify = true //nolint:gosec // VerifyConnection checks the chain
		roots := c.RootCAs
		c.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(s, roots) }
	case TLSPreferred:
		c.InsecureSkipVerify = true //nolint:gosec // this mode only encrypts
		c.CipherSuites = suitesWithRSA()
	default:
		c.InsecureSkipVerify = true //nolint:gosec // this mode only encrypts
	}
	return c, nil
}

// suitesWithRSA adds RSA key exchange to Go's suites, which it still prefers. Many builds of MySQL 5.7 have no other
// that Go knows (https://github.com/go-sql-driver/mysql/issues/1635), and it is better than no encryption.
func suitesWithRSA() []uint16 {
	suites := []uint16{
		tls.TLS_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_RSA_WITH_AES_128_CBC_SHA, tls.TLS_RSA_WITH_AES_256_CBC_SHA,
	}
	for _, suite := range tls.CipherSuites() {
		suites = append(suites, suite.ID)
	}
	return suites
}

func verifyChain(s tls.ConnectionState, roots *x509.CertPool) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the server sent no certificate")
	}
	opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	for _, cert := range s.PeerCertificates[1:] {
		opts.Intermediates.AddCert(cert)
	}
	_, err := s.PeerCertificates[0].Verify(opts)
	return err
}
