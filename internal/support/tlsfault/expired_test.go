package tlsfault_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/support/tlsfault"
)

func TestAnExpiredClientCertificateIsCalledExpired(t *testing.T) {
	t.Parallel()
	year := func(n int) time.Time { return time.Date(n, 1, 2, 0, 0, 0, 0, time.UTC) }
	valid := func(from, to int) *tls.Config {
		leaf := &x509.Certificate{NotBefore: year(from), NotAfter: year(to)}
		return &tls.Config{Certificates: []tls.Certificate{{Leaf: leaf}}}
	}

	for _, c := range []struct {
		alert string
		own   *tls.Config
		want  string
	}{
		{"unknown certificate", valid(2000, 2001), "which has expired at 2001-01-02"},
		{"handshake failure", valid(2000, 2001), "which has expired at 2001-01-02"},
		{"bad certificate", valid(2998, 2999), "which is valid only from 2998-01-02"},
		{"protocol version not supported", valid(2000, 2001), "supports neither"},
		{"unknown certificate", valid(2000, 2999), "certificate (unknown certificate)"},
		{"certificate required", &tls.Config{}, "requires a client certificate"},
		{"certificate required", nil, "requires a client certificate"},
	} {
		err := &net.OpError{Op: "remote error", Err: errors.New("tls: " + c.alert)}
		if f, found := tlsfault.Find(err, "kafka.tls", "kafka.brokers", c.own); !found || !strings.Contains(f.What, c.want) {
			t.Errorf("%s: got %+v, want %q", c.alert, f, c.want)
		}
	}
}
