package publisher_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/testkit/sandbox"
)

// guarded is a broker with a listener for each way to come in.
type guarded struct {
	*sandbox.Kafka
	ca, other *sandbox.Authority
	client    sandbox.Certificate
	topic     string
}

const password = "right,=pass"

func runGuarded(t *testing.T) *guarded {
	t.Helper()
	ca, other := sandbox.NewAuthority(t, "ours"), sandbox.NewAuthority(t, "theirs")
	server, expired, elsewhere := ca.Issue(sandbox.CertificateOptions{Name: "broker"}), ca.Issue(sandbox.CertificateOptions{Name: "broker", Expired: true}),
		ca.Issue(sandbox.CertificateOptions{Name: "broker", Hosts: []string{"kafka.example"}})
	users := map[string]string{"relay": password}
	all := []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"}
	g := &guarded{ca: ca, other: other, client: ca.Issue(sandbox.CertificateOptions{Name: "relay"})}
	g.Kafka = sandbox.RunKafka(t, sandbox.KafkaOptions{Listeners: map[string]sandbox.KafkaListener{
		"TLS": {Certificate: &server}, "EXPIRED": {Certificate: &expired}, "ELSEWHERE": {Certificate: &elsewhere},
		"MUTUAL": {Certificate: &server, ClientCA: ca.CAFile()},
		"BOTH":   {Certificate: &server, Mechanisms: all, Users: users},
		"LOGIN":  {Mechanisms: all, Users: users},
		"SCRAM":  {Mechanisms: []string{"SCRAM-SHA-512"}},
		"SHORT":  {Mechanisms: all, Users: users, Reauthenticate: 2 * time.Second},
		// A login is renewed in the last twentieth of its lifetime, which must outlast a stall of the machine.
		"RENEW": {Mechanisms: all, Users: users, Reauthenticate: 15 * time.Second},
	}})
	if err := g.SetUser(context.Background(), "relay", password); err != nil {
		t.Fatal(err)
	}
	g.topic = g.NewTopic(t, 1, nil)
	return g
}

// trusting is a configuration that verifies all, with a certificate of the client if there is one.
func trusting(t *testing.T, ca *sandbox.Authority, own *sandbox.Certificate) func(string) (*tls.Config, error) {
	return func(string) (*tls.Config, error) {
		c := ca.ClientConfig()
		if own != nil {
			pair, err := tls.LoadX509KeyPair(own.CertFile, own.KeyFile)
			if err != nil {
				return nil, err
			}
			c.Certificates = []tls.Certificate{pair}
		}
		return c, nil
	}
}

func login(mechanism, user, secret string) conn.SASL {
	return conn.SASL{
		Mechanism: mechanism, User: user, Secret: func(context.Context) (string, error) { return secret, nil },
	}
}

// TestARealBrokerThatDemandsCertificatesAndLogins has one broker for all of them.
//
//tier:long
func TestARealBrokerThatDemandsCertificatesAndLogins(t *testing.T) {
	t.Parallel()
	g := runGuarded(t)
	t.Run("ways in", func(t *testing.T) { waysIn(t, g) })
	t.Run("a password is changed while the relay runs", func(t *testing.T) { changedPassword(t, g) })
	t.Run("a token is renewed on a long connection", func(t *testing.T) { renewedToken(t, g) })
	t.Run("certificates are renewed while the relay runs", func(t *testing.T) { renewedCertificate(t, g) })
}

