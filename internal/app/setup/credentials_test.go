package setup

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/app/authtoken"
	"outbox-relay/internal/testkit/fakemysql"
	"outbox-relay/internal/testkit/sandbox"
)

// dummyAWS leaves the SDK static credentials and nothing else to look up.
func dummyAWS(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	t.Setenv("AWS_ACCESS_KEY_ID", "DUMMY")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "dummy")
	t.Setenv("AWS_SESSION_TOKEN", strings.Repeat("dummy", 300))
}

// mockRDS asks for the cleartext password, as RDS does, while connect runs. It returns all that it received.
func mockRDS(t *testing.T, secure *tls.Config, connect func(address string)) (address, passwords string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	received := make(chan string)
	go func() { // ends with the listener
		var all strings.Builder
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			all.WriteString(fakemysql.AskForCleartext(c, secure))
		}
		received <- all.String()
	}()
	connect(l.Addr().String())
	l.Close()
	return l.Addr().String(), <-received
}

func TestEachRDSConnectionGetsItsOwnTokenOnlyOverTLS(t *testing.T) {
	dummyAWS(t)
	own := sandbox.NewAuthority(t, "ours").Issue(sandbox.CertificateOptions{Name: "mysql"})
	pair, err := tls.LoadX509KeyPair(own.CertFile, own.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	secure := &tls.Config{Certificates: []tls.Certificate{pair}}
	for _, mode := range []string{config.TLSRequired, config.TLSPreferred} {
		cfg := config.Default()
		s, k := &cfg.Source, &cfg.Checkpoint
		s.User, s.Auth, s.AWS.Region, s.TLS.Mode = "reader", config.AuthAWSIAM, "eu-west-1", mode
		k.User, k.Auth, k.AWS, k.TLS, k.Store = "writer", s.Auth, s.AWS, s.TLS, config.StoreMySQL
		login := Login(cfg)
		for _, kind := range []struct {
			user    string
			connect func(address string)
		}{
			{"reader", func(a string) { login.Address = a; _, err = binlog.Dial(t.Context(), login) }},
			{"reader", func(a string) { s.Addresses = []string{a}; _, err = ReadCheckpoint(t.Context(), cfg) }},
			{"writer", func(a string) { k.Addresses = []string{a}; _, err = ReadCheckpoint(t.Context(), cfg) }},
		} {
			for i, server := range []*tls.Config{secure, secure, nil} {
				key := fmt.Sprint("DUMMY", i)
				t.Setenv("AWS_ACCESS_KEY_ID", key)
				address, token := mockRDS(t, server, kind.connect)
				ok := token == ""
				if server != nil && mode == config.TLSRequired {
					ok = strings.HasPrefix(token, address) && strings.Contains(token, "DBUser="+kind.user) &&
						strings.Contains(token, key) && strings.Contains(token, "eu-west-1%2Frds-db") &&
						strings.Contains(token, "X-Amz-Signature=")
				}
				if !ok {
					t.Errorf("%s, %s, connection %d: the server received %q (%v)", mode, kind.user, i, token, err)
				}
			}
		}
	}
}

// bearerToken returns what a new connection would send to a broker. It opens none.
func bearerToken(t *testing.T, cfg *config.Config) (*sarama.Config, *sarama.AccessToken) {
	o := kafkaStoreOptions(cfg, nil).Conn
	c, err := o.Sarama(t.Context(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	token, err := c.Net.SASL.TokenProvider.Token()
	if err != nil {
		t.Fatal(err)
	}
	return c, token
}

func TestMSKTokenIsSignedForTheBrokersRegion(t *testing.T) {
	dummyAWS(t)
	cfg := config.Default()
	cfg.Kafka.Brokers = []string{"b-1.example.c2.kafka.eu-north-1.amazonaws.com:9098"}
	cfg.Kafka.SASL.Mechanism = config.MechanismMSKIAM
	c, token := bearerToken(t, cfg)
	signed, _ := base64.RawURLEncoding.DecodeString(token.Token)
	if c.Net.SASL.Mechanism != sarama.SASLTypeOAuth || !strings.Contains(string(signed), "eu-north-1%2Fkafka-cluster") {
		t.Errorf("%s with %s", c.Net.SASL.Mechanism, signed)
	}
}

func TestClientIDAndExtensionsReachTheConnection(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Kafka.ClientID = "billing"
	cfg.Kafka.SASL = config.SASL{
		Mechanism: "oauthbearer", Password: config.Secret{Value: "token"},
		OAuth: config.OAuth{Extensions: map[string]string{"pool": "a"}},
	}
	c, first := bearerToken(t, cfg)
	renewed, err := c.Net.SASL.TokenProvider.Token()
	if err != nil || c.ClientID != "billing" || first.Extensions["pool"] != "a" || renewed.Extensions["pool"] != "a" {
		t.Errorf("client %s sends %v, then %v (%v)", c.ClientID, first.Extensions, renewed, err)
	}
}

// MSK refuses to renew a login under another session name, and the SDK would make one up at each refresh.
func TestAWebIdentityKeepsItsSessionName(t *testing.T) {
	dummyAWS(t)
	var session atomic.Value
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		session.Store(r.FormValue("RoleSessionName"))
		w.WriteHeader(http.StatusForbidden)
	}))
	defer sts.Close()
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/relay")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", os.DevNull)
	for own, want := range map[string]string{"": "outbox-relay", "chosen": "chosen"} {
		t.Setenv("AWS_ROLE_SESSION_NAME", own)
		_, err := authtoken.NewAWS(config.AWS{Region: "eu-west-1"}).MSK(t.Context(), "127.0.0.1:9098")
		if got := session.Load(); got != want {
			t.Errorf("the session is called %v, want %s: %v", got, want, err)
		}
	}
}
