package kerberos

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/types"

	"outbox-relay/internal/support/textfile"
)

// aesTypes are the encryption types in use. RC4 and DES need an older token format, which sarama lacks.
var aesTypes = []int32{
	etypeID.AES256_CTS_HMAC_SHA1_96, etypeID.AES128_CTS_HMAC_SHA1_96,
	etypeID.AES256_CTS_HMAC_SHA384_192, etypeID.AES128_CTS_HMAC_SHA256_128,
}

type fingerprint [sha256.Size]byte

// account is what the keytab and krb5.conf say at one moment.
type account struct {
	settings    Settings
	name, realm string
	keys        *keytab.Keytab
	config      *config.Config
	files       fingerprint
	responded   map[string]string // the last KDC of each realm that has
}

// ticket lets the account log in to one broker.
type ticket struct {
	encoded  []byte
	key      types.EncryptionKey
	lifetime time.Duration
}

func (a *account) principal() string { return a.name + "@" + a.realm }

// loadAccount reads the files. The error is an [Error].
func loadAccount(s Settings) (*account, error) {
	conf, err := loadConfig(s.configPaths())
	if err != nil {
		return nil, settingError("config", "the Kerberos configuration cannot be read: %v", err)
	}
	name, realm, _ := strings.Cut(s.Principal, "@")
	a := &account{settings: s, name: name, realm: cmp.Or(realm, conf.LibDefaults.DefaultRealm), config: conf}
	a.responded = map[string]string{}
	if a.realm == "" {
		return nil, &Error{
			Cause:  CauseSetting,
			What:   fmt.Sprintf("the Kerberos principal %s has no realm, and krb5.conf has no default_realm", name),
			Remedy: "write kafka.sasl.user as " + name + "@REALM",
		}
	}

	raw, err := textfile.Read(s.Keytab)
	if err != nil {
		return nil, settingError("keytab", "the keytab cannot be read: %v", err)
	}
	if err := a.selectKeys(raw); err != nil {
		return nil, err
	}
	a.files = sha256.Sum256(fmt.Append(raw, a.realm, conf.Realms))
	return a, nil
}

// selectKeys keeps the principal's keys of the highest version, as kinit does, and offers the KDC their types first.
func (a *account) selectKeys(raw []byte) error {
	all := keytab.New()
	if all.Unmarshal(raw) != nil { // its error can contain the keys
		return settingError("keytab", "%s is not a keytab, or is incomplete", a.settings.Keytab)
	}

	var newest uint32
	var principals []string
	for _, e := range all.Entries {
		principals = append(principals, e.Principal.String())
		if e.Principal.String() == a.principal() {
			newest = max(newest, e.KVNO)
		}
	}
	if !slices.Contains(principals, a.principal()) {
		slices.Sort(principals)
		return settingError("keytab and kafka.sasl.user", "the keytab %s has no key of %s, only of %q",
			a.settings.Keytab, a.principal(), slices.Compact(principals))
	}

	a.keys = keytab.New()
	var offered []int32
	for _, e := range all.Entries {
		current := e.Principal.String() == a.principal() && e.KVNO == newest
		if current && slices.Contains(aesTypes, e.Key.KeyType) {
			a.keys.Entries = append(a.keys.Entries, e)
			offered = append(offered, e.Key.KeyType)
		}
	}
	if len(offered) == 0 {
		return settingError("keytab", "the keytab %s has no AES key of %s", a.settings.Keytab, a.principal())
	}

	for _, other := range aesTypes { // the KDC may need one of these for the session key
		if !slices.Contains(offered, other) {
			offered = append(offered, other)
		}
	}
	a.config.LibDefaults.DefaultTktEnctypeIDs = offered
	return nil
}
