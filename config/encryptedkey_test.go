package config_test

import (
	"encoding/pem"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAnEncryptedKeyIsCalledThat(t *testing.T) {
	issued := sandbox.NewAuthority(t, "ours").Issue(sandbox.CertificateOptions{Name: "relay"})
	for _, block := range []pem.Block{
		{Type: "ENCRYPTED PRIVATE KEY"}, {Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}},
	} {
		key := write(t, string(pem.EncodeToMemory(&block)))
		_, err := config.TLS{Mode: config.TLSRequired, Cert: issued.CertFile, Key: key}.Config("db")
		if err == nil || !strings.Contains(err.Error(), " is encrypted") || !strings.Contains(err.Error(), "keystore") {
			t.Errorf("%s: %v", block.Type, err)
		}
	}
}
