package conn

import (
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/internal/kafka/admin"
)

// Commands returns the writer of an administrator's commands for these settings. It may read the client's certificate.
func (o *Options) Commands(brokers []string) admin.Commands {
	return admin.Commands{
		Relay: o.Relay, Brokers: strings.Join(brokers, ","), Secured: o.TLS != nil || o.SASL.Mechanism != "",
		User: o.principal(), IdentityPool: o.SASL.Extensions["identityPoolId"],
	}
}

// principal returns the name by which a broker with default settings knows the client, or "" if it is unknown.
func (o *Options) principal() string {
	switch {
	case o.SASL.Mechanism == oauthBearer: // the token's issuer chooses its subject
		return ""
	case o.SASL.Mechanism == gssapi: // relay/host@REALM is User:relay
		name, _, _ := strings.Cut(o.SASL.User, "@")
		name, _, _ = strings.Cut(name, "/")
		return name
	case o.SASL.Mechanism != "":
		return o.SASL.User
	case o.TLS != nil:
		settings, err := o.TLS("")
		if err != nil {
			return ""
		}
		if settings != nil && len(settings.Certificates) > 0 {
			return subjectOf(settings.Certificates[0].Certificate)
		}
	}
	return "ANONYMOUS"
}

// attributeSET is one part of a distinguished name. encoding/asn1 reads a type as a SET if its name ends so.
type attributeSET []struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// keywords are the attribute types that RFC 2253 has names for.
var keywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O",
	"2.5.4.11": "OU", "0.9.2342.19200300.100.1.25": "DC", "0.9.2342.19200300.100.1.1": "UID",
}

var nameEscapes = strings.NewReplacer(
	`\`, `\\`, `,`, `\,`, `+`, `\+`, `"`, `\"`, `<`, `\<`, `>`, `\>`, `;`, `\;`, `=`, `\=`, `#`, `\#`)

// subjectOf returns the subject of a chain's first certificate as Java writes it, or "" if it cannot be read.
// pkix.Name would reorder its parts, and has no names for DC and UID.
func subjectOf(chain [][]byte) string {
	if len(chain) == 0 {
		return ""
	}
	leaf, err := x509.ParseCertificate(chain[0])
	if err != nil {
		return ""
	}
	var name []attributeSET
	if _, err := asn1.Unmarshal(leaf.RawSubject, &name); err != nil {
		return ""
	}
	var parts []string
	for _, set := range slices.Backward(name) {
		var attributes []string
		for _, a := range set {
			text := fmt.Sprintf("%s=#%x", a.Type, a.Value.FullBytes)
			if keyword, ok := keywords[a.Type.String()]; ok {
				text = keyword + "=" + nameEscapes.Replace(string(a.Value.Bytes))
			}
			attributes = append(attributes, text)
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ",")
}
