package kerberos

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestConfigurations(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "corp.conf"), "[libdefaults]\ndefault_realm = A\n[realms]\nA = {\nkdc = one\n}")
	write(t, filepath.Join(dir, "policies"), "[libdefaults]\ndns_lookup_kdc = False")
	write(t, filepath.Join(dir, "corp.conf.rpmsave"), "[realms]\nA = {\nkdc = stale\n}")

	// A | stands for a line end.
	for text, want := range map[string]string{
		"includedir $DIR/|[libdefaults]|dns_canonicalize_hostname = fallback": "default=A dns=false A[one:88]",
		"includedir $DIR|[libdefaults]|default_realm = B":                     "default=A dns=false A[one:88]",
		"[realms]|include $DIR/corp.conf|A = {|kdc = two:750|}":               "dns=true A[one:88 two:750]",
		"[realms]|A = {|auth_to_local_names = {|kdc = x|}|kdc = [::1]|}*":     "A[[::1]:88]",
		"[realms]|A =|{|# kdc = old|kdc = tcp/one ; the first|}":              "A[one:88]",
		"\ufeff[libdefaults]\r|unset =\r\tdefault_realm=\"A\"\r|":             "default=A dns=true",
		"[appdefaults]|default_realm = A":                                     "default= dns=true",
		"[realms]|A = {|kdc one":                                              ":3: expected name = value",
		"[realms]|A = { kdc = one }":                                          ":2: expected a new line after {",
		"includedir $DIR/none":                                                "none: no such file or directory",
		"include $SELF":                                                       "include each other",
	} {
		path := filepath.Join(t.TempDir(), "krb5.conf")
		write(t, path, strings.NewReplacer("|", "\n", "$DIR", dir, "$SELF", path).Replace(text))
		if got := describeConfig(path); !strings.HasSuffix(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func describeConfig(path string) string {
	c, err := loadConfig([]string{path})
	if err != nil {
		return err.Error()
	}

	text := fmt.Sprintf("default=%s dns=%v", c.LibDefaults.DefaultRealm, c.LibDefaults.DNSLookupKDC)
	for _, realm := range c.Realms {
		text += fmt.Sprintf(" %s%v", realm.Realm, realm.KDC)
	}
	return text
}
