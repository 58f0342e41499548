package setup

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"

	"outbox-relay/config"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/support/certexpiry"
)

// presented holds a *certexpiry.Servers for each list of addresses. Sources with the same addresses share it, as they
// share some of their logins.
var presented sync.Map

func serversAt(addresses []string) *certexpiry.Servers {
	servers, _ := presented.LoadOrStore(strings.Join(addresses, ","), new(certexpiry.Servers))
	return servers.(*certexpiry.Servers)
}

// observedTLS returns t.Config, with handshakes that record the certificates of the service at addresses.
func observedTLS(t config.TLS, addresses ...string) func(host string) (*tls.Config, error) {
	return func(host string) (*tls.Config, error) {
		c, err := t.Config(host)
		if c != nil {
			serversAt(addresses).Observe(c, host)
		}
		return c, err
	}
}

// SectionCertificates lists certificates by the section of the configuration that uses them, such as kafka.
type SectionCertificates map[string][]certexpiry.Certificate

// Certificates returns the certificates that a relay depends on. It reads files but opens no connection, so it knows
// only the servers that this process has contacted. A section whose files cannot be read, as in the middle of a
// renewal, keeps its entry of previous, which may be nil.
func Certificates(cfg *config.Config, previous SectionCertificates) SectionCertificates {
	found := SectionCertificates{}
	add := func(section string, t config.TLS, addresses ...string) {
		if c, err := t.Config(""); err != nil {
			found[section] = previous[section]
		} else if c != nil {
			found[section] = serversAt(addresses).Certificates(c)
		}
	}

	add("source", cfg.Source.TLS, cfg.Source.Addresses...)
	add("http", config.TLS{Cert: cfg.HTTP.TLS.Cert, Key: cfg.HTTP.TLS.Key})
	if store := cfg.Checkpoint; store.Store == config.StoreMySQL && len(store.Addresses) > 0 {
		add("checkpoint", store.TLS, store.Addresses...)
	}
	if KafkaOptions(cfg).TLS != nil {
		add("kafka", cfg.Kafka.TLS, cfg.Kafka.Brokers...)
	}
	if r := cfg.SchemaRegistry; slices.ContainsFunc(cfg.Tables, HasSchema) {
		r.TLS.Mode = cmp.Or(r.TLS.Mode, config.TLSVerifyIdentity)
		add("schema_registry", r.TLS, r.URL)
	}
	return found
}

// RefreshCertificates connects to the brokers and the Schema Registry that the sources share, so that Certificates
// knows what they present now. A connection to a broker can otherwise last for weeks. MySQL is left alone: the relay
// logs in there regularly, and each failed handshake would count towards max_connect_errors.
func RefreshCertificates(ctx context.Context, sources []*config.Config) {
	for _, cfg := range sources {
		if slices.ContainsFunc(cfg.Tables, HasSchema) && strings.HasPrefix(cfg.SchemaRegistry.URL, "https:") {
			_ = RegistryClient(cfg).Ping(ctx) // only the handshake matters
			break
		}
	}

	cfg := sources[0]
	if mode := cfg.Kafka.TLS.Mode; mode != config.TLSVerifyCA && mode != config.TLSVerifyIdentity {
		return
	}
	for address, err := range conn.VisitBrokers(ctx, KafkaConn(cfg), PermittedTopic(cfg)) {
		if refused, ok := errors.AsType[*tls.CertificateVerificationError](err); ok { // it may have expired already
			host, _, _ := net.SplitHostPort(address)
			serversAt(cfg.Kafka.Brokers).Record(host, refused.UnverifiedCertificates)
		}
	}
}
