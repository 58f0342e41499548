package kerberos

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/keytab"
)

const aes128, aes256, rc4 = 17, 18, 23

type key struct {
	name    string
	version uint8
	kind    int32
}

func keytabOf(t *testing.T, keys ...key) string {
	t.Helper()
	table := keytab.New()
	for _, k := range keys {
		if err := table.AddEntry(k.name, "A.TEST", "secret", time.Unix(1, 0), k.version, k.kind); err != nil {
			t.Fatal(err)
		}
	}
	raw, err := table.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func testSettings(t *testing.T) Settings {
	t.Helper()
	const config = "[libdefaults]\ndefault_realm = A.TEST\ndns_lookup_kdc = no\n[domain_realm]\n.b.test = B.TEST"
	dir := t.TempDir()
	return Settings{
		Principal: "relay",
		Keytab:    write(t, filepath.Join(dir, "keytab"), keytabOf(t, key{"relay", 1, aes256})),
		Config:    write(t, filepath.Join(dir, "krb5.conf"), config),
	}
}

func TestKeytabs(t *testing.T) {
	t.Parallel()
	old := key{"relay", 1, aes256}
	for name, c := range map[string]struct{ keytab, want string }{
		"appended to":       {keytabOf(t, old, key{"relay", 2, aes128}), "version 2, types [17 18 20 19]"},
		"shared":            {keytabOf(t, key{"other", 9, aes128}, old), "version 1, types [18 17 20 19]"},
		"another principal": {keytabOf(t, key{"relay/host", 1, aes256}), `only of ["relay/host@A.TEST"]`},
		"only RC4":          {keytabOf(t, key{"relay", 1, rc4}), "no AES key"},
		"half written":      {keytabOf(t, old)[:50], "or is incomplete; check"},
		"empty":             {"", "is not a keytab"},
		"base64":            {"BQIAAABH", "is not a keytab"},
	} {
		s := testSettings(t)
		write(t, s.Keytab, c.keytab)

		a, err := loadAccount(s)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("version %d, types %v", a.keys.Entries[0].KVNO, a.config.LibDefaults.DefaultTktEnctypeIDs)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTheRealmsOfAService(t *testing.T) {
	t.Parallel()
	s := testSettings(t)
	s.Principal = "relay@A.TEST"
	write(t, s.Config, "[libdefaults]\ndefault_realm = D\n[domain_realm]\n.b.test = B\nb.test = HOST\nc.b.test = C")
	a, err := loadAccount(s)
	if err != nil {
		t.Fatal(err)
	}

	for host, want := range map[string]string{
		"k.b.test":     "[B A.TEST]",
		"b.test":       "[HOST A.TEST]",
		"k.x.c.b.test": "[C A.TEST]",
		"k.ab.test":    "[A.TEST AB.TEST D]",
		"k.a.test":     "[A.TEST D]",
		"k":            "[A.TEST D]",
	} {
		if got := fmt.Sprint(a.realmsOf("kafka/" + host)); got != want {
			t.Errorf("%s: got %s, want %s", host, got, want)
		}
	}
}
