package kerberos

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestTheResponsesOfARealKDC(t *testing.T) {
	t.Parallel()
	kdc := sandbox.RunKDC(t)
	request := func(name string, add []string, change ...string) string {
		s := Settings{Principal: name, Keytab: t.TempDir() + "/keytab", Config: kdc.Config}
		kdc.Admin(t, append(append([]string{"addprinc", "-randkey"}, add...), name)...)
		kdc.Admin(t, "ktadd", "-norandkey", "-k", s.Keytab, name)
		if change != nil {
			kdc.Admin(t, append(change, name)...)
		}

		a, err := loadAccount(s)
		sandbox.Require(t, err)
		if _, refusal := a.request(s.ServicePrincipal("127.0.0.1")); refusal != nil {
			t.Log(refusal)
			return refusal.Cause
		}
		return ""
	}

	noPreauth, newKey := []string{"-requires_preauth"}, []string{"cpw", "-randkey"}
	for name, c := range map[string]struct {
		add, change []string
		skew        time.Duration
		cause       string
	}{
		"sha2":              {add: []string{"-e", "aes256-cts-hmac-sha384-192:normal"}},
		"aes128":            {add: []string{"-e", "aes128-cts:normal"}},
		"no-preauth":        {add: noPreauth},
		"wrong":             {change: newKey, cause: CauseKey},
		"wrong-no-preauth":  {add: noPreauth, change: newKey, cause: CauseKey},
		"locked":            {change: []string{"modprinc", "-allow_tix"}, cause: CauseAccount},
		"deleted":           {change: []string{"delprinc"}, cause: CauseAccount},
		"slightly-ahead":    {skew: time.Minute},
		"behind":            {skew: -time.Hour, cause: CauseClock},
		"skewed-no-preauth": {add: noPreauth, skew: time.Hour, cause: CauseClock},
	} {
		kdc.Stop()
		kdc.Start(t, c.skew)
		if got := request(name, c.add, c.change...); got != c.cause {
			t.Errorf("%s: the cause is %q, want %q", name, got, c.cause)
		}
	}
}
