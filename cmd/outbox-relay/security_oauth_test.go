package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"software.sslmate.com/src/go-pkcs12"

	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// TestOAuthLoginIsRenewed publishes through a listener that requires a client certificate and ends each session when
// its token expires.
//
//tier:long
func TestOAuthLoginIsRenewed(t *testing.T) {
	t.Parallel()
	const lifetime = 6 * time.Second
	ca := sandbox.NewAuthority(t, "ours")
	certificate := ca.Issue(sandbox.CertificateOptions{Name: "local", Hosts: []string{"127.0.0.1"}})
	pair, err := tls.LoadX509KeyPair(certificate.CertFile, certificate.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	keystore, err := pkcs12.Modern.Encode(pair.PrivateKey, pair.Leaf, nil, "hunter2")
	if err != nil {
		t.Fatal(err)
	}
	var issued atomic.Int64
	endpoint := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if id, secret, _ := r.BasicAuth(); id != "relay" || secret != "hunter2" {
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprint(w, `{"error": "invalid_client"}`)
			return
		}
		issued.Add(1)
		fmt.Fprintf(w, `{"access_token": %q}`, sandbox.UnsecuredToken("relay", time.Now().Add(lifetime)))
	}))
	endpoint.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	endpoint.StartTLS()
	t.Cleanup(endpoint.Close)
	k := sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{"OAUTH": {
		Certificate: &certificate, ClientCA: ca.CAFile(), Mechanisms: []string{"OAUTHBEARER"}, Reauthenticate: time.Hour,
	}}})
	m := sandbox.SharedMySQL(t)
	db, topic := m.NewDatabase(t), k.NewTopic(t, 1, nil)
	mysqlExec(t, m, "CREATE TABLE "+db+".events (id BIGINT PRIMARY KEY)")
	s := newSite(t, fmt.Sprintf(`source: {address: "mysql://relay:relay@%s", start: %q}
tables: [{table: %s.events, preset: none, topic: %s, key: "{id}", value: "{id}"}]
kafka:
  brokers: SASL_SSL://%s
  tls: {mode: verify-identity, ca: %s, keystore: client.p12, keystore_password: hunter2}
  sasl: {mechanism: OAUTHBEARER, token_ca: %[6]s, token_url: %q, user: relay, password_file: secret, extensions: {a: b}}
`, m.Addr(), query(t, m, "SELECT @@global.gtid_executed"), db, topic, k.ListenerAddrs("OAUTH")[0], ca.CAFile(),
		endpoint.URL))
	s.write("client.p12", string(keystore))
	s.write("secret", "hunter1")
	c := s.start("run", "--set", "http.address=127.0.0.1:0")
	mysqlExec(t, m, "INSERT INTO "+db+".events VALUES (0)")
	c.awaitLog("invalid_client")
	s.write("secret", "hunter2")

	// Each record triggers the next row, until one is written after the tokens of the first have expired.
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	began := time.Now()
	var first, written time.Time
	n := 0
	o := relaytest.ConsumeOptions{Brokers: k.Addrs(), Topics: []string{topic}, Follow: true}
	err = relaytest.Consume(ctx, o, func(record relaytest.Message) error {
		if string(record.Value) != fmt.Sprint(n) {
			return nil
		}
		if n++; n == 1 {
			first = time.Now()
		}
		if written.After(first.Add(lifetime)) {
			return relaytest.ErrStop
		}
		time.Sleep(50 * time.Millisecond)
		written = time.Now()
		return m.Exec(ctx, fmt.Sprintf("INSERT INTO %s.events VALUES (%d)", db, n))
	})
	tokens := issued.Load()
	t.Logf("%d records with %d tokens", n, tokens)
	if err != nil || ctx.Err() != nil || tokens < 2 || tokens > 2+int64(time.Since(began)/time.Second) {
		t.Errorf("%v\n%s", err, c.err.String())
	}
	if log := c.err.String(); strings.Contains(log, "hunter") || strings.Contains(log, "eyJ") {
		t.Errorf("a secret is in the log:\n%s", log)
	}
}