// waysIn: each way in works against a real broker, and each wrong one is told in one sentence with what to do.
func waysIn(t *testing.T, g *guarded) {
	t.Parallel()
	mine, theirs := trusting(t, g.ca, nil), trusting(t, g.other, nil)
	foreign := g.other.Issue(sandbox.CertificateOptions{Name: "relay"})
	token := sandbox.UnsecuredToken("relay", time.Now().Add(time.Hour))
	old := sandbox.UnsecuredToken("relay", time.Now().Add(-10*time.Minute))
	broken := func(context.Context) (string, error) {
		return "", errors.New("running the password command vault: exit status 2")
	}
	const untrusted = "the Kafka broker at ADDR refuses the client's certificate (ALERT); check that the server " +
		"trusts the authority that signed kafka.tls.cert, and that the certificate allows client authentication and " +
		"has not expired"
	for name, c := range map[string]struct {
		listener string
		tls      func(string) (*tls.Config, error)
		sasl     conn.SASL
		dial     func(ctx context.Context, network, address string) (net.Conn, error)
		want     string // empty: it publishes
	}{
		"plain text":              {listener: "CLIENT"},
		"TLS":                     {listener: "TLS", tls: mine},
		"TLS that verifies names": {listener: "TLS", tls: mine},
		"TLS without a look":      {listener: "EXPIRED", tls: secured(&tls.Config{InsecureSkipVerify: true})},
		"client certificate":      {listener: "MUTUAL", tls: trusting(t, g.ca, &g.client)},
		"PLAIN":                   {listener: "LOGIN", sasl: login("plain", "relay", password)},
		"SCRAM-SHA-256":           {listener: "LOGIN", sasl: login("scram-sha-256", "relay", password)},
		"SCRAM-SHA-512":           {listener: "LOGIN", sasl: login("scram-sha-512", "relay", password)},
		"OAUTHBEARER":             {listener: "LOGIN", sasl: login("oauthbearer", "", token)},
		"PLAIN over TLS":          {listener: "BOTH", tls: mine, sasl: login("plain", "relay", password)},
		"SCRAM over TLS":          {listener: "BOTH", tls: mine, sasl: login("scram-sha-512", "relay", password)},
		"OAUTHBEARER over TLS":    {listener: "BOTH", tls: mine, sasl: login("oauthbearer", "", token)},

		"unknown authority": {listener: "TLS", tls: theirs,
			want: "the certificate of the Kafka broker at ADDR is signed by an authority that is not trusted (CN=ours); " +
				"set kafka.tls.ca to the PEM file of the authority that signed it, or add that authority to the present file"},
		"wrong host name": {listener: "ELSEWHERE", tls: mine,
			want: "the certificate of the Kafka broker at ADDR is not for the host 127.0.0.1 but for kafka.example; use one " +
				"of the certificate's host names in kafka.brokers and the brokers' advertised.listeners, have the certificate " +
				"issued for this host, or set kafka.tls.mode to verify-ca, which does not check host names"},
		"expired certificate": {listener: "EXPIRED", tls: mine,
			want: "the certificate of the Kafka broker at ADDR has expired at TIME; have the server's certificate renewed, or correct the clock of this host"},
		"no client certificate": {listener: "MUTUAL", tls: mine,
			want: "the Kafka broker at ADDR requires a client certificate; set kafka.tls.cert and kafka.tls.key"},
		"a client certificate that the broker does not trust": {listener: "MUTUAL", tls: trusting(t, g.ca, &foreign),
			want: untrusted},
		"the broker hangs up before the first request": {listener: "MUTUAL", tls: trusting(t, g.ca, &foreign),
			dial: sandbox.DialSlowWriter, want: untrusted},
		"plain text to a port with TLS": {listener: "TLS",
			want: "the Kafka broker at ADDR uses TLS on this port but kafka.tls.mode is disabled; " +
				"set kafka.tls.mode to verify-identity, or use its port without TLS"},
		"TLS to a port without": {listener: "CLIENT", tls: mine,
			want: "the Kafka broker at ADDR does not use TLS on this port, but kafka.tls.mode requires it; " +
				"use its TLS port, or set kafka.tls.mode to disabled"},
		"TLS and a login to a port with a login alone": {listener: "LOGIN", tls: mine, sasl: login("plain", "relay", password),
			want: "the Kafka broker at ADDR does not use TLS on this port, but kafka.tls.mode requires it; " +
				"use its TLS port, or set kafka.tls.mode to disabled"},
		"wrong password of PLAIN": {listener: "LOGIN", sasl: login("plain", "relay", "wrong"),
			want: `the Kafka broker at ADDR refuses to authenticate user "relay" with plain: Authentication failed: Invalid ` +
				`username or password; check kafka.sasl.user and kafka.sasl.password, and that the user exists for this mechanism`},
		"wrong password of SCRAM": {listener: "LOGIN", sasl: login("scram-sha-256", "relay", "wrong"),
			want: `the Kafka broker at ADDR refuses to authenticate user "relay" with scram-sha-256: Authentication failed ` +
				`during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-256; check kafka.sasl.user and ` +
				`kafka.sasl.password, and that the user exists for this mechanism`},
		"unknown user": {listener: "LOGIN", sasl: login("scram-sha-512", "nobody", password),
			want: `the Kafka broker at ADDR refuses to authenticate user "nobody" with scram-sha-512: Authentication failed ` +
				`during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512; check kafka.sasl.user and ` +
				`kafka.sasl.password, and that the user exists for this mechanism`},
		"wrong mechanism": {listener: "SCRAM", sasl: login("plain", "relay", password),
			want: "the Kafka broker at ADDR does not offer the mechanism plain on this port; " +
				"set kafka.sasl.mechanism to one that the broker offers: scram-sha-512"},
		"a login where none is taken": {listener: "CLIENT", sasl: login("plain", "relay", password),
			want: "the Kafka broker at ADDR does not use SASL on this port; use its SASL port, or remove kafka.sasl"},
		"no login where one is demanded": {listener: "LOGIN",
			want: "the Kafka broker at ADDR requires a login on this port, or closed the connection for another reason; " +
				"set kafka.sasl, or see the broker's log"},
		"expired token": {listener: "LOGIN", sasl: login("oauthbearer", "", old),
			want: `the Kafka broker at ADDR refuses the token of kafka.sasl, which has expired at TIME: ` +
				`{"status":"invalid_token"}; check the token's source`},
		"something that is no token": {listener: "LOGIN", sasl: login("oauthbearer", "", "nonsense"),
			want: `the Kafka broker at ADDR refuses the token of kafka.sasl: {"status":"invalid_token"}; ` +
				`check the token's source`},
		"a secret that cannot be had": {listener: "LOGIN", sasl: conn.SASL{Mechanism: "plain", User: "relay", Secret: broken},
			want: "connecting to the Kafka broker at ADDR: the secret cannot be read: running the password command vault: exit status 2; check kafka.sasl.password_file and kafka.sasl.password_command"},
		"a file that cannot be read": {listener: "TLS", tls: func(string) (*tls.Config, error) { _, err := os.ReadFile("/no/such/file"); return nil, err },
			want: "connecting to the Kafka broker at ADDR: a TLS file cannot be read: open /no/such/file: no such file or directory; check kafka.tls"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addrs := g.ListenerAddrs(c.listener)
			if c.listener == "CLIENT" {
				addrs = g.Addrs()
			}
			change := func(o *setup) { o.TLS, o.SASL, o.Dialer = c.tls, c.sasl, c.dial }
			if c.want == "" {
				h := start(t, addrs, change)
				h.publish(g.topic, 1, 10)
				h.p.Flush()
				h.awaitAcked(10, time.Minute)
				return
			}
			changed := setup{Brokers: addrs}
			change(&changed)
			o := changed.Options
			in, err := publisher.Inspect(t.Context(), o, nil)
			said := publisher.Explain(o, addrs[0], err)
			if in.Seeds[0].Err != nil {
				said = publisher.Explain(o, addrs[0], in.Seeds[0].Err)
			}
			same(t, "the look at the cluster", said, c.want, addrs[0])
			h := start(t, addrs, change)
			h.publish(g.topic, 1, 1)
			s := h.awaitStats("a reason", time.Minute, func(s publisher.State) bool { return s.Unreachable != nil })
			same(t, "the publisher", s.Unreachable.Error(), c.want, addrs[0])
			if h.ackedCount() != 0 {
				t.Error("it publishes")
			}
		})
	}
}

