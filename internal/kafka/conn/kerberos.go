package conn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"

	"github.com/IBM/sarama"

	"outbox-relay/internal/kafka/kerberos"
)

const gssapi = "gssapi"

func (s SASL) kerberos() kerberos.Settings {
	return kerberos.Settings{Principal: s.User, Keytab: s.Keytab, Service: s.ServiceName, Config: s.KerberosConfig}
}

// applyKerberos makes sarama log in with cached tickets. It gets an empty krb5.conf, so it cannot contact a KDC.
func (s SASL) applyKerberos(c *sarama.Config) error {
	settings := s.kerberos()
	tickets, err := kerberos.For(settings)
	if err != nil {
		return err
	}

	const unused = "-" // sarama requires these names, but takes them from the cache and from BuildSpn
	sasl := &c.Net.SASL
	sasl.Enable = true
	sasl.Version = sarama.SASLHandshakeV1
	sasl.Mechanism = sarama.SASLTypeGSSAPI
	sasl.GSSAPI = sarama.GSSAPIConfig{
		AuthType: sarama.KRB5_CCACHE_AUTH, CCachePath: tickets.CachePath(), KerberosConfigPath: os.DevNull,
		Username: unused, Realm: unused, ServiceName: unused,
		BuildSpn: func(_, host string) string { return settings.ServicePrincipal(host) },
	}
	return nil
}

// ticketFor returns the function that puts a host's ticket into the cache, or nil for another mechanism.
func (s SASL) ticketFor(host string) func() error {
	if s.Mechanism != gssapi {
		return nil
	}
	return func() error {
		tickets, err := kerberos.For(s.kerberos())
		if err != nil {
			return err
		}
		return tickets.Ensure(host)
	}
}

// beginsKerberosLogin reports whether a write is a SaslHandshake request for GSSAPI. sarama has no hook before a login,
// but sends this request before the first one and before each renewal.
func beginsKerberosLogin(b []byte) bool {
	const handshakeCall = 17
	return bytes.HasSuffix(b, []byte("\x00\x06GSSAPI")) &&
		int(binary.BigEndian.Uint32(b)) == len(b)-callAt &&
		binary.BigEndian.Uint16(b[callAt:]) == handshakeCall
}

func lacksTicket(err error) bool { return errors.As(err, new(*kerberos.Error)) }

// awaitsTicket reports whether the KDC may still respond, as when the first of several is down.
func awaitsTicket(err error) bool {
	e, ok := errors.AsType[*kerberos.Error](err)
	return ok && e.Pending
}
