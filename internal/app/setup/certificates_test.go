package setup

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"software.sslmate.com/src/go-pkcs12"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

func expiringIn(sections SectionCertificates) string {
	var found []string
	for section, certificates := range sections {
		for _, c := range certificates {
			if c.Expiring(time.Now()) {
				found = append(found, section+":"+c.Role)
			}
		}
	}
	slices.Sort(found)
	return strings.Join(found, " ")
}

func loadPair(t *testing.T, c sandbox.Certificate) tls.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
	sandbox.Require(t, err)
	return pair
}

func TestOnlySectionsInUseHaveCertificates(t *testing.T) {
	own := sandbox.NewAuthority(t, "ca").Issue(sandbox.CertificateOptions{Name: "relay", Expiring: true})
	pem := config.TLS{Mode: config.TLSRequired, Cert: own.CertFile, Key: own.KeyFile}
	pair, keystore := loadPair(t, own), filepath.Join(t.TempDir(), "relay.p12")
	data, err := pkcs12.Modern.Encode(pair.PrivateKey, pair.Leaf, []*x509.Certificate{}, "")
	sandbox.Require(t, err)
	sandbox.Require(t, os.WriteFile(keystore, data, 0o600))

	for i, c := range []struct {
		change func(*config.Config)
		want   string
	}{
		{func(*config.Config) {}, ""},
		{func(c *config.Config) { c.Source.TLS = pem }, "source:own"},
		{func(c *config.Config) { c.Kafka.TLS = config.TLS{Mode: config.TLSRequired, Keystore: keystore} }, "kafka:own"},
		{func(c *config.Config) { c.Kafka.TLS = config.TLS{Mode: config.TLSPreferred, Keystore: keystore} }, ""},
		{func(c *config.Config) { c.HTTP.TLS = config.HTTPTLS{Cert: own.CertFile, Key: own.KeyFile} }, "http:own"},
		{func(c *config.Config) { c.SchemaRegistry.TLS = pem }, ""},
		{func(c *config.Config) { c.Checkpoint.Store, c.Checkpoint.TLS = config.StoreMySQL, pem }, ""},
		{func(c *config.Config) {
			c.Checkpoint.Store, c.Checkpoint.TLS, c.Checkpoint.Addresses = config.StoreMySQL, pem, []string{"store:3306"}
		}, "checkpoint:own"},
	} {
		cfg := config.Default()
		c.change(cfg)
		if got := expiringIn(Certificates(cfg, nil)); got != c.want {
			t.Errorf("case %d warns of %q, want %q", i, got, c.want)
		}
	}
}

func TestAHalfFinishedRenewalKeepsTheWarning(t *testing.T) {
	ca := sandbox.NewAuthority(t, "ca")
	own, renewed := ca.Issue(sandbox.CertificateOptions{Expiring: true}), ca.Issue(sandbox.CertificateOptions{})
	cfg := config.Default()
	cfg.Source.TLS.Cert, cfg.Source.TLS.Key = own.CertFile, own.KeyFile
	found := Certificates(cfg, nil)

	sandbox.Require(t, os.Rename(renewed.CertFile, own.CertFile))
	if found = Certificates(cfg, found); expiringIn(found) != "source:own" {
		t.Errorf("before the key is replaced, the warnings are %q", expiringIn(found))
	}
	sandbox.Require(t, os.Rename(renewed.KeyFile, own.KeyFile))
	if found = Certificates(cfg, found); expiringIn(found) != "" {
		t.Errorf("after the renewal, the warnings are %q", expiringIn(found))
	}
}

// The broker's certificate had expired before the process started, so no handshake has ever succeeded.
func TestARefreshFindsAnExpiredBrokerAndAnExpiringRegistry(t *testing.T) {
	ca := sandbox.NewAuthority(t, "ca")
	serve := func(o sandbox.CertificateOptions) *httptest.Server {
		server := httptest.NewUnstartedServer(http.NotFoundHandler())
		server.TLS = &tls.Config{Certificates: []tls.Certificate{loadPair(t, ca.Issue(o))}}
		server.StartTLS()
		t.Cleanup(server.Close)
		return server
	}
	cfg := config.Default()
	cfg.Tables = []config.Table{{Topic: "orders"}}
	cfg.Tables[0].Schema.Format = "avro"
	cfg.SchemaRegistry.URL, cfg.SchemaRegistry.TLS.CA = serve(sandbox.CertificateOptions{Expiring: true}).URL, ca.CAFile()
	broker := serve(sandbox.CertificateOptions{Expired: true})
	cfg.Kafka.Brokers = []string{broker.Listener.Addr().String()}
	cfg.Kafka.TLS = config.TLS{Mode: config.TLSVerifyIdentity, CA: ca.CAFile()}

	RefreshCertificates(t.Context(), []*config.Config{cfg})
	if got := expiringIn(Certificates(cfg, nil)); got != "kafka:server schema_registry:server" {
		t.Errorf("the warnings are %q", got)
	}
}

func TestTheCheckpointStoreRecordsItsServerUnderItsOwnSection(t *testing.T) {
	ca := sandbox.NewAuthority(t, "ca")
	chain := []*x509.Certificate{loadPair(t, ca.Issue(sandbox.CertificateOptions{Expiring: true})).Leaf}
	verified := config.TLS{Mode: config.TLSVerifyIdentity, CA: ca.CAFile()}
	for want, addresses := range map[string][]string{"source:server": nil, "checkpoint:server": {"db:3307"}} {
		cfg := config.Default()
		cfg.Source.Addresses, cfg.Source.TLS = []string{t.Name() + want}, verified
		cfg.Checkpoint.Store, cfg.Checkpoint.Addresses, cfg.Checkpoint.TLS = config.StoreMySQL, addresses, verified

		c, err := MySQLOptions(cfg).TLS("db")
		sandbox.Require(t, err)
		sandbox.Require(t, c.VerifyConnection(tls.ConnectionState{PeerCertificates: chain}))
		if got := expiringIn(Certificates(cfg, nil)); got != want {
			t.Errorf("the warnings are %q, want %q", got, want)
		}
	}
}