// same compares a sentence with the wanted one, in which ADDR, TIME and ALERT stand for what differs.
func same(t *testing.T, who, said, want, addr string) {
	t.Helper()
	rest, ok := said, true
	for i, part := range strings.FieldsFunc(strings.NewReplacer("ADDR", addr, "TIME", "\x00", "ALERT", "\x00").Replace(want), func(r rune) bool { return r == 0 }) {
		at := strings.Index(rest, part)
		ok = ok && at >= 0 && (i > 0 || at == 0)
		rest = rest[max(at, 0)+min(len(part), len(rest)-max(at, 0)):]
	}
	if !ok || rest != "" {
		t.Errorf("%s says\n%s\nand not\n%s", who, said, want)
	}
}

// changedPassword: a password that is changed at the broker and then in its file is taken without a restart, on connections that were in use, too.
func changedPassword(t *testing.T, g *guarded) {
	t.Parallel()
	if err := g.SetUser(context.Background(), "changing", password); err != nil {
		t.Fatal(err)
	}
	topic := g.NewTopic(t, 1, nil)
	var secret atomic.Value
	secret.Store(password)
	h := start(t, g.ListenerAddrs("SHORT"), func(o *setup) {
		o.SASL = conn.SASL{
			Mechanism: "scram-sha-256", User: "changing",
			Secret: func(context.Context) (string, error) { return secret.Load().(string), nil },
		}
	})
	h.publish(topic, 1, 10)
	h.p.Flush()
	h.awaitAcked(10, time.Minute)
	if err := g.SetUser(context.Background(), "changing", "another"); err != nil {
		t.Fatal(err)
	}
	n, changed := 10, time.Now()
	ended := func(s publisher.State) bool {
		return s.LastErrorAt.After(changed) && strings.Contains(s.LastError.Error(), "refuses to authenticate")
	}
	for !ended(h.p.State()) { // until the login on the old connection has ended
		h.publish(topic, 1, 1)
		h.p.Flush()
		n++
		time.Sleep(50 * time.Millisecond)
		if time.Since(changed) > time.Minute {
			t.Fatal("the login never ends")
		}
	}
	secret.Store("another")
	h.awaitAcked(n, time.Minute)
	h.drain(time.Minute)
	h.stop()
	h.brokers = g.Addrs()
	h.verify(topic)
}

