package config

import (
	"bytes"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"software.sslmate.com/src/go-pkcs12"

	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/support/textfile"
)

// Passphrase is the password of a PKCS#12 file. It renders masked wherever it is printed.
type Passphrase string

// String returns a mask.
func (p Passphrase) String() string { return Secret{Value: string(p)}.masked().Value }

// GoString keeps the passphrase out of %#v.
func (p Passphrase) GoString() string { return p.String() }

// MarshalText keeps the passphrase out of YAML and JSON.
func (p Passphrase) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// readTruststore accepts Java's trust stores, and the certificates of a file that also holds a key.
func (t TLS) readTruststore() (*x509.CertPool, error) {
	data, password, err := readStore(t.Truststore, t.TruststorePassword, t.TruststorePasswordFile)
	if err != nil {
		return nil, err
	}
	certificates, err := pkcs12.DecodeTrustStore(data, password)
	if err != nil && strings.Contains(err.Error(), "no MAC") { // Java ignores the password of such a store
		certificates, err = pkcs12.DecodeTrustStore(data, "")
	}
	if err != nil {
		_, leaf, chain, chainErr := pkcs12.DecodeChain(data, password)
		if chainErr != nil {
			return nil, storeError("truststore", t.Truststore, err, "-nokeys -out ca.pem, and set ca")
		}
		certificates = append([]*x509.Certificate{leaf}, chain...)
	}
	pool := x509.NewCertPool()
	for _, certificate := range certificates {
		pool.AddCert(certificate)
	}
	return pool, nil
}

func (t TLS) readKeystore() (tls.Certificate, error) {
	data, password, err := readStore(t.Keystore, t.KeystorePassword, t.KeystorePasswordFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, first, chain, err := pkcs12.DecodeChain(data, password)
	if err != nil {
		return tls.Certificate{}, storeError("keystore", t.Keystore, err, "-nodes -out client.pem, and set cert and key")
	}
	chain = append([]*x509.Certificate{first}, chain...) // in the file's order, which may begin with a CA
	own := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return certifies(c, key) })
	if own < 0 {
		return tls.Certificate{}, &valueError{
			t.Keystore + " has no certificate for its key", "import the signed certificate under the key's alias",
		}
	}
	leaf := chain[own]
	chain = slices.Delete(chain, own, own+1)
	pair := tls.Certificate{PrivateKey: key, Leaf: leaf, Certificate: [][]byte{leaf.Raw}}
	// The file may also hold trusted certificates. Java refuses a chain with those, or one that is out of order.
	for last := leaf; !bytes.Equal(last.RawIssuer, last.RawSubject); {
		i := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return bytes.Equal(c.RawSubject, last.RawIssuer) })
		if i < 0 {
			break
		}
		last = chain[i]
		pair.Certificate, chain = append(pair.Certificate, last.Raw), slices.Delete(chain, i, i+1)
	}
	return pair, nil
}

func certifies(c *x509.Certificate, key crypto.PrivateKey) bool {
	signer, signs := key.(crypto.Signer)
	public, known := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return signs && known && public.Equal(signer.Public())
}

func readStore(path string, passphrase Passphrase, passphraseFile string) (data []byte, password string, err error) {
	if data, err = textfile.Read(path); err != nil {
		return nil, "", fmt.Errorf("reading the PKCS#12 file: %w", err)
	}
	if err := refuseJKS(path, data); err != nil {
		return nil, "", err
	}
	if bytes.Contains(data, []byte("-----BEGIN ")) {
		return nil, "", &valueError{path + " is PEM, not PKCS#12", "name it as ca, or as cert and key"}
	}
	password, err = Secret{Value: string(passphrase), File: passphraseFile}.Read(context.Background())
	return data, password, err
}

func storeError(key, path string, err error, conversion string) error {
	if errors.Is(err, pkcs12.ErrIncorrectPassword) {
		return &valueError{"the password of " + path + " is wrong", "check " + key + "_password"}
	}
	return &valueError{
		fmt.Sprintf("%s cannot be used as a PKCS#12 %s: %v", path, key, err),
		"run openssl pkcs12 -in " + quote.Shell(path) + " " + conversion,
	}
}

// refuseJKS recognizes Java's JKS and JCEKS formats by their magic numbers.
func refuseJKS(path string, data []byte) error {
	if !bytes.HasPrefix(data, []byte("\xfe\xed\xfe\xed")) && !bytes.HasPrefix(data, []byte("\xce\xce\xce\xce")) {
		return nil
	}
	converted := strings.TrimSuffix(path, ".jks") + ".p12"
	return &valueError{path + " is a Java key store (JKS)", "convert it for keystore or truststore: " +
		"keytool -importkeystore -srckeystore " + quote.Shell(path) + " -destkeystore " + quote.Shell(converted) +
		" -deststoretype PKCS12"}
}

// explainNotPEM replaces the error of a PEM file with advice if the file is a key store.
func explainNotPEM(path, key string, err error) error {
	data, readErr := textfile.Read(path)
	if readErr != nil {
		return err
	}
	if jks := refuseJKS(path, data); jks != nil {
		return jks
	}
	if isStoreName(path) {
		return &valueError{path + " is not PEM", "name a PKCS#12 file as " + key}
	}
	return err
}

func isStoreName(path string) bool {
	return slices.Contains([]string{".p12", ".pfx", ".jks"}, strings.ToLower(filepath.Ext(path)))
}

// stores checks the PKCS#12 keys of a tls section.
func (c *collector) stores(path string, t *TLS) {
	c.check(t.Key != "" || !isStoreName(t.Cert), path+".cert", "name a key store as keystore", "must be a PEM file")
	for _, s := range []struct{ key, file, password, passwordFile, pemKey, pem string }{
		{"keystore", t.Keystore, string(t.KeystorePassword), t.KeystorePasswordFile, "cert", t.Cert},
		{"truststore", t.Truststore, string(t.TruststorePassword), t.TruststorePasswordFile, "ca", t.CA},
	} {
		at := path + "." + s.key
		c.check(s.file == "" || s.pem == "", at, "keep one", "replaces %s, which is also set", s.pemKey)
		c.check(s.password == "" || s.passwordFile == "", at, "keep one", "has both a password and a password file")
		c.check(s.file != "" || s.password+s.passwordFile == "", at, "name the PKCS#12 file", "has only a password")
		c.check(s.file == "" || t.Mode != TLSDisabled, path+".mode", "use verify-identity, or drop "+s.key,
			"is disabled but certificates are given")
	}
}
