package conn

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kerberos"
)

const oauthBearer = "oauthbearer"

// SASL says how to authenticate to brokers.
type SASL struct {
	// Mechanism is plain, scram-sha-256, scram-sha-512, oauthbearer or gssapi; "" is off.
	Mechanism string
	User      string
	// Secret returns the password, or the token for oauthbearer. It is called at each connect, so a changed secret needs
	// no restart. It must end when ctx does.
	Secret func(ctx context.Context) (string, error)
	// SecretKey is the setting that errors name for a refused password; empty means kafka.sasl.password.
	SecretKey string
	// Extensions are sent with an oauthbearer token.
	Extensions map[string]string
	// OnRefused is called when a broker rejects the login, so that a cached token can be dropped. It may be nil, and
	// must not block.
	OnRefused func()

	// Keytab is the file with the keys of User, a Kerberos principal. gssapi needs it in place of Secret.
	Keytab string
	// ServiceName is the first part of the brokers' Kerberos principals; empty means kafka.
	ServiceName string
	// KerberosConfig is the path of krb5.conf; empty means $KRB5_CONFIG, or else /etc/krb5.conf.
	KerberosConfig string
}

// Validate names what is missing or unknown.
func (s SASL) Validate() error {
	switch s.Mechanism {
	case "":
		return nil
	case "plain", "scram-sha-256", "scram-sha-512":
		if s.User == "" {
			return fmt.Errorf("kafka: SASL %s needs a user", s.Mechanism)
		}
	case gssapi:
		if s.User == "" || s.Keytab == "" {
			return errors.New("kafka: SASL gssapi needs a user and a keytab")
		}
		return nil
	case oauthBearer:
	default:
		return fmt.Errorf("kafka: SASL mechanism %q is not one of plain, scram-sha-256, scram-sha-512, oauthbearer, gssapi",
			s.Mechanism)
	}
	if s.Secret == nil {
		return fmt.Errorf("kafka: SASL %s needs a secret", s.Mechanism)
	}
	return nil
}

// apply reads the secret and sets it in c.
func (s SASL) apply(ctx context.Context, c *sarama.Config) error {
	if s.Mechanism == "" {
		return nil
	}
	if s.Mechanism == gssapi {
		return s.applyKerberos(c)
	}

	secret, err := s.Secret(ctx)
	if err != nil {
		return err
	}
	if secret == "" {
		return errors.New("the secret is empty")
	}
	sasl := &c.Net.SASL
	sasl.Enable = true
	sasl.Handshake = true
	sasl.Version = sarama.SASLHandshakeV1
	sasl.User, sasl.Password = s.User, secret
	switch s.Mechanism {
	case "plain":
		sasl.Mechanism = sarama.SASLTypePlaintext
	case oauthBearer:
		sasl.Mechanism = sarama.SASLTypeOAuth
		sasl.TokenProvider = newToken(ctx, s, secret)
	case "scram-sha-256":
		sasl.Mechanism = sarama.SASLTypeSCRAMSHA256
		sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return newSCRAM256() }
	case "scram-sha-512":
		sasl.Mechanism = sarama.SASLTypeSCRAMSHA512
		sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return newSCRAM512() }
	}
	return nil
}

// refused tells the source of the credentials that a broker has rejected them.
func (s SASL) refused() {
	if s.OnRefused != nil {
		s.OnRefused()
	}
	if s.Mechanism != gssapi {
		return
	}
	if tickets, err := kerberos.For(s.kerberos()); err == nil {
		tickets.Refused()
	}
}

// token returns the secret that was read for the connection, and reads it again for the repeated authentications of a
// long one.
type token struct {
	ctx   context.Context
	sasl  SASL
	first atomic.Pointer[string]
	last  atomic.Pointer[string]
}

func newToken(ctx context.Context, s SASL, first string) *token {
	t := &token{ctx: ctx, sasl: s}
	t.first.Store(&first)
	return t
}

// Token implements sarama.AccessTokenProvider.
func (t *token) Token() (*sarama.AccessToken, error) {
	if s := t.first.Swap(nil); s != nil {
		t.last.Store(s)
		return &sarama.AccessToken{Token: *s, Extensions: t.sasl.Extensions}, nil
	}
	s, err := t.sasl.Secret(t.ctx)
	if err != nil {
		return nil, err
	}
	t.last.Store(&s)
	return &sarama.AccessToken{Token: s, Extensions: t.sasl.Extensions}, nil
}