// renewedToken: a token is short-lived, and the connection goes on with the next one.
func renewedToken(t *testing.T, g *guarded) {
	t.Parallel()
	var asked atomic.Int64
	h := start(t, g.ListenerAddrs("RENEW"), func(o *setup) {
		o.SASL = conn.SASL{Mechanism: "oauthbearer", Secret: func(context.Context) (string, error) {
			asked.Add(1)
			return sandbox.UnsecuredToken("relay", time.Now().Add(16*time.Second)), nil
		}}
	})
	h.publish(g.topic, 1, 1)
	h.p.Flush()
	h.awaitAcked(1, time.Minute)
	for n, first := 1, asked.Load(); asked.Load() < first+2; n++ {
		h.publish(g.topic, 1, 1)
		h.p.Flush()
		h.awaitAcked(n+1, time.Minute)
		time.Sleep(20 * time.Millisecond)
	}
	if err := h.p.State().LastError; err != nil {
		t.Errorf("the renewal is felt: %v", err)
	}
}

// renewedCertificate: certificates are renewed in their files, and the next connection takes the new ones.
func renewedCertificate(t *testing.T, g *guarded) {
	t.Parallel()
	expired := g.ca.Issue(sandbox.CertificateOptions{Name: "relay", Expired: true})
	var own atomic.Pointer[sandbox.Certificate]
	own.Store(&expired)
	h := start(t, g.ListenerAddrs("MUTUAL"), func(o *setup) {
		o.TLS = func(host string) (*tls.Config, error) { return trusting(t, g.ca, own.Load())(host) }
	})
	h.publish(g.topic, 1, 10)
	h.p.Flush()
	h.awaitStats("the refusal", time.Minute, func(s publisher.State) bool {
		const expired = "refuses the client's certificate, which has expired at 2"
		return s.LastError != nil && strings.Contains(s.LastError.Error(), expired)
	})
	own.Store(&g.client)
	h.awaitAcked(10, time.Minute)
}

// A wrong port can be anything: its first bytes are no length to make room for.
func TestAnAnswerOfAnotherProtocolIsNamed(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() { // ends with the listener
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
			defer c.Close()
		}
	}()
	o := publisher.Options{Brokers: []string{l.Addr().String()}}
	in, _ := publisher.Inspect(t.Context(), o, nil)
	want := "the server at ADDR is not a Kafka broker: it responded with HTTP; correct kafka.brokers"
	same(t, "the look at the cluster", in.Seeds[0].Err.Error(), want, l.Addr().String())
}
