package config_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"testing"

	"software.sslmate.com/src/go-pkcs12"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

func TestKeyStoreMayBeginWithAnotherCertificate(t *testing.T) {
	t.Parallel()
	issue := func(name string) tls.Certificate {
		issued := sandbox.NewAuthority(t, name).Issue(sandbox.CertificateOptions{Name: "relay"})
		pair, err := tls.LoadX509KeyPair(issued.CertFile, issued.KeyFile)
		sandbox.Require(t, err)
		return pair
	}
	own, other := issue("ours"), issue("theirs")
	keys, err := pkcs12.Modern.Encode(own.PrivateKey, other.Leaf, []*x509.Certificate{own.Leaf}, "")
	sandbox.Require(t, err)
	trusted, err := pkcs12.Passwordless.EncodeTrustStore([]*x509.Certificate{other.Leaf}, "")
	sandbox.Require(t, err)
	settings := config.TLS{Keystore: write(t, string(keys))}
	got, err := settings.Config("db1")
	if err != nil || !got.Certificates[0].Leaf.Equal(own.Leaf) {
		t.Errorf("the client's certificate is not the one of its key: %v", err)
	}
	settings.Truststore, settings.TruststorePassword = write(t, string(trusted)), "changeit"
	if _, err := settings.Config("db1"); err != nil {
		t.Errorf("a trust store without a MAC is refused: %v", err)
	}
}

func TestCertificateFilesHaveASizeLimit(t *testing.T) {
	t.Parallel()
	small, large := write(t, "x"), write(t, "")
	sandbox.Require(t, os.Truncate(large, 4<<20+1))
	for _, settings := range []config.TLS{{CA: large}, {Cert: large, Key: small}, {Cert: small, Key: large}} {
		if _, err := settings.Config("db1"); !strings.Contains(fmt.Sprint(err), "larger than the limit of 4 MiB") {
			t.Errorf("%+v: %v", settings, err)
		}
	}
}

func TestFilesSavedOnWindowsAreRead(t *testing.T) {
	t.Parallel()
	issued := sandbox.NewAuthority(t, "ours").Issue(sandbox.CertificateOptions{Name: "relay"})
	marked := func(path string) string {
		text, err := os.ReadFile(path)
		sandbox.Require(t, err)
		return write(t, "\ufeff"+string(text))
	}
	settings := config.TLS{CA: marked(issued.CertFile), Cert: marked(issued.CertFile), Key: marked(issued.KeyFile)}
	if _, err := settings.Config("db1"); err != nil {
		t.Error(err)
	}
	if got, err := (config.Secret{File: write(t, "\xff\xfep\x00w\x00\r\x00\n\x00")}).Read(t.Context()); got != "pw" {
		t.Errorf("the password is %q: %v", got, err)
	}
}

func TestUTF16WithoutAByteOrderMarkIsNamed(t *testing.T) {
	t.Parallel()
	file := write(t, "p\x00w\x00")
	errs := map[string]error{}
	_, errs["configuration"] = config.Load(config.Options{File: file})
	_, errs["password"] = config.Secret{File: file}.Read(t.Context())
	_, errs["token"] = config.HTTP{TokenFile: file}.Token()
	_, errs["CA"] = config.TLS{Mode: "verify-ca", CA: file}.Config("db")
	_, errs["certificate"] = config.TLS{Mode: "required", Cert: file, Key: file}.Config("db")
	for name, err := range errs {
		if err == nil || !strings.Contains(err.Error(), file+" is UTF-16 without a byte order mark") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
