package kerberos

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jcmturner/gokrb5/v8/iana/errorcode"
	"github.com/jcmturner/gokrb5/v8/krberror"
)

// The values of Error.Cause.
const (
	CauseSetting = "setting"          // a file cannot be used
	CauseKDC     = "kdc"              // no KDC responds
	CauseKey     = "kerberos_key"     // the key is wrong; trying it again can lock the account
	CauseClock   = "kerberos_clock"   // the clocks differ too much
	CauseAccount = "kerberos_account" // the KDC refuses the principal for another reason
	CauseService = "kerberos_service" // the KDC has no ticket for one broker
)

// Error explains why there is no ticket. It contains no secret.
type Error struct {
	Cause        string
	What, Remedy string
	// Pending is set if the request goes on, and may still succeed.
	Pending bool
}

func (e *Error) Error() string { return e.What + "; " + e.Remedy }

func settingError(key, format string, args ...any) *Error {
	return &Error{Cause: CauseSetting, What: fmt.Sprintf(format, args...), Remedy: "check kafka.sasl.kerberos." + key}
}

func cacheError(err error) *Error {
	return &Error{
		Cause: CauseSetting, What: "the Kerberos tickets cannot be stored: " + err.Error(),
		Remedy: "check the limit on open files, and that /proc is mounted",
	}
}

func pendingError(s Settings) *Error {
	e := unreachableError(s, "it does not respond in time")
	e.Pending = true
	return e
}

func unreachableError(s Settings, why string) *Error {
	return &Error{
		Cause: CauseKDC, What: fmt.Sprintf("the Kerberos KDC for %s cannot be reached: %s", s.Principal, why),
		Remedy: "check that the KDC is running and accepts TCP connections, and check the realm's kdc in " +
			strings.Join(s.configPaths(), ", "),
	}
}

// networkNoise is what gokrb5 writes before the error of a dial.
var networkNoise = regexp.MustCompile(`error sending to a KDC: |error setting dial timeout on connection to \S+ `)

// explain classifies an error of the request for a service, or of the login. gokrb5 keeps the KDC's error code
// (https://www.rfc-editor.org/rfc/rfc4120#section-7.5.9) only as text.
func (a *account) explain(err error, service string) *Error {
	text := err.Error()
	failed, _ := errors.AsType[krberror.Krberror](err)
	hasCode := func(codes ...int32) bool {
		return slices.ContainsFunc(codes, func(code int32) bool { return strings.Contains(text, errorcode.Lookup(code)) })
	}
	after := func(prefix string) string {
		parts := strings.Split(text, prefix)
		return parts[len(parts)-1]
	}

	var e Error
	switch {
	case failed.RootCause == krberror.NetworkingError:
		return unreachableError(a.settings, networkNoise.ReplaceAllString(after("KDC via TCP: "), ""))

	case hasCode(errorcode.KRB_AP_ERR_SKEW, errorcode.KDC_ERR_NEVER_VALID), strings.Contains(text, "clock skew"):
		e.Cause = CauseClock
		e.What = "the clocks of this host and of the Kerberos KDC differ too much"
		e.Remedy = "synchronize the clocks; the usual limit is 5 minutes"

	case service != everyService:
		e.Cause = CauseService
		e.What = fmt.Sprintf("the Kerberos KDC has no ticket for %s: %s", service, after("KRB Error: "))
		e.Remedy = "check kafka.sasl.kerberos.service_name, and use the host names of the brokers' principals in " +
			"kafka.brokers and advertised.listeners; if they are in another realm, name it under [domain_realm]"

	// Without preauthentication the KDC responds to anyone, and a wrong key fails to decrypt the response.
	case hasCode(errorcode.KDC_ERR_PREAUTH_FAILED, errorcode.KRB_AP_ERR_BAD_INTEGRITY),
		failed.RootCause == krberror.DecryptingError:
		e.Cause = CauseKey
		e.What = fmt.Sprintf("the keytab %s has a wrong or outdated key of %s (version %d)",
			a.settings.Keytab, a.principal(), a.keys.Entries[0].KVNO)
		e.Remedy = "replace the file with a current keytab; no restart is needed"

	default:
		e.Cause = CauseAccount
		e.What = fmt.Sprintf("the Kerberos KDC refuses the login of %s: %s", a.principal(), after("KRB Error: "))
		e.Remedy = "check that the principal exists, has AES keys, and is neither locked nor expired"
	}
	return &e
}
