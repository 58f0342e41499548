package kerberos

import (
	"cmp"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/iana/nametype"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/jcmturner/gokrb5/v8/krberror"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
)

// This file chooses the key, the realm and the KDC of each exchange. Teams bring files that work with MIT and Java, and
// gokrb5 has other rules for all three.

// request logs in to the KDC, which tries a wrong key once, and asks for a ticket for a service principal.
func (a *account) request(service string) (ticket, *Error) {
	granted, err := a.login(a.keys)
	if version, differs := versionOfKDC(err); differs {
		granted, err = a.login(a.keysAlsoAs(version))
	}
	if err != nil {
		return ticket{}, a.explain(err, everyService)
	}

	var failure *Error
	for _, realm := range a.realmsOf(service) {
		t, err := a.requestIn(realm, service, granted)
		if err == nil {
			return t, nil
		}
		if failure == nil || err.Cause != CauseService { // that a later guess is wrong says least
			failure = err
		}
	}
	return ticket{}, failure
}

func (a *account) login(keys *keytab.Keytab) (granted messages.KDCRepFields, _ error) {
	err := a.exchange(a.realm, keys, func(kdc *client.Client) error {
		request, err := messages.NewASReqForTGT(a.realm, a.config, kdc.Credentials.CName())
		if err != nil {
			return err
		}
		response, err := kdc.ASExchange(a.realm, request, 0)
		granted = response.KDCRepFields
		return err
	})
	return granted, err
}

// missingVersion matches the only trace that gokrb5 leaves of a response with another key version than the keytab's.
// Active Directory sends that version, and MIT does not: https://github.com/jcmturner/gokrb5/issues/456.
var missingVersion = regexp.MustCompile(`AS_REP.*matching key not found.* kvno: (-?[1-9]\d*)`)

// versionOfKDC returns the key version that a login has failed for. The KDC has granted that login, so another cannot
// lock the account.
func versionOfKDC(err error) (version uint32, differs bool) {
	if err == nil {
		return 0, false
	}
	match := missingVersion.FindStringSubmatch(err.Error())
	if match == nil {
		return 0, false
	}
	n, err := strconv.ParseInt(match[1], 10, 64)
	return uint32(n), err == nil // that of a read-only domain controller can be negative
}

// keysAlsoAs adds the keys under another version. Preauthentication takes the first, and so repeats what has worked.
func (a *account) keysAlsoAs(version uint32) *keytab.Keytab {
	keys := keytab.New()
	keys.Entries = slices.Clone(a.keys.Entries)
	for _, e := range a.keys.Entries {
		e.KVNO = version
		keys.Entries = append(keys.Entries, e)
	}
	return keys
}

// realmsOf returns the realms to ask for a service, in turn. Without a mapping, the user's own KDC may refer to the
// right one. Then MIT takes the host's domain in upper case, and Java the default realm:
// https://web.mit.edu/kerberos/krb5-latest/doc/admin/conf_files/krb5_conf.html#domain-realm.
func (a *account) realmsOf(service string) (realms []string) {
	_, host, _ := strings.Cut(service, "/")
	_, domain, _ := strings.Cut(host, ".")

	guesses := []string{a.realm, strings.ToUpper(domain), a.config.LibDefaults.DefaultRealm}
	if mapped := a.mappedRealm(host); mapped != "" {
		guesses = []string{mapped, a.realm}
	}
	for _, realm := range guesses {
		if realm != "" && !slices.Contains(realms, realm) {
			realms = append(realms, realm)
		}
	}
	return realms
}

// mappedRealm looks up k.example.com, .example.com, example.com, .com and com in [domain_realm], in that order.
func (a *account) mappedRealm(host string) string {
	for name := host; name != ""; {
		_, parent, _ := strings.Cut(name, ".")
		if realm := cmp.Or(a.config.DomainRealm[name], a.config.DomainRealm["."+parent]); realm != "" {
			return realm
		}
		name = parent
	}
	return ""
}

// requestIn asks for a service of some realm, with the result of login. Another realm needs a ticket of its own first.
func (a *account) requestIn(realm, service string, last messages.KDCRepFields) (ticket, *Error) {
	type hop struct{ service, realm string }
	hops := []hop{{"krbtgt/" + realm, a.realm}, {service, realm}}
	if realm == a.realm {
		hops = hops[1:]
	}

	for _, h := range hops {
		var next messages.TGSRep
		err := a.exchange(h.realm, a.keys, func(kdc *client.Client) (err error) {
			name := types.NewPrincipalName(nametype.KRB_NT_PRINCIPAL, h.service)
			_, next, err = kdc.TGSREQGenerateAndExchange(name, h.realm, last.Ticket, last.DecryptedEncPart.Key, false)
			return err
		})
		if err != nil {
			return ticket{}, a.explain(err, h.service+"@"+h.realm)
		}
		last = next.KDCRepFields
	}

	// sarama finds a ticket by this name, which is not signed and which a KDC may spell in another case.
	last.Ticket.SName.NameString = strings.Split(service, "/")
	encoded, err := last.Ticket.Marshal()
	if err != nil {
		return ticket{}, a.explain(err, service)
	}
	terms := last.DecryptedEncPart
	return ticket{encoded: encoded, key: terms.Key, lifetime: max(terms.EndTime.Sub(terms.AuthTime), time.Second)}, nil
}

// exchange calls ask with a client of one KDC after the other, until one responds. gokrb5 would shuffle them for each
// message, and wait 5 s for each silent one.
func (a *account) exchange(realm string, keys *keytab.Keytab, ask func(*client.Client) error) error {
	addresses, err := a.kdcsOf(realm)
	if err != nil {
		return krberror.NewErrorf(krberror.NetworkingError, "KDC via TCP: %v", err)
	}

	var first error
	for _, address := range addresses {
		// Active Directory fails gokrb5's negotiation of FAST.
		kdc := client.NewWithKeytab(a.name, a.realm, keys, a.configWith(realm, address), client.DisablePAFXFAST(true))
		err := ask(kdc)
		kdc.Destroy()

		if failed, _ := errors.AsType[krberror.Krberror](err); failed.RootCause != krberror.NetworkingError {
			a.responded[realm] = address
			return err
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// kdcsOf returns at least one address: the last that has responded, and then the others in the order of the file or
// of DNS.
func (a *account) kdcsOf(realm string) (addresses []string, _ error) {
	if i := slices.IndexFunc(a.config.Realms, func(r config.Realm) bool { return r.Realm == realm }); i >= 0 {
		addresses = slices.Clone(a.config.Realms[i].KDC)
	} else {
		_, byPriority, err := a.config.GetKDCs(realm, true)
		if err != nil {
			return nil, err
		}
		for _, priority := range slices.Sorted(maps.Keys(byPriority)) {
			addresses = append(addresses, byPriority[priority])
		}
	}

	if i := slices.Index(addresses, a.responded[realm]); i > 0 {
		addresses = slices.Concat(addresses[i:i+1], addresses[:i], addresses[i+1:])
	}
	return addresses, nil
}

// configWith returns a configuration in which a realm has one KDC. gokrb5 follows referrals to the others by itself,
// and changes their lists.
func (a *account) configWith(realm, address string) *config.Config {
	c := *a.config
	c.Realms = []config.Realm{{Realm: realm, KDC: []string{address}}}
	for _, r := range a.config.Realms {
		if r.Realm != realm {
			c.Realms = append(c.Realms, config.Realm{Realm: r.Realm, KDC: slices.Clone(r.KDC)})
		}
	}
	return &c
}
