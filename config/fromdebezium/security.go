package fromdebezium

import (
	"cmp"
	"regexp"
	"strings"

	shell "outbox-relay/internal/support/quote"
)

// jaasOption matches name="value" in a JAAS configuration.
var jaasOption = regexp.MustCompile(`([\w.]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\s;]+))`)

// fileScheme may precede the path of a keytab.
var fileScheme = regexp.MustCompile(`(?i)^file:(//)?`)

// kafkaSecurity translates the TLS and SASL settings of the Java client whose keys begin with client.
func (t *translator) kafkaSecurity(client string) {
	protocol := t.word(client + "security.protocol")
	if strings.HasSuffix(protocol, "ssl") {
		t.line("  tls:")
		if algorithm, set := t.in[client+"ssl.endpoint.identification.algorithm"]; set && algorithm == "" {
			t.line("    mode: verify-ca")
		} else {
			t.line("    mode: verify-identity")
		}
		if t.in[client+"ssl.truststore.location"] == "" {
			t.note("kafka.tls trusts the system's roots: add ca, cert and key if the brokers need them")
		}
		t.stores(client+"ssl.", ".location", "kafka")
	}
	if strings.HasPrefix(protocol, "sasl") {
		t.sasl(client + "sasl.")
	}
}

func (t *translator) sasl(prefix string) {
	key, jaas := prefix+"jaas.config", settings{}
	for _, m := range jaasOption.FindAllStringSubmatch(t.in[key], -1) {
		jaas[m[1]] = m[2] + m[3] + m[4]
	}
	t.line("  sasl:")
	switch mechanism := cmp.Or(t.word(prefix+"mechanism"), "gssapi"); {
	case mechanism == "aws_msk_iam", strings.Contains(t.in[prefix+"login.callback.handler.class"], "IAMOAuthBearer"):
		t.line("    mechanism: aws-msk-iam")
		if profile := t.references(key, jaas["awsProfileName"], ""); profile != "" {
			t.line("    aws: {profile: %s}", quote(profile))
		}
		if jaas["awsRoleArn"] != "" {
			t.lose(key, "assume the role in an AWS profile, and name that in kafka.sasl.aws.profile")
		}
		return
	case mechanism == "gssapi":
		t.kerberos(prefix, jaas)
		return
	case !hasPrefix(mechanism, "plain", "scram-sha-", "oauthbearer"):
		t.lose(prefix+"mechanism", "the mechanism %s is not supported", mechanism)
		fallthrough
	default:
		t.set("    mechanism", mechanism)
	}
	user := jaas[jaas.first("username", "clientId", "oauth.client.id")]
	if user == "" {
		t.lose(key, "it names no user that can be copied: fill in kafka.sasl")
	}
	if user != "$ConnectionString" { // the literal user of Azure Event Hubs
		user = t.references(key, user, "")
	}
	t.set("    user", user)
	t.secret("    password", key, jaas[jaas.first("password", "clientSecret", "oauth.client.secret")], "kafka")
	t.set("    token_url", cmp.Or(t.text(prefix+"oauthbearer.token.endpoint.url"),
		t.references(key, jaas["oauth.token.endpoint.uri"], "")))
	t.set("    scopes", t.references(key, jaas[jaas.first("scope", "oauth.scope")], ""))
	for i, name := range jaas.keys("extension_") {
		if i == 0 {
			t.line("    extensions:")
		}
		t.set("      "+quote(strings.TrimPrefix(name, "extension_")), t.references(key, jaas[name], ""))
	}
}

// kerberos translates the options of Krb5LoginModule.
func (t *translator) kerberos(prefix string, jaas settings) {
	key := prefix + "jaas.config"
	if jaas["principal"] == "" || jaas["keyTab"] == "" {
		t.lose(key, "Kerberos needs a principal and a keytab: fill in kafka.sasl.user and kafka.sasl.kerberos.keytab")
	}
	service := cmp.Or(t.text(prefix+"kerberos.service.name"), t.references(key, jaas["serviceName"], ""), "kafka")

	t.line("    mechanism: gssapi")
	t.set("    user", t.references(key, jaas["principal"], ""))
	t.line("    kerberos:")
	t.set("      keytab", t.references(key, fileScheme.ReplaceAllString(jaas["keyTab"], ""), ""))
	t.set("      service_name", service)
	t.note("if the worker runs with -Djava.security.krb5.conf, set kafka.sasl.kerberos.config to that file")
}

// stores writes the trust store and key store of a tls section.
func (t *translator) stores(prefix, suffix, server string) {
	for _, store := range []string{"truststore", "keystore"} {
		key := prefix + store
		switch path, format := t.text(key+suffix), t.word(key+".type"); {
		case path == "":
		case format == "pem" && store == "truststore":
			t.set("    ca", path)
		case format == "pem":
			t.set("    cert", path)
			t.set("    key", path)
		default:
			if base, jks := strings.CutSuffix(path, ".jks"); jks && format != "pkcs12" && !strings.Contains(path, "${") {
				t.note("convert the Java key store: keytool -importkeystore -srckeystore " + shell.Shell(path) +
					" -destkeystore " + shell.Shell(base+".p12") + " -deststoretype PKCS12")
				path = base + ".p12"
			}
			t.set("    "+store, path)
			t.secret("    "+store+"_password", key+".password", t.in[key+".password"], server+"-"+store)
		}
	}
}
