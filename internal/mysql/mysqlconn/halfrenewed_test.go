package mysqlconn_test

import (
	"crypto/tls"
	"strings"
	"testing"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

func TestACertificateThatWasReplacedBeforeItsKeyIsExplained(t *testing.T) {
	t.Parallel()
	ca := sandbox.NewAuthority(t, "ours")
	old, renewed := ca.Issue(sandbox.CertificateOptions{Name: "old"}), ca.Issue(sandbox.CertificateOptions{Name: "new"})
	login := mysqlconn.Login{Address: "127.0.0.1:1", TLS: func(string) (*tls.Config, error) {
		_, err := tls.LoadX509KeyPair(renewed.CertFile, old.KeyFile)
		return nil, err
	}}

	_, err := mysqlconn.Dial(t.Context(), login)
	if err == nil || !strings.Contains(err.Error(), "source.tls.cert and source.tls.key do not belong together") {
		t.Errorf("got %v", err)
	}
}
